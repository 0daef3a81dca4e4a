# The first commit: hushwire's chart and the sealed keys. Write your repository's URL in both sources.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: hushwire
  namespace: argocd
  # Deleting this Application also deletes the keys and the chart's objects. Otherwise they stay, and an alert pages for ever.
  finalizers: [resources-finalizer.argocd.argoproj.io]
spec:
  project: default
  destination:
    server: https://kubernetes.default.svc
    namespace: alerting
  sources:
    - repoURL: https://git.example.org/gitops.git
      path: hushwire/chart
      helm:
        valueFiles:
          - /hushwire/hushwire-chart.yaml
        fileParameters:
          # A PreSync hook shows the sidecar to the cluster's admission policies.
          - {name: sidecar, path: /hushwire/hushwire-sidecar.yaml}
          # One entry for each site and VM, here and in the stack's Application.
          - {name: peers.west, path: /hushwire/west.toml}
    - repoURL: https://git.example.org/gitops.git
      path: hushwire
      directory:
        include: keys.yaml
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    # In a rebuilt cluster, the sync fails until the namespace and the CRDs exist. By default, Argo CD retries only five times.
    retry:
      limit: -1
      backoff: {duration: 5s, factor: 2, maxDuration: 30s}
      # A retry takes the latest commit. Argo CD before 3.2 lacks this: there, terminate a failing sync after you push a fix.
      refresh: true
