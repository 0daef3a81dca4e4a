# The name of this site, as given to `hushwire init-site`. Each of its peer blocks gets a Service.
site: ""

# The public peer blocks of all sites and machines, this site included, as TOML text. For example:
#   --set-file peers.west=west.toml,peers.east=east.toml
peers: {}

# The next three values go into hushwire.toml, which should be the same at all sites.

# The overlay's networks, which the firewall blocks outside the tunnel. Default: the /24 or /64 around each peer.
network: []
# Blocks gossip outside the tunnel. If a VM shares the file, name its Alertmanager's user; pods need no user.
strict: true
# More TOML sections, such as [gossip]. See hushwire.toml(5).
extraConfig: ""

service:
  # ClusterIP within one cluster. NodePort or LoadBalancer if other sites connect; the ports are those of the endpoints.
  type: ClusterIP
  annotations: {}
  # More annotations for single Services, by peer name, such as a fixed address or a DNS name.
  peerAnnotations: {}
  # Cluster or Local.
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []

# The labels of the Alertmanager pods with a sidecar. The ready-made values set this one.
podSelector:
  hushwire: member

# These need the Prometheus operator. kube-prometheus-stack selects them by the label `release: ITS-RELEASE-NAME`.
podMonitor:
  # Also adds [metrics] to hushwire.toml.
  enabled: false
  labels: {}
prometheusRule:
  enabled: false
  labels: {}

# A ConfigMap for Grafana's dashboard sidecar.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"
