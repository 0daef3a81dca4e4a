apiVersion: v2
name: kube-prometheus-stack
description: A stand-in that generates a StatefulSet of the same shape as the Prometheus operator 0.93
version: 0.0.0
