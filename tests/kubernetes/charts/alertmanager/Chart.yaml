apiVersion: v2
name: alertmanager
description: A stand-in that generates a StatefulSet of the same shape as the community's chart 1.42
version: 0.0.0
