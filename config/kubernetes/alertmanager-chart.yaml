# Values for the chart prometheus-community/alertmanager. config/docs/kubernetes/setups.md has the other steps. Do not use
# them with hostNetwork, which splits the cluster.
#
# Helm replaces lists. If your values set one of these lists too, join them.
# If the sidecar is late or lacks its key, Alertmanager starts alone after --wait seconds, and joins later.
# The chart's own probe would kill the waiting launcher within 30 s. A liveness or startup probe of your own needs the
# same delay. If alertmanager is not on the image's PATH, give its full path.
command: [/opt/hushwire/hushwire, exec, --wait=60, --replace-peer-name, --, alertmanager]
livenessProbe:
  initialDelaySeconds: 70
# Delete this from your copy if Alertmanager already runs without it: members with different labels ignore each other.
extraArgs:
  cluster.label: hushwire
podLabels:
  hushwire: member
podAnnotations:
  # If you set one of these annotations too, join the two values.
  # A service mesh must not redirect gossip or the TCP fallback. If your endpoints have other ports, add them.
  traffic.sidecar.istio.io/excludeInboundPorts: "9094,51820"
  traffic.sidecar.istio.io/excludeOutboundPorts: "9094,51820"
  config.linkerd.io/skip-inbound-ports: "9094,51820"
  config.linkerd.io/skip-outbound-ports: "9094,51820"
  # Otherwise these volumes keep the cluster autoscaler from removing the node. It allows no space in the list.
  cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: hushwire-tun,hushwire-launcher,hushwire-state,hushwire-run
extraInitContainers:
  - name: hushwire-launcher
    # The image has one architecture, so a mixed cluster needs a nodeSelector for kubernetes.io/arch.
    image: &image "" # such as registry.example.org/hushwire:0.23.0
    args: [install-launcher, /opt/hushwire]
    resources: &resources
      requests: {cpu: 10m, memory: 16Mi}
      limits: {memory: 128Mi}
    securityContext:
      runAsUser: 65534
      runAsNonRoot: true
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
    volumeMounts:
      - {name: hushwire-launcher, mountPath: /opt/hushwire}
extraContainers:
  # An ordinary container, so that Alertmanager never waits for it.
  - name: hushwire
    image: *image
    args: [up, --sidecar]
    env:
      # The pod NAME-N finds its key there as N.private.key.
      - name: CREDENTIALS_DIRECTORY
        value: /etc/hushwire
      - name: POD_NAMESPACE
        valueFrom:
          fieldRef:
            fieldPath: metadata.namespace
    ports:
      - name: hushwire
        containerPort: 9586
        protocol: TCP
    # Holds a rollout back while the next lower pod has more silences. Alertmanager runs meanwhile, and nothing restarts.
    startupProbe:
      exec: {command: [/hushwire, has-all-silences]}
      periodSeconds: 5
      timeoutSeconds: 60
      failureThreshold: 100000000
    # The tunnel outlasts Alertmanager, whose last gossip says what it has notified.
    lifecycle:
      preStop:
        sleep:
          seconds: 3
    resources: *resources
    securityContext:
      runAsUser: 0
      runAsNonRoot: false
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities:
        drop: [ALL]
        add: [NET_ADMIN]
    volumeMounts:
      - {name: hushwire-config, mountPath: /etc/hushwire, readOnly: true}
      - {name: hushwire-state, mountPath: /var/lib/hushwire}
      - {name: hushwire-run, mountPath: /var/run}
      - {name: hushwire-tun, mountPath: /dev/net}
extraVolumeMounts:
  - {name: hushwire-launcher, mountPath: /opt/hushwire, readOnly: true}
  - {name: hushwire-state, mountPath: /var/lib/hushwire, readOnly: true}
extraVolumes:
  # Optional, and a directory for the device: nothing that is missing keeps the pod from starting.
  - name: hushwire-config
    projected:
      defaultMode: 256 # 0400
      sources:
        - configMap: {name: hushwire, optional: true}
        - secret: {name: hushwire, optional: true}
  - name: hushwire-tun
    hostPath: {path: /dev/net, type: DirectoryOrCreate}
  - {name: hushwire-launcher, emptyDir: {}}
  - {name: hushwire-state, emptyDir: {}}
  - {name: hushwire-run, emptyDir: {medium: Memory}}
