{{- $name := .Values.name }}
{{- $members := list }}
{{- range include "hushwire.peers" . | fromJsonArray }}
  {{- if ne (toString .alertmanager) "false" }}
    {{- $address := include "hushwire.list" .allowed_ips | fromJsonArray | first | splitList "/" | first | lower }}
    {{- $members = printf "%s=%s" .name $address | append $members }}
  {{- end }}
{{- end }}
{{- $ports := list }}
{{- range $replica := include "hushwire.replicas" . | fromJsonArray }}
  {{- range $protocol, $numbers := .ports }}
    {{- range $numbers }}
      {{- $ports = printf "%s-%s:%d/%s" $name $replica.name (int .) $protocol | append $ports }}
    {{- end }}
  {{- end }}
  {{- with $.Values.service.apiPort }}
    {{- $ports = printf "%s-%s:%d/TCP" $name $replica.name (add . $replica.index) | append $ports }}
  {{- end }}
{{- end }}
# Lists the pods for the test. It is no hook, because `helm test --logs` of Helm 3 expects each hook to be a pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-pods
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "hushwire.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "hushwire.selector" . | nindent 4 }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "hushwire.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: true
  containers:
    - name: test
      image: {{ .Values.test.image | quote }}
      command: [sh, -c, {{ .Files.Get "files/test.sh" | quote }}]
      env:
        - {name: PORTS, value: {{ join " " $ports | quote }}}
        - {name: SERVICE, value: {{ $name }}-pods}
        - {name: REPLICAS, value: {{ include "hushwire.replicas" . | fromJsonArray | len | quote }}}
        - {name: MEMBERS, value: {{ join " " $members | quote }}}
        - {name: ROUTE_PREFIX, value: {{ .Values.test.routePrefix | trimSuffix "/" | quote }}}
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {memory: 64Mi}
      securityContext:
        runAsUser: 65534
        runAsNonRoot: true
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
