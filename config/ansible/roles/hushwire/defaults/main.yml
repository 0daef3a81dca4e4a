---
hushwire_package: hushwire
hushwire_group: alertmanager
hushwire_config: |
  [filter]
  allow = ["tcp/9094", "udp/9094", "icmp"]
  {{ 'network = "' ~ hushwire_network ~ '"' if hushwire_network is defined else '' }}
hushwire_strict: ""
hushwire_switch: false
hushwire_unit: prometheus-alertmanager
hushwire_container: ""
hushwire_entrypoint: []
hushwire_old_transport: []
hushwire_quick_restart: false
