extraScrapeConfigs: ""
serverFiles:
  alerting_rules.yml: {}
  prometheus.yml:
    rule_files: [/etc/config/recording_rules.yml, /etc/config/alerting_rules.yml, /etc/config/rules, /etc/config/alerts]
