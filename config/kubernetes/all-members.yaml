# Values for kube-prometheus-stack: Prometheus also sends to the other sites' members. Any member may then page for any site, so
# all need the same routes and receivers first. config/docs/kubernetes/operations.md has the steps.
#
# Helm replaces lists. If your values set one of these two lists, edit yours instead of passing this file.
prometheus:
  prometheusSpec:
    additionalAlertManagerConfigs:
      # The API of each replica of the other sites. This takes `scheme`, `tls_config` and `basic_auth` too.
      - static_configs:
          - targets: []
alertmanager:
  config:
    # Each member now has the alerts of all sites, and those of one must not inhibit those of another. This replaces your
    # list with the stack's default rules, plus the label.
    inhibit_rules:
      - {source_matchers: [severity = critical], target_matchers: [severity =~ warning|info], equal: [site, namespace, alertname]}
      - {source_matchers: [severity = warning], target_matchers: [severity = info], equal: [site, namespace, alertname]}
      - {source_matchers: [alertname = InfoInhibitor], target_matchers: [severity = info], equal: [site, namespace]}
      - {target_matchers: [alertname = InfoInhibitor]}
