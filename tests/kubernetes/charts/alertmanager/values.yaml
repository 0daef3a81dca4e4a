# The real chart's default, which kills a container within 30 s.
livenessProbe: {httpGet: {path: /, port: 9093}}
