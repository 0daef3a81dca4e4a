# The lower Pod Security levels refuse the sidecar's NET_ADMIN and hostPath.
apiVersion: v1
kind: Namespace
metadata:
  name: alerting
  labels:
    pod-security.kubernetes.io/enforce: privileged
