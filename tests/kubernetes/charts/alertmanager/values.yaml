# The real chart's default, which kills a container within 30 s.
livenessProbe: {httpGet: {path: /, port: 9093}}
image: {repository: prom/alertmanager, tag: latest}
config: {route: {receiver: none}, receivers: [{name: none}]}
