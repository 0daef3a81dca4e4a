{{- $spec := .Values.alertmanager.alertmanagerSpec }}
{{- $name := "alertmanager-main" }}
{{- define "generated" }}
name: alertmanager
image: prom/alertmanager
args:
  - --config.file=/etc/alertmanager/config_out/alertmanager.yml
  - --storage.path=/alertmanager
  - --cluster.listen-address=[$(POD_IP)]:9094
  - --web.listen-address=:9093
  - --cluster.peer-name=$(POD_NAME)
  - --cluster.label={{ .clusterLabel }}
  {{- range until (int .replicas) }}
  - --cluster.peer=alertmanager-main-{{ . }}.alertmanager-operated:9094
  {{- end }}
  - --cluster.reconnect-timeout=5m
env:
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
livenessProbe: {httpGet: {path: /-/healthy, port: 9093}, timeoutSeconds: 3, failureThreshold: 10}
readinessProbe: {httpGet: {path: /-/ready, port: 9093}, timeoutSeconds: 3, failureThreshold: 10, periodSeconds: 2}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
volumeMounts:
  - {name: config-out, mountPath: /etc/alertmanager/config_out, readOnly: true}
  - {name: db, mountPath: /alertmanager}
  {{- toYaml .volumeMounts | nindent 2 }}
{{- end }}
{{- $containers := list (include "generated" $spec | fromYaml) }}
{{- range $spec.containers }}
  {{- if eq .name "alertmanager" }}
    {{- $_ := mergeOverwrite (first $containers) . }}
  {{- else }}
    {{- $containers = append $containers . }}
  {{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}}
spec:
  serviceName: alertmanager-operated
  replicas: {{ $spec.replicas }}
  podManagementPolicy: Parallel
  updateStrategy: {{ toJson $spec.updateStrategy }}
  selector: {matchLabels: {app: alertmanager}}
  template:
    metadata:
      labels: {{ merge (dict "app" "alertmanager") $spec.podMetadata.labels | toJson }}
      annotations: {{ toJson $spec.podMetadata.annotations }}
    spec:
      # The stack's default.
      securityContext: {runAsUser: 1000, runAsGroup: 2000, fsGroup: 2000, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      initContainers: {{ toJson $spec.initContainers }}
      containers: {{ toJson $containers }}
      volumes:
        - {name: config-out, configMap: {name: {{ $name }}}}
        - {name: db, emptyDir: {}}
        {{- toYaml $spec.volumes | nindent 8 }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}}
data:
  alertmanager.yml: {{ toJson .Values.alertmanager.config | quote }}
---
apiVersion: v1
kind: Service
metadata: {name: alertmanager-operated}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: alertmanager}}
