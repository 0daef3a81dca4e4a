apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus-server}
data:
  {{- range $name, $content := .Values.serverFiles }}
  {{ $name }}: |
    {{- toYaml $content | nindent 4 }}
    {{- if eq $name "prometheus.yml" }}
    scrape_configs:
    {{- tpl $.Values.extraScrapeConfigs $ | nindent 4 }}
    {{- end }}
  {{- end }}
