apiVersion: v2
name: kube-prometheus-stack
description: A stand-in with a Prometheus, and an Alertmanager resource that holds the StatefulSet of operator 0.93
version: 0.0.0
