apiVersion: v2
name: kube-prometheus-stack
description: A stand-in that generates a StatefulSet of the same shape as operator 0.93, and a Prometheus
version: 0.0.0
