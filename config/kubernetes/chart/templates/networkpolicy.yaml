{{- if .Values.networkPolicy.enabled }}
{{- $policy := .Values.networkPolicy }}
{{- if not $policy.clients }}
  {{- fail "\nnetworkPolicy.enabled needs networkPolicy.clients\nList Prometheus and each other client of Alertmanager's API there.\nWithout that list, the policy would open port 9093 to everyone." }}
{{- end }}
{{- $selector := include "hushwire.selector" . | fromYaml }}
{{- $tunnel := list }}
{{- range include "hushwire.replicas" . | fromJsonArray }}
  {{- range $protocol, $ports := .ports }}
    {{- range $ports }}
      {{- $tunnel = dict "protocol" $protocol "port" . | append $tunnel }}
    {{- end }}
  {{- end }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Values.name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "hushwire.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{ toJson $selector }}
  # A policy for egress would also block Alertmanager's receivers.
  policyTypes: [Ingress]
  ingress:
    {{- /* A rule without ports would allow all of them. */}}
    {{- with uniq $tunnel }}
    - ports: {{ toJson . }}
      {{- with $policy.peers }}
      from: {{ dict "podSelector" (dict "matchLabels" $selector) | append . | toJson }}
      {{- end }}
    {{- end }}
    # The sidecar's startup probe and the handover ask the other replicas.
    - ports: [{protocol: TCP, port: 9093}]
      from: [{podSelector: {matchLabels: {{ toJson $selector }}}}]
    - ports:
        {{- range $policy.clientPorts | default (list 9093 8080 9586) }}
        - {protocol: TCP, port: {{ . }}}
        {{- end }}
      from: {{ toJson $policy.clients }}
{{- end }}
