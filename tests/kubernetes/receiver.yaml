# What each test site has beside hushwire: a webhook receiver, the metrics that fire alerts, and Alertmanager's web Service.
apiVersion: v1
kind: ConfigMap
metadata: {name: receiver}
data:
  metrics: |
    #!/bin/sh
    printf 'Content-Type: text/plain\r\n\r\n'
    cat /alertmanager/metrics
  hook: |
    #!/bin/sh
    body=$(head -c "$CONTENT_LENGTH")
    printf '{"time": %s, "body": %s}\n' "$(date +%s)" "$body" >>/alertmanager/notifications
    printf 'Content-Type: text/plain\r\n\r\n'
---
apiVersion: v1
kind: Pod
metadata: {name: receiver, labels: {app: receiver}}
spec:
  terminationGracePeriodSeconds: 0
  containers:
    - name: receiver
      image: prom/alertmanager
      command: [httpd, -f, -p, "8080", -h, /www]
      # Without a request, a busy machine can delay its answer until the next member pages too.
      resources: {requests: {cpu: 50m}}
      volumeMounts: [{name: hook, mountPath: /www/cgi-bin}]
  volumes: [{name: hook, configMap: {name: receiver, defaultMode: 0755}}]
---
apiVersion: v1
kind: Service
metadata: {name: receiver}
spec: {selector: {app: receiver}, ports: [{port: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: alertmanager}, ports: [{port: 9093}]}
