# Adds hushwire to the chart prometheus-community/kube-prometheus-stack. Keep a copy with your image, and pass it to
# every `helm upgrade`, before your own values. Below an umbrella chart, indent all of it under the stack's name.
#
# Helm replaces lists. If your values set containers, initContainers, volumes or volumeMounts, move those entries here.
# Settings for the container alertmanager go into its existing entry. If you pass the files in the other order, Helm
# silently drops your lists. Your own additionalConfig can stay, but `additionalConfig: null` removes the guard below.
alertmanager:
  alertmanagerSpec:
    # One for each endpoint. A single replica has no pod to ask for its silences. Your own values override this.
    replicas: 2
    podMetadata:
      labels:
        hushwire: member
      annotations:
        # If you set one of these annotations too, join the two values.
        # A service mesh must not redirect gossip or the TCP fallback. If your endpoints have other ports, add them.
        traffic.sidecar.istio.io/excludeInboundPorts: "9094,51820"
        traffic.sidecar.istio.io/excludeOutboundPorts: "9094,51820"
        config.linkerd.io/skip-inbound-ports: "9094,51820"
        config.linkerd.io/skip-outbound-ports: "9094,51820"
        # Otherwise these volumes keep the cluster autoscaler from removing the node. It allows no space in the list.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: hushwire-tun,hushwire-launcher,hushwire-state,hushwire-run
    initContainers:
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
    containers:
      # The operator merges this into its own container, and keeps its args.
      - name: alertmanager
        # If the sidecar is late or lacks its key, Alertmanager starts alone after --wait seconds, and joins later.
        # The operator's liveness probe allows 90 s. A liveness or startup probe of your own needs
        # initialDelaySeconds: 70. If alertmanager is not on the image's PATH, give its full path.
        command: [/opt/hushwire/hushwire, exec, --wait=60, --replace-peer-name, --, alertmanager]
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
            protocol: TCP # without it, Argo CD stays OutOfSync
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
    # The guard. The operator deletes a StatefulSet whose update is invalid, so this template makes Helm refuse such values.
    # It needs the stack's chart 51.10 or later. It stands in a map, which Helm merges with yours, and renders as an empty,
    # deprecated field that the operator ignores: baseImage, or tag if you set the former.
    additionalConfig:
      '{{ hasKey .Values.alertmanager.alertmanagerSpec.additionalConfig "baseImage" | ternary "tag" "baseImage" }}': |
        {{- $spec := .Values.alertmanager.alertmanagerSpec }}
        {{- $mounts := list "hushwire-launcher" "hushwire-state" }}
        {{- $volumes := $mounts }}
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

        {{- /* The chart passes its own value and both additional fields to the resource. */}}
        {{- $isHost := list $spec.hostNetwork $spec.additionalConfig.hostNetwork | toStrings | has "true" }}
        {{- if or $isHost (default "" $spec.additionalConfigString | regexMatch "(?m)^[^#]*hostNetwork.?: *true") }}
          {{- fail "hushwire does not support hostNetwork: the cluster would split, and a firewall table would stay on the nodes. Turn hostNetwork off in alertmanagerSpec, or do without hushwire's values file" }}
        {{- end }}

        {{- /* Each list must have hushwire's entries. */}}
        {{- $needed := dict "initContainers" (list "hushwire-launcher") "containers" (list "alertmanager" "hushwire") }}
        {{- $replaced := list }}
        {{- range $list, $names := merge $needed (dict "volumes" $volumes "volumeMounts" $mounts) }}
          {{- $present := list }}
          {{- range get $spec $list | default list | compact }}{{ $present = append $present .name }}{{ end }}
          {{- range $names }}
            {{- if not (has . $present) }}{{ $replaced = append $replaced $list | uniq }}{{ end }}
          {{- end }}
          {{- if and (ne $list "volumeMounts") (ne (len $present) (uniq $present | len)) }}
            {{- fail (printf "alertmanagerSpec.%s has a name twice: merge the two entries" $list) }}
          {{- end }}
        {{- end }}
        {{- with join ", " $replaced }}
          {{- fail (printf "alertmanagerSpec lacks entries of hushwire, because Helm replaces lists: move your %s to the end of the same list in hushwire's values file. Delete each from your own values, even if it is empty" .) }}
        {{- end }}

        {{- /* The upgrade that adds the sidecars must keep the silences. Without a cluster, as under Argo CD, lookup finds nothing. */}}
        {{- $namespace := .Values.alertmanager.namespaceOverride | default .Values.namespaceOverride | default .Release.Namespace }}
        {{- $set := include "kube-prometheus-stack.alertmanager.crname" . | print "alertmanager-" | lookup "apps/v1" "StatefulSet" $namespace }}
        {{- $oldPod := (($set.spec).template).spec | toJson }}
        {{- if and $set (not (contains "hushwire-launcher" $oldPod)) }}
          {{- if or $spec.clusterTLS $spec.additionalConfig.clusterTLS (default "" $spec.additionalConfigString | regexMatch "(?m)^clusterTLS:") }}
            {{- fail "\nwith clusterTLS, the new pods cannot take over the silences\nDelete it from your values in this upgrade: hushwire encrypts the gossip." }}
          {{- end }}

          {{- /* A migration keeps the old and the new pods in one cluster, if the old ones gossip without TLS. */}}
          {{- $gossips := and (regexMatch `cluster.listen-address=[^"]` $oldPod) (not (contains "cluster.tls-config" $oldPod)) }}
          {{- $migrates := and $gossips (toJson $spec.containers | contains `"--migrate`) }}
          {{- $cause := "" }}
          {{- if eq (int $spec.replicas) 1 }}
            {{- $cause = "a single replica has no pod to ask for them" }}
          {{- else if and (or $spec.listenLocal ($spec.web).tlsConfig) (not $migrates) }}
            {{- $cause = printf "%s prevents the handover" (empty $spec.listenLocal | ternary "web.tlsConfig" "listenLocal") }}
          {{- end }}
          {{- /* A volume that this upgrade adds is empty. */}}
          {{- $hasVolume := and ($spec.storage).volumeClaimTemplate $set.spec.volumeClaimTemplates }}
          {{- if and $cause (not $hasVolume) (not (.Values.hushwire).exported) }}
            {{- fail (printf "\nthis would lose all silences\nThe pods have no volume, and %s.\nExport the silences, and add --set hushwire.exported=true. For other ways,\nsee config/docs/kubernetes/setups.md" $cause) }}
          {{- end }}
        {{- end }}

        {{- /* A pod without its key or configuration runs alone. Only a real cluster has kube-root-ca.crt. */}}
        {{- $running := dict }}
        {{- if and (not (.Values.hushwire).skipLookup) (lookup "v1" "ConfigMap" $namespace "kube-root-ca.crt") }}
          {{- $later := "If it is created later, set hushwire.skipLookup=true" }}
          {{- $secret := "" }}{{ $configMap := "" }}{{ $files := list }}
          {{- range compact $spec.volumes }}
            {{- range eq .name "hushwire-config" | ternary (.projected).sources list }}
              {{- with .configMap }}{{ $configMap = $configMap | default .name }}{{ end }}
              {{- with .secret }}
                {{- $secret = $secret | default .name }}
                {{- $data := (lookup "v1" "Secret" $namespace .name).data | default dict }}
                {{- range .items }}
                  {{- if hasKey $data .key }}{{ $files = append $files .path }}{{ end }}
                {{- else }}
                  {{- $files = concat $files (keys $data) }}
                {{- end }}
              {{- end }}
            {{- end }}
          {{- end }}
          {{- if has "private.key" $files }}{{ $files = append $files "0.private.key" }}{{ end }}
          {{- range until (int $spec.replicas) }}
            {{- if and $secret (not (has (printf "%d.private.key" .) $files)) }}
              {{- fail (printf "the Secret %s/%s is missing, or lacks %d.private.key: give `hushwire init-site` one endpoint for each replica, and create the Secret from its directory. For fewer replicas, set alertmanagerSpec.replicas in your own values. %s" $namespace $secret . $later) }}
            {{- end }}
          {{- end }}
          {{- /* A new stack comes before hushwire's chart, which needs its CRDs. */}}
          {{- if and .Release.IsUpgrade $configMap (not (lookup "v1" "ConfigMap" $namespace $configMap)) }}
            {{- fail (printf "the ConfigMap %s/%s is missing: install hushwire's chart first. %s" $namespace $configMap $later) }}
          {{- end }}
          {{- $running = (lookup "v1" "ConfigMap" $namespace (default "hushwire" $configMap)).data | default dict }}
        {{- end }}

        {{- /* The sites share one notification log, so an alert group must not have the same key at two of them. */}}
        {{- /* The value `peers` has the files that hushwire's chart gets, for a tool that renders without a cluster. */}}
        {{- $sites := list }}
        {{- range $source, $text := .Values.peers | default (pick $running "hushwire.toml") }}
          {{- $file := toString $text | trimPrefix "\ufeff" | fromToml }}
          {{- if and $.Values.peers (not $file.peer) }}
            {{- fail (printf "\npeers.%s has no valid [[peer]] block\nPass the file that hushwire's chart gets, with --set-file or fileParameters." $source) }}
          {{- end }}
          {{- range $file.peer }}
            {{- if toString .name | hasSuffix "-0" }}{{ $sites = trimSuffix "-0" .name | append $sites }}{{ end }}
          {{- end }}
        {{- end }}
        {{- if and (gt (len $sites) 1) (not (.Values.hushwire).sameTargets) }}
          {{- $site := (get $running "hushwire-site.toml" | fromToml).site }}
          {{- /* A Prometheus outside the stack has labels that we cannot see. */}}
          {{- $labels := .Values.prometheus.enabled | ternary list (list "site") }}
          {{- range $name, $value := .Values.prometheus.prometheusSpec.externalLabels }}
            {{- if not (and $site (without $sites $site | has $value)) }}{{ $labels = append $labels $name }}{{ end }}
          {{- end }}
          {{- $problem := empty $labels | ternary "Prometheus has no external label of its own" "" }}

          {{- /* Visits each route. A child without group_by inherits it. The routes of another Secret are out of sight. */}}
          {{- $config := and .Values.alertmanager.tplConfig .Values.alertmanager.stringConfig | default .Values.alertmanager.config }}
          {{- if kindIs "string" $config }}{{ $config = tpl $config . | fromYaml }}{{ end }}
          {{- $routes := list }}
          {{- if and ($config).route (not (or $spec.useExistingSecret $spec.configSecret $spec.alertmanagerConfiguration)) }}
            {{- $routes = list (deepCopy $config.route | mergeOverwrite (dict "group_by" list)) }}
          {{- end }}
          {{- range until (toJson $routes | splitList "{" | len) }}
            {{- with first $routes }}
              {{- $routes = default list .routes | compact | concat (rest $routes) }}
              {{- $isApart := not (kindIs "slice" .group_by) }}
              {{- range .group_by }}{{ $isApart = or $isApart (eq . "...") (has . $labels) }}{{ end }}
              {{- if not (or $isApart $problem) }}{{ $problem = printf "group_by %v lacks the site label" .group_by }}{{ end }}
            {{- end }}
          {{- end }}
          {{- with $problem }}
            {{- fail (printf "\none site would not page for an alert that two have:\n%s\nGive Prometheus the external label `site: %s`, and add it to every group_by.\nIf all Prometheus servers watch the same targets, set hushwire.sameTargets=true" . (default "NAME" $site)) }}
          {{- end }}
        {{- end }}
