{{- $config := include "hushwire.config" . }}
{{- with (fromToml $config).Error }}
  {{- fail (printf "with extraConfig, hushwire.toml is not valid TOML: %s" .) }}
{{- end }}
{{- $name := .Values.name }}
{{- /* `helm template`, and therefore Argo CD, sees no cluster. */}}
{{- with (lookup "v1" "ConfigMap" .Release.Namespace $name).data }}
  {{- include "hushwire.refuseLockout" (dict "root" $ "running" .) }}
{{- else }}
  {{- if not .Values.networkPolicy.skipLookup }}{{ include "hushwire.refuseBlockedPorts" . }}{{ end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "hushwire.labels" . | nindent 4 }}
data:
  hushwire.toml: |
    {{- trim $config | nindent 4 }}
  # What differs between the sites: whose keys the pods accept, and the Services by which they reach each other.
  hushwire-site.toml: |
    site = {{ quote .Values.site }}
    service_prefix = "{{ $name }}-"
