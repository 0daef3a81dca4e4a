# Somebody else's objects in the namespace. They never become ready, so a command that selects them fails.
apiVersion: monitoring.coreos.com/v1
kind: Alertmanager
metadata: {name: neighbour}
spec: {}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: neighbour}
spec:
  selector: {matchLabels: {app: neighbour}}
  template:
    metadata: {labels: {app: neighbour}}
    spec:
      nodeSelector: {kubernetes.io/hostname: none}
      containers: [{name: neighbour, image: prom/alertmanager}]
