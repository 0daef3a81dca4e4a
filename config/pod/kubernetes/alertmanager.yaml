# Two Alertmanagers with hushwire in one Kubernetes cluster, without Helm. config/docs/kubernetes/setups.md has the
# requirements, and README.md there has the setup for several clusters. Do not add hostNetwork, which splits the cluster.
# hostUsers: false needs the device plugin.
#
# Make a key for each pod with `hushwire genkey`, and put it into the Secret. Put its public key, from
# `hushwire pubkey`, into the ConfigMap. Set the image, then `kubectl apply -f alertmanager.yaml`.
#
# A pod that has joined nobody can be Ready, so turn on the alerts: config/docs/kubernetes/setups.md has the scrape jobs
# and the rules.
#
# To add a replica, first apply its block, its key and its entry in the volume. Raise `replicas` only when
# `hushwire status` lists it in each running pod, or the new pod first runs alone, and repeats pages.
apiVersion: v1
kind: Namespace
metadata:
  name: alerting
  labels:
    # The lower levels refuse NET_ADMIN and a hostPath.
    pod-security.kubernetes.io/enforce: privileged
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: hushwire
  namespace: alerting
data:
  hushwire.toml: |
    [filter]
    allow = ["tcp/9094", "udp/9094", "icmp"]
    network = "172.29.94.0/24"
    strict = true

    [metrics]
    listen = ":9586"

    [[peer]]
    name = "alertmanager-0"
    public_key = "/tTvX/DYTetB+NAo3KrvaW50gfA7CXQVuRjXcp2ufQg="
    endpoint = ["alertmanager-0.alertmanager:51820", "tcp:alertmanager-0.alertmanager:51820"]
    allowed_ips = ["172.29.94.10/32"]

    [[peer]]
    name = "alertmanager-1"
    public_key = "Bn2v43Bk2iy/n1AVpHE8JcS+GfQohgd3xW+gqi++HzM="
    endpoint = ["alertmanager-1.alertmanager:51820", "tcp:alertmanager-1.alertmanager:51820"]
    allowed_ips = ["172.29.94.11/32"]
---
apiVersion: v1
kind: Secret
metadata:
  name: hushwire-keys
  namespace: alerting
type: Opaque
stringData:
  alertmanager-0: "(what `hushwire genkey` printed for alertmanager-0)"
  alertmanager-1: "(what `hushwire genkey` printed for alertmanager-1)"
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: alertmanager
  namespace: alerting
data:
  alertmanager.yml: |
    route:
      receiver: nobody
    receivers:
      - name: nobody
---
apiVersion: v1
kind: Service
metadata:
  name: alertmanager
  namespace: alerting
spec:
  clusterIP: None
  # The endpoints above must resolve before Alertmanager is ready.
  publishNotReadyAddresses: true
  selector:
    app: alertmanager
  ports:
    - name: web
      port: 9093
      protocol: TCP
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: alertmanager
  namespace: alerting
spec:
  serviceName: alertmanager
  replicas: 2
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: alertmanager
  template:
    metadata:
      labels:
        app: alertmanager
        hushwire: member
      annotations:
        # A service mesh must not redirect gossip or the TCP fallback. If your endpoints have other ports, add them.
        traffic.sidecar.istio.io/excludeInboundPorts: "9094,51820"
        traffic.sidecar.istio.io/excludeOutboundPorts: "9094,51820"
        config.linkerd.io/skip-inbound-ports: "9094,51820"
        config.linkerd.io/skip-outbound-ports: "9094,51820"
        # Otherwise these volumes keep the cluster autoscaler from removing the node. It allows no space in the list.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: hushwire-tun,hushwire-launcher,hushwire-state,hushwire-run
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                labelSelector:
                  matchLabels:
                    app: alertmanager
                topologyKey: kubernetes.io/hostname
      initContainers:
        - name: hushwire-launcher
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
      containers:
        - name: alertmanager
          image: prom/alertmanager
          # If the sidecar is late or lacks its key, Alertmanager starts alone after --wait seconds, and joins later.
          # If you add a liveness probe, give it initialDelaySeconds: 70.
          command: [/opt/hushwire/hushwire, exec, --wait=60, --, alertmanager]
          args:
            - --config.file=/etc/alertmanager/alertmanager.yml
            - --storage.path=/alertmanager
          ports:
            - name: web
              containerPort: 9093
              protocol: TCP
          readinessProbe:
            httpGet:
              path: /-/ready
              port: web
          volumeMounts:
            - {name: alertmanager, mountPath: /etc/alertmanager, readOnly: true}
            - {name: data, mountPath: /alertmanager}
            - {name: hushwire-launcher, mountPath: /opt/hushwire, readOnly: true}
            - {name: hushwire-state, mountPath: /var/lib/hushwire, readOnly: true}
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
      volumes:
        - {name: alertmanager, configMap: {name: alertmanager}}
        - {name: data, emptyDir: {}}
        # Optional, and a directory for the device: nothing that is missing keeps the pod from starting.
        - name: hushwire-config
          projected:
            defaultMode: 256 # 0400
            sources:
              - configMap: {name: hushwire, optional: true}
              - secret:
                  name: hushwire-keys
                  optional: true
                  items:
                    - {key: alertmanager-0, path: 0.private.key}
                    - {key: alertmanager-1, path: 1.private.key}
        - name: hushwire-tun
          hostPath: {path: /dev/net, type: DirectoryOrCreate}
        - {name: hushwire-launcher, emptyDir: {}}
        - {name: hushwire-state, emptyDir: {}}
        - {name: hushwire-run, emptyDir: {medium: Memory}}
