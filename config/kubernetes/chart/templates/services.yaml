{{- $site := required "set site to the name that you gave to `hushwire init-site`" .Values.site }}
{{- $service := .Values.service }}
{{- $found := false }}
{{- range include "hushwire.peers" . | fromJsonArray }}
{{- if regexMatch (printf "^%s-[0-9]+$" $site) .name }}
{{- $found = true }}
{{- $name := .name }}
{{- /* hushwire listens on the port of the first UDP endpoint, and on each TCP port. */}}
{{- $udp := list }}
{{- $tcp := list }}
{{- range include "hushwire.list" .endpoint | fromJsonArray }}
  {{- $port := splitList ":" . | last | atoi }}
  {{- if not $port }}
    {{- fail (printf "the endpoint %q of %s has no port" . $name) }}
  {{- else if and (eq $service.type "NodePort") (eq $port 51820) }}
    {{- fail (printf "with NodePort, the endpoint of %s needs a node port of its own, usually from 30000 to 32767" $name) }}
  {{- else if hasPrefix "tcp:" . }}
    {{- $tcp = append $tcp $port }}
  {{- else if not $udp }}
    {{- $udp = list $port }}
  {{- end }}
{{- end }}
{{- if or $udp $tcp }}
---
apiVersion: v1
kind: Service
metadata:
  name: hushwire-{{ $name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "hushwire.labels" $ | nindent 4 }}
  {{- with merge dict (get $service.peerAnnotations $name | default dict) $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- range $key, $value := pick $service "externalTrafficPolicy" "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- with $value }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  # The tunnel must be up before Alertmanager is ready.
  publishNotReadyAddresses: true
  selector:
    {{- toYaml $.Values.podSelector | nindent 4 }}
    apps.kubernetes.io/pod-index: {{ splitList "-" $name | last | quote }}
  ports:
    {{- range $protocol, $ports := dict "UDP" $udp "TCP" (uniq $tcp) }}
    {{- range $ports }}
    - name: {{ lower $protocol }}-{{ . }}
      protocol: {{ $protocol }}
      port: {{ . }}
      {{- if eq $service.type "NodePort" }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
    {{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if not $found }}
  {{- fail (printf "peers has no block named %s-0: add --set-file peers.%s=%s.toml" $site $site $site) }}
{{- end }}
