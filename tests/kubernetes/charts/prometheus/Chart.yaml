apiVersion: v2
name: prometheus
description: A stand-in that generates the server's ConfigMap as the community's chart 29 does
version: 0.0.0
