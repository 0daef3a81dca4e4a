# The first commit: hushwire's chart. Add no dependsOn between this release and the stack, or each can wait for the other.
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata:
  name: hushwire
  namespace: alerting
spec:
  interval: 10m
  chart:
    spec:
      # From the root of the repository that `flux bootstrap` has set up.
      chart: ./hushwire/chart
      sourceRef: {kind: GitRepository, name: flux-system, namespace: flux-system}
  # In a rebuilt cluster, the installation fails until the stack's CRDs exist.
  install:
    remediation: {retries: -1}
  # A patch confuses a UDP and a TCP port with one number, and drops one when the ports change. Never force the stack.
  upgrade:
    force: true
  # kustomization.yaml creates this ConfigMap, and adds the peers and the sidecar as `values`.
  valuesFrom:
    - {kind: ConfigMap, name: hushwire-chart}
