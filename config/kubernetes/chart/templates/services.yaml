{{- $service := .Values.service }}
{{- range $replica := include "hushwire.replicas" . | fromJsonArray }}
{{- if or .ports.UDP .ports.TCP $service.apiPort }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Values.name }}-{{ .name }}
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "hushwire.labels" $ | nindent 4 }}
  {{- $annotations := merge dict (get $service.peerAnnotations .name | default dict) $service.annotations }}
  {{- /* Argo CD's default apply confuses a UDP and a TCP port with one number. The user's own options stay. */}}
  {{- $key := "argocd.argoproj.io/sync-options" }}
  {{- $options := append (get $annotations $key | nospace | splitList ",") "ServerSideApply=true" | compact | uniq }}
  annotations:
    {{- set $annotations $key (join "," $options) | toYaml | nindent 4 }}
spec:
  type: {{ $service.type }}
  {{- range $key, $value := pick $service "externalTrafficPolicy" "ipFamilyPolicy" "loadBalancerClass" "loadBalancerSourceRanges" }}
  {{- with $value }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  # The tunnel must be up before Alertmanager is ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "hushwire.selector" $ | nindent 4 }}
    apps.kubernetes.io/pod-index: {{ quote .index }}
  ports:
    {{- range $protocol, $ports := .ports }}
    {{- range $ports }}
    - name: {{ lower $protocol }}-{{ . }}
      protocol: {{ $protocol }}
      port: {{ . }}
      {{- if eq $service.type "NodePort" }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
    {{- end }}
    {{- with $service.apiPort }}
    - name: http-api
      protocol: TCP
      port: {{ add . $replica.index }}
      targetPort: 9093
      {{- if eq $service.type "NodePort" }}
      nodePort: {{ add . $replica.index }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
