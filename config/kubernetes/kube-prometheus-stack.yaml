# stack-sidecar.yaml plus the cluster label `hushwire`, for stacks that were set up with this file. On any other running
# stack, that label splits the cluster and loses the silences.
#
# Helm replaces lists. If your values set containers, initContainers, volumes or volumeMounts, join the lists.
alertmanager:
  alertmanagerSpec:
    # By default the label depends on the resource's name, and members with different labels ignore each other.
    clusterLabel: hushwire
    podMetadata:
      labels:
        hushwire: member
      # A service mesh must not redirect gossip or the TCP fallback. If your endpoints have other ports, add them.
      annotations:
        traffic.sidecar.istio.io/excludeInboundPorts: "9094,51820"
        traffic.sidecar.istio.io/excludeOutboundPorts: "9094,51820"
        config.linkerd.io/skip-inbound-ports: "9094,51820"
        config.linkerd.io/skip-outbound-ports: "9094,51820"
    initContainers:
      - name: hushwire-launcher
        image: &image hushwire:0.8.0 # in your registry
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
      # The operator merges this into its own container, and keeps its args.
      - name: alertmanager
        command: [/opt/hushwire/hushwire, exec, --wait=5, --replace-peer-name, --, /bin/alertmanager]
      # An ordinary container without probes, so that Alertmanager never waits for it.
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
    volumeMounts:
      - {name: hushwire-launcher, mountPath: /opt/hushwire, readOnly: true}
      - {name: hushwire-state, mountPath: /var/lib/hushwire, readOnly: true}
    volumes:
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
    # The operator deletes a StatefulSet whose update is invalid. This template makes Helm refuse such values, and adds
    # nothing to the resource. If you use this field too, append your text here.
    additionalConfigString: |
      {{- $spec := .Values.alertmanager.alertmanagerSpec }}
      {{- $needed := dict "initContainers" (list "hushwire-launcher") "containers" (list "alertmanager" "hushwire") }}
      {{- $_ := set $needed "volumeMounts" (list "hushwire-launcher" "hushwire-state") }}
      {{- $volumes := list }}
      {{- range concat (default list $spec.initContainers) (default list $spec.containers) | compact }}
        {{- if has .name (list "hushwire" "hushwire-launcher") }}
          {{- if not (default "" .image | toString | regexMatch "^[^ ]+$") }}
            {{- fail (printf "the container %s has no valid image: write yours after &image, in hushwire's values file" .name) }}
          {{- end }}
          {{- range .volumeMounts }}
            {{- if hasPrefix "hushwire-" .name }}{{ $volumes = append $volumes .name }}{{ end }}
          {{- end }}
        {{- end }}
      {{- end }}
      {{- range $list, $names := set $needed "volumes" $volumes }}
        {{- $present := list }}
        {{- range get $spec $list | default list | compact }}{{ $present = append $present .name }}{{ end }}
        {{- range $names }}
          {{- if not (has . $present) }}
            {{- fail (printf "alertmanagerSpec.%s lacks %s, because Helm replaces lists: move your %s to the end of that list in hushwire's values file" $list . $list) }}
          {{- end }}
        {{- end }}
        {{- if and (ne $list "volumeMounts") (ne (len $present) (uniq $present | len)) }}
          {{- fail (printf "alertmanagerSpec.%s has a name twice: merge the two entries" $list) }}
        {{- end }}
      {{- end }}
