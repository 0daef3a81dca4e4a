{{- $name := .Values.name }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "hushwire.labels" . | fromYaml | merge dict .Values.podMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "hushwire.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: hushwire
      # Argo CD stays OutOfSync if the API server has to add the default action.
      relabelings:
        # The alert rules expect this job, and an instance that outlives the pod's address.
        - targetLabel: job
          action: replace
          replacement: hushwire
        - targetLabel: instance
          action: replace
          sourceLabels: [__meta_kubernetes_pod_label_apps_kubernetes_io_pod_index]
          replacement: {{ .Values.site }}-$1
        # Tells the clusters of one namespace apart.
        - targetLabel: hushwire_config
          action: replace
          replacement: {{ $name }}
    {{- with .Values.podMonitor.alertmanagerPort }}
    - relabelings:
        - targetLabel: hushwire_config
          action: replace
          replacement: {{ $name }}
      port: {{ quote . }}
      path: {{ print (default "" $.Values.test.routePrefix | trimSuffix "/") "/metrics" | quote }}
      # With only these two metrics, the endpoint does not interfere with the user's own monitor.
      metricRelabelings:
        - sourceLabels: [__name__]
          regex: alertmanager_cluster_(members|enabled)
          action: keep
    {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "hushwire.labels" . | fromYaml | merge dict .Values.prometheusRule.labels | toYaml | nindent 4 }}
spec:
  {{- .Files.Get "files/alerts.yml" | trim | nindent 2 }}
    {{- $labels := printf ", namespace=%q, hushwire_config=%q" .Release.Namespace $name }}
    # Pods without the sidecar are no scrape targets, so none of the rules above has a series for them.
    - name: hushwire-site
      rules:
        - alert: HushwireSidecarsMissing
          expr: absent(up{job="hushwire"{{ if .Values.podMonitor.enabled }}{{ $labels }}{{ end }}})
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: No Alertmanager pod has the hushwire sidecar.
            description: >-
              Prometheus finds no sidecar of the site {{ .Values.site }} in the namespace {{ .Release.Namespace }}. Without
              it, the Alertmanagers gossip in plaintext, and cannot reach other sites.
            runbook_url: file:///usr/share/doc/hushwire/docs/monitoring.md#hushwiresidecarsmissing
{{- end }}
{{- if .Values.dashboard.enabled }}
{{- $dashboard := .Files.Get "files/dashboard.json" }}
{{- /* If two dashboards share a uid or a title, Grafana stops importing all dashboards of their provider. */}}
{{- /* A uid may have 40 characters, and the schema limits the name to 19. */}}
{{- if ne $name "hushwire" }}
  {{- range $key := list "uid" "title" }}
    {{- $dashboard = replace (printf `%q: "hushwire"` $key) (printf `%q: "hushwire-%s"` $key $name) $dashboard }}
  {{- end }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "hushwire.labels" . | fromYaml | merge dict .Values.dashboard.labels | toYaml | nindent 4 }}
data:
  {{ $name }}.json: |
    {{- $dashboard | nindent 4 }}
{{- end }}
