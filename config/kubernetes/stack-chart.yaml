# Values for hushwire's chart beside kube-prometheus-stack. The chart's values.yaml explains all values.
# The guide's --set site overrides this, so all sites can share the file.
site: west
# `release` is the name of the stack's Helm release. Its Prometheus ignores objects with another one. Under Argo CD, that
# is the Application's name. Under Flux, it is the HelmRelease's, or TARGETNAMESPACE-NAME if that has a targetNamespace.
podMonitor: {enabled: true, labels: &stack {release: monitoring}}
prometheusRule: {enabled: true, labels: *stack}
dashboard: {enabled: true}
