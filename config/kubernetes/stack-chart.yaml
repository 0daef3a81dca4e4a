# Values for hushwire's chart beside kube-prometheus-stack. The chart's values.yaml explains all values.
site: west
# `release` is the name of the stack's Helm release. Its Prometheus ignores objects with another one.
podMonitor: {enabled: true, labels: &stack {release: monitoring}}
prometheusRule: {enabled: true, labels: *stack}
dashboard: {enabled: true}
