alertmanager:
  alertmanagerSpec:
    updateStrategy: {type: RollingUpdate}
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
        - {matchers: [posted = yes], group_by: [alertname], group_wait: 0s}
    receivers: [{name: webhook, webhook_configs: [{url: "http://receiver:8080/cgi-bin/hook"}]}]
prometheus:
  prometheusSpec:
    externalLabels: {}
    additionalAlertManagerConfigs: []
