# The name of this site, as given to `hushwire init-site`. Each of its peer blocks gets a Service.
site: ""

# The public peer blocks of all sites and machines, this site included, as TOML text. For example:
#   --set-file peers.west=west.toml,peers.east=east.toml
peers: {}
# The chart refuses an upgrade that would lock a running site or VM out. To remove one, or to replace its lost keys, name
# it for that upgrade only: --set replace=east, or --set 'replace={east,vm}'.
replace: ""

# The text of your values for the sidecar: --set-file sidecar=hushwire-sidecar.yaml. A hook shows the sidecar to the
# cluster's admission policies, so that Helm fails before the operator deletes Alertmanager. Empty skips the hook.
sidecar: ""

# The name of the ConfigMap and of your Secret, and the prefix of all other objects. A second Alertmanager cluster in
# one namespace needs another name.
name: hushwire
# Labels for all objects of the chart.
commonLabels: {}

# The next three values go into hushwire.toml, which should be the same at all sites.

# The overlay's networks, which the firewall blocks outside the tunnel. Default: the /24 or /64 around each peer.
network: []
# Blocks gossip outside the tunnel. If a VM shares the file, name its Alertmanager's user; pods need no user.
strict: true
# More TOML sections, such as [gossip], or [metrics] for a Prometheus without the operator. See hushwire.toml(5).
extraConfig: ""

service:
  # ClusterIP within one cluster. NodePort or LoadBalancer if other sites connect; the ports are those of the endpoints.
  type: ClusterIP
  # Helm 3's --force removes any annotation that you have added by hand, so list yours here.
  annotations: {}
  # More annotations for single Services, by peer name, such as a fixed address or a DNS name.
  peerAnnotations: {}
  # Cluster or Local.
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  # SingleStack, PreferDualStack or RequireDualStack.
  ipFamilyPolicy: ""
  # If set, the Service of replica N also exposes Alertmanager's API, on this port plus N, for the Prometheus of other
  # sites. hushwire does not protect the API: anyone who reaches it can create silences.
  apiPort: 0

# Allows only the tunnel, Alertmanager's API and the metrics into the pods. It does not restrict egress. Alone, it
# blocks plaintext gossip, which a migration in two rollouts needs.
networkPolicy:
  enabled: false
  # The first installation fails if one of your policies would block the tunnel or the handover. This skips that check.
  skipLookup: false
  # Who may reach the tunnel besides this site's replicas, as `from` of a NetworkPolicy. Default: anyone. Unless
  # externalTrafficPolicy is Local, other sites arrive with the address of one of your nodes.
  peers: []
  # Who may reach clientPorts; required. This site's replicas may always reach each other's port 9093.
  # A Prometheus that is missing here cannot send its alerts.
  clients: []
  # Alertmanager, the operator's config reloader, and the sidecar's metrics.
  clientPorts: [9093, 8080, 9586]

# The labels of the Alertmanager pods with a sidecar. The ready-made values set this one. With another `name`, that
# name replaces "member".
podSelector:
  hushwire: member

# These need the Prometheus operator. kube-prometheus-stack selects them by the label `release: ITS-RELEASE-NAME`.
podMonitor:
  # Also adds [metrics] to hushwire.toml, unless extraConfig has it. The port must be 9586.
  enabled: false
  labels: {}
  # The name of the container port of Alertmanager's API: "http" in the alertmanager chart, and "web" for the operator's
  # resource. If set, the PodMonitor also scrapes the member count, which the alerts need, below test.routePrefix.
  # kube-prometheus-stack scrapes Alertmanager by itself.
  alertmanagerPort: ""
prometheusRule:
  # The rules in files/alerts.yml, which also need Alertmanager's own metrics. The critical alert HushwireSidecarsMissing
  # fires once the chart has been installed for ten minutes without sidecars.
  enabled: false
  labels: {}

# A ConfigMap for Grafana's dashboard sidecar. With another `name`, the dashboard's uid and title are hushwire-NAME.
dashboard:
  enabled: false
  labels:
    grafana_dashboard: "1"

# `helm test` asks each Alertmanager for its members, by HTTP without a password. Its pod has no pull secret.
test:
  image: busybox:1.37
  routePrefix: ""
