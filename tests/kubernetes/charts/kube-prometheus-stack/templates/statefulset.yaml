{{- $spec := .Values.alertmanager.alertmanagerSpec }}
{{- $resource := include "kube-prometheus-stack.alertmanager.crname" . }}
{{- $name := print "alertmanager-" $resource }}
{{- $defaults := dict "name" $name "clusterLabel" (print .Release.Namespace "/" $resource) "password" .Values.password }}
{{- /* The real chart has this template, which the guard calls. */}}
{{- define "kube-prometheus-stack.alertmanager.crname" }}
{{- print .Release.Name "-kube-prometheus-stack" | trunc 26 | trimSuffix "-" }}-alertmanager
{{- end }}
{{- define "generated" }}
{{- $prefix := trimSuffix "/" .routePrefix }}
{{- $scheme := empty .web | ternary "HTTP" "HTTPS" }}
{{- $headers := empty .password | not | ternary (list (dict "name" "Authorization" "value" (b64enc "a:password" | print "Basic "))) list | toJson }}
name: alertmanager
image: prom/alertmanager:{{ .image.tag }}
args:
  - --config.file=/etc/alertmanager/config/alertmanager.env.yaml
  - --storage.path=/alertmanager
  - --cluster.listen-address={{ if or (gt (int .replicas) 1) .forceEnableClusterMode }}[$(POD_IP)]:9094{{ end }}
  - --web.listen-address=:9093
  - --web.route-prefix={{ .routePrefix }}
  {{- if or .web .password }}
  - --web.config.file=/etc/alertmanager/web/config.yml
  {{- end }}
  - --cluster.peer-name=$(POD_NAME)
  - --cluster.label={{ .clusterLabel }}
  {{- range until (int .replicas) }}
  - --cluster.peer={{ $.name }}-{{ . }}.alertmanager-operated:9094
  {{- end }}
  - --cluster.reconnect-timeout=5m
env:
  - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
ports: [{name: http-web, containerPort: 9093}]
livenessProbe: {httpGet: {path: {{ $prefix }}/-/healthy, port: 9093, scheme: {{ $scheme }}, httpHeaders: {{ $headers }}}, timeoutSeconds: 3, failureThreshold: 10}
readinessProbe: {httpGet: {path: {{ $prefix }}/-/ready, port: 9093, scheme: {{ $scheme }}, httpHeaders: {{ $headers }}}, timeoutSeconds: 3, failureThreshold: 10, periodSeconds: 2}
securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
volumeMounts:
  - {name: config, mountPath: /etc/alertmanager/config, readOnly: true}
  - {name: config-out, mountPath: /etc/alertmanager/config_out, readOnly: true}
  - {name: {{ .name }}-db, mountPath: /alertmanager}
  {{- if or .web .password }}
  - {name: web, mountPath: /etc/alertmanager/web, readOnly: true}
  {{- end }}
  {{- range .volumeMounts }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
{{- $containers := list (include "generated" (merge dict $spec $defaults) | fromYaml) }}
{{- /* The operator always adds this container, but only the commands for TLS use it. */}}
{{- define "reloader" }}
name: config-reloader
image: prom/alertmanager
command: [sh, -c, trap exit TERM; sleep 86400 & wait]
volumeMounts: [{name: config-out, mountPath: /etc/alertmanager/config_out}]
{{- end }}
{{- if $spec.web }}{{ $containers = include "reloader" . | fromYaml | append $containers }}{{ end }}
{{- range $spec.containers }}
  {{- if eq .name "alertmanager" }}
    {{- $_ := mergeOverwrite (first $containers) . }}
  {{- else }}
    {{- $containers = append $containers . }}
  {{- end }}
{{- end }}
apiVersion: monitoring.coreos.com/v1
kind: Alertmanager
metadata: {name: {{ $resource }}, labels: {release: {{ .Release.Name }}}}
spec:
  routePrefix: {{ $spec.routePrefix }}
  {{- with $spec.clusterAdvertiseAddress }}
  clusterAdvertiseAddress: {{ . }}
  {{- end }}
  {{- with $spec.additionalConfig }}
  {{- tpl (toYaml .) $ | nindent 2 }}
  {{- end }}
  {{- with $spec.additionalConfigString }}
  {{- tpl . $ | nindent 2 }}
  {{- end }}
  # `reconcile` in lib/operator.sh applies this.
  statefulSet:
    apiVersion: apps/v1
    kind: StatefulSet
    metadata: {name: {{ $name }}}
    spec:
      serviceName: alertmanager-operated
      replicas: {{ $spec.replicas }}
      podManagementPolicy: Parallel
      selector: {matchLabels: {app: alertmanager}}
      {{- with $spec.storage.volumeClaimTemplate }}
      volumeClaimTemplates: [{metadata: {name: {{ $name }}-db}, spec: {{ toJson .spec }}}]
      {{- end }}
      template:
        metadata:
          labels: {{ merge (dict "app" "alertmanager") $spec.podMetadata.labels | toJson }}
          annotations: {{ toJson $spec.podMetadata.annotations }}
        spec:
          nodeSelector: {{ toJson $spec.nodeSelector }}
          tolerations: {{ toJson $spec.tolerations }}
          # The stack's default.
          securityContext: {runAsUser: 1000, runAsGroup: 2000, fsGroup: 2000, runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
          initContainers: {{ toJson $spec.initContainers }}
          containers: {{ toJson $containers }}
          volumes:
            - {name: config, configMap: {name: {{ $name }}}}
            - {name: config-out, emptyDir: {medium: Memory}}
            {{- if not $spec.storage }}
            - {name: {{ $name }}-db, emptyDir: {}}
            {{- end }}
            {{- with $spec.web }}
            # The operator generates config.yml. Here, the Secret has it beside the key.
            - {name: web, secret: {secretName: {{ .tlsConfig.keySecret.name }}}}
            {{- end }}
            {{- if .Values.password }}
            - {name: web, secret: {secretName: web}}
            {{- end }}
            {{- range $spec.volumes }}
            - {{ toJson . }}
            {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}}
data:
  alertmanager.env.yaml: {{ toJson .Values.alertmanager.config | quote }}
---
apiVersion: v1
kind: Service
metadata: {name: alertmanager-operated}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: alertmanager}}
