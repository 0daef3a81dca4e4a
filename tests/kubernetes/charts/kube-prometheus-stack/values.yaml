alertmanager:
  alertmanagerSpec:
    image: {tag: latest}
    replicas: 1
    routePrefix: /
    podMetadata: {labels: {}}
    storage: {}
    web: {}
    containers: []
    initContainers: []
    volumes: []
    volumeMounts: []
    clusterAdvertiseAddress: false
    additionalConfig: {}
    additionalConfigString: ""
  config:
    # The stack's default grouping and timers.
    route:
      group_by: [namespace]
      group_wait: 30s
      group_interval: 5m
      repeat_interval: 12h
      receiver: webhook
      routes:
        # For the alerts that the test posts itself.
        - {matchers: [posted = yes], group_by: [alertname, site], group_wait: 0s}
        - {matchers: [alertname =~ Tick|silenced], group_by: ["..."]}
    receivers: [{name: webhook, webhook_configs: [{url: "http://receiver:8080/cgi-bin/hook"}]}]
prometheus:
  enabled: true
  prometheusSpec:
    externalLabels: {}
    additionalAlertManagerConfigs: []
# Not in the real chart: three replicas get a new alert every 10 s, and Prometheus discovers the sidecars by their label.
live: false
# Not in the real chart: the Secret `web` gives the API the user `a`, with the password `password`.
password: false
