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
          # Add this file, before your own values.
          - $values/hushwire/hushwire-sidecar.yaml
          - $values/my-values.yaml
    # Add your repository as $values. A single `source` becomes the first entry of `sources`.
    - repoURL: https://git.example.org/gitops.git
      ref: values
  syncPolicy:
    automated: {prune: true, selfHeal: true}
    # The stack's CRDs are too large for a client-side apply.
    syncOptions: [ServerSideApply=true, CreateNamespace=true]
    # Add this label, which needs CreateNamespace. If you have a manifest for the namespace, put it there instead.
    managedNamespaceMetadata:
      labels:
        pod-security.kubernetes.io/enforce: privileged
