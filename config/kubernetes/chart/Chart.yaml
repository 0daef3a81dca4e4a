apiVersion: v2
name: hushwire
description: Configuration, Services and monitoring for the hushwire sidecars of an Alertmanager StatefulSet
version: 0.23.0
appVersion: 0.23.0
# The sidecar has a preStop sleep, and the Services select by the pod index label.
kubeVersion: ">=1.30.0-0"
keywords: [alertmanager, wireguard, gossip]
