# The second commit: kube-prometheus-stack with the sidecars. Take the three parts marked "Add" into your own Application.
# For a new stack, copy the file, and write your repository's URL and the stack's version.
apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  # Also the name of the release.
  name: monitoring
  namespace: argocd
spec:
  project: default
  destination:
    server: https://kubernetes.default.svc
    namespace: alerting
  sources:
    - repoURL: https://prometheus-community.github.io/helm-charts
      chart: kube-prometheus-stack
      targetRevision: STACK_VERSION
      helm:
        valueFiles:
          # Add this file, before your own values. Do not paste it into an app-of-apps chart, which would evaluate its guard.
          - $values/hushwire/hushwire-sidecar.yaml
          - $values/my-values.yaml
        # Add the same peers as in hushwire's Application. With several sites, the guard then checks the site label.
        fileParameters:
          - {name: peers.west, path: $values/hushwire/west.toml}
    # Add your repository as $values. A single `source` becomes the first entry of `sources`.
    - repoURL: https://git.example.org/gitops.git
      ref: values
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    # The stack's CRDs are too large for a client-side apply.
    syncOptions: [ServerSideApply=true, CreateNamespace=true]
    # Uncomment this only if Argo CD creates the namespace. On one that exists, it can delete your labels and annotations.
    # managedNamespaceMetadata:
    #   labels:
    #     pod-security.kubernetes.io/enforce: privileged
