{{- define "pods" }}
{{- range until (ternary 3 2 .root.Values.live) }}
  {{- $pod := print "alertmanager-" (include "kube-prometheus-stack.alertmanager.crname" $.root) "-" . }}
  - targets: ["{{ $pod }}.alertmanager-operated:{{ $.port }}"]
    labels: {namespace: {{ $.root.Release.Namespace }}, pod: {{ $pod }}}
{{- end }}
{{- end }}
{{- /* As the operator writes it: the same labels at each site, and only this site's Alertmanagers. */}}
{{- define "prometheus.yml" }}
{{- $spec := .Values.prometheus.prometheusSpec }}
global:
  scrape_interval: 30s
  evaluation_interval: 30s
  external_labels: {{ tpl (toYaml $spec.externalLabels) . | fromYaml | merge (dict "prometheus" "alerting/monitoring") | toJson }}
rule_files: [test.yml, /rules/*.yml]
alerting:
  alertmanagers:
    - static_configs: {{ include "pods" (dict "root" . "port" 9093) | fromYamlArray | toJson }}
    {{- range $spec.additionalAlertManagerConfigs }}
    - {{ toJson . }}
    {{- end }}
scrape_configs:
  - job_name: alertmanager
    static_configs: {{ include "pods" (dict "root" . "port" 9093) | fromYamlArray | toJson }}
  - job_name: hushwire
    {{- if .Values.live }}
    # The selector of the PodMonitor.
    kubernetes_sd_configs: [{role: pod, namespaces: {own_namespace: true}, selectors: [{role: pod, label: hushwire=member}]}]
    scrape_interval: 5s
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_port_name], regex: hushwire, action: keep}
      - {source_labels: [__meta_kubernetes_namespace], target_label: namespace}
      - {source_labels: [__meta_kubernetes_pod_name], target_label: pod}
      - {target_label: hushwire_config, replacement: hushwire}
    {{- else }}
    static_configs: {{ include "pods" (dict "root" . "port" 9586) | fromYamlArray | toJson }}
    {{- end }}
  - job_name: failures
    scrape_interval: 2s
    metrics_path: /cgi-bin/metrics
    fallback_scrape_protocol: PrometheusText0.0.4
    static_configs: [{targets: ["receiver:8080"]}]
{{- end }}
{{- if .Values.prometheus.enabled }}
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus}
data:
  prometheus.yml: {{ include "prometheus.yml" . | quote }}
  test.yml: |
    groups:
      - {name: test, rules: [{alert: Failing, expr: "last_over_time(failing[5m])"}]}
      {{- if not .Values.live }}
      - {name: muted, rules: [{alert: silenced, expr: "last_over_time(muted[1h])"}]}
      {{- else }}
      - name: live
        interval: 10s
        rules:
          - {record: tick, expr: 'count_values("tick", floor(vector(time()))) and on () ticking'}
          - {alert: Tick, expr: "last_over_time(tick[1h])"}
          - {alert: silenced, expr: "last_over_time(ticking[1h])"}
      {{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: prometheus}
rules: [{apiGroups: [""], resources: [pods], verbs: [get, list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: prometheus}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: prometheus}}
  template:
    metadata:
      labels: {app: prometheus}
      annotations: {checksum: {{ include "prometheus.yml" . | sha256sum | quote }}}
    spec:
      serviceAccountName: prometheus
      containers:
        - name: prometheus
          image: prom/prometheus
          resources: {requests: {cpu: 20m}}
          args:
            - --config.file=/config/prometheus.yml
            - --storage.tsdb.path=/data
            - --web.enable-lifecycle
            # Tells the test which site an alert is from, whatever its labels.
            - --web.external-url=http://{{ .Release.Namespace }}
          volumeMounts:
            - {name: config, mountPath: /config}
            - {name: rules, mountPath: /rules}
            - {name: data, mountPath: /data}
      volumes:
        - {name: config, configMap: {name: prometheus}}
        - name: rules
          projected: {sources: [{configMap: {name: rules, optional: true}}, {configMap: {name: recording-rules, optional: true}}]}
        - {name: data, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: prometheus-operated}
spec: {selector: {app: prometheus}, ports: [{port: 9090}]}
{{- end }}
