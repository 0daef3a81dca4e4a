{{- $name := .Release.Name }}
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}}
spec:
  serviceName: {{ $name }}-headless
  replicas: {{ .Values.replicaCount }}
  selector: {matchLabels: {app: alertmanager, release: {{ $name }}}}
  template:
    metadata:
      labels: {{ merge (dict "app" "alertmanager" "release" $name) (default dict .Values.podLabels) | toJson }}
      annotations: {{ toJson .Values.podAnnotations }}
    spec:
      {{- range $key, $value := pick .Values "nodeSelector" "tolerations" | merge dict (default dict .Values.extraPodConfigs) }}
      {{ $key }}: {{ toJson $value }}
      {{- end }}
      securityContext: {fsGroup: 65534}
      initContainers: {{ toJson .Values.extraInitContainers }}
      containers:
        - name: alertmanager
          image: {{ .Values.image.repository }}:{{ .Values.image.tag }}
          command: {{ toJson .Values.command }}
          args:
            - --storage.path=/alertmanager
            - --config.file=/etc/alertmanager/alertmanager.yml
            {{- if gt (int .Values.replicaCount) 1 }}
            - --cluster.advertise-address=[$(POD_IP)]:9094
            - --cluster.listen-address=0.0.0.0:9094
            {{- range until (int .Values.replicaCount) }}
            - --cluster.peer={{ $name }}-{{ . }}.{{ $name }}-headless:9094
            {{- end }}
            {{- end }}
            {{- range $flag, $value := .Values.extraArgs }}
            - --{{ $flag }}={{ $value }}
            {{- end }}
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          ports: [{name: http, containerPort: 9093}]
          livenessProbe: {{ toJson .Values.livenessProbe }}
          readinessProbe: {httpGet: {path: /, port: 9093}, periodSeconds: 2}
          securityContext: {runAsUser: 65534, runAsGroup: 65534, runAsNonRoot: true}
          volumeMounts:
            - {name: config, mountPath: /etc/alertmanager}
            - {name: storage, mountPath: /alertmanager}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
        {{- range .Values.extraContainers }}
        - {{ toJson . }}
        {{- end }}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: storage, emptyDir: {}}
        {{- range .Values.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}}
data:
  alertmanager.yml: {{ toJson .Values.config | quote }}
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}-headless}
spec: {clusterIP: None, selector: {app: alertmanager, release: {{ $name }}}}
