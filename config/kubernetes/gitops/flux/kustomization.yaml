# The first commit: the keys, hushwire's release, and the values for both releases.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - keys.yaml
  - hushwire.yaml
generatorOptions:
  disableNameSuffixHash: true
  # Flux 2.7 and later apply changed values at once. Earlier versions wait for the release's interval.
  labels:
    reconcile.fluxcd.io/watch: Enabled
configMapGenerator:
  - name: hushwire-chart
    namespace: alerting
    files:
      - values.yaml=hushwire-chart.yaml
  - name: hushwire-sidecar
    # That of the stack's HelmRelease, even if it has another targetNamespace.
    namespace: alerting
    files:
      - values.yaml=hushwire-sidecar.yaml
  - name: hushwire-peers
    namespace: alerting
    # One entry for each site and VM.
    files:
      - west=west.toml
# Copies the peers into the release. valuesFrom with a targetPath would split their text at the commas.
replacements:
  - source: {kind: ConfigMap, name: hushwire-peers, fieldPath: data}
    targets:
      - select: {kind: HelmRelease, name: hushwire}
        fieldPaths: [spec.values.peers]
        options: {create: true}
  # A hook shows the sidecar to the cluster's admission policies.
  - source: {kind: ConfigMap, name: hushwire-sidecar, fieldPath: "data.[values.yaml]"}
    targets:
      - select: {kind: HelmRelease, name: hushwire}
        fieldPaths: [spec.values.sidecar]
        options: {create: true}
