{{- $config := include "hushwire.config" . }}
{{- with (fromToml $config).Error }}
  {{- fail (printf "with extraConfig, hushwire.toml is not valid TOML: %s" .) }}
{{- end }}
# The name is fixed, because the ready-made values for Alertmanager mount it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: hushwire
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "hushwire.labels" . | nindent 4 }}
data:
  hushwire.toml: |
    {{- trim $config | nindent 4 }}
