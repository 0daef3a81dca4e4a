# A Prometheus that discovers the pods of its namespace. steps/replicas.sh replaces NAME, and creates the ConfigMap.
apiVersion: v1
kind: ServiceAccount
metadata: {name: NAME}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: NAME}
rules: [{apiGroups: [""], resources: [pods], verbs: [get, list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: NAME}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: NAME}
subjects: [{kind: ServiceAccount, name: NAME}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME}
spec:
  selector: {matchLabels: {app: prometheus, name: NAME}}
  template:
    metadata: {labels: {app: prometheus, name: NAME}}
    spec:
      serviceAccountName: NAME
      containers:
        - name: prometheus
          image: prom/prometheus
          resources: {requests: {cpu: 20m}}
          # The URL tells the test which server an alert is from.
          args: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/data, --web.external-url=http://NAME]
          volumeMounts:
            - {name: config, mountPath: /etc/prometheus}
            - {name: data, mountPath: /data}
      volumes:
        - {name: config, configMap: {name: NAME}}
        - {name: data, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata: {name: NAME}
spec: {selector: {app: prometheus, name: NAME}, ports: [{port: 9090}]}
