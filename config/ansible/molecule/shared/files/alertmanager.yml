---
route: {receiver: pager, group_by: [alertname], group_wait: 1s}
receivers:
  - name: pager
    webhook_configs: [{url: "http://192.0.2.254:9099"}]
