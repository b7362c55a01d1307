# Made from the Helm chart with its defaults, by "make deploy-update".
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: noria
  namespace: default
  labels:
    app.kubernetes.io/name: noria
    app.kubernetes.io/instance: noria
    app.kubernetes.io/part-of: noria
    app.kubernetes.io/version: "1.0.0"
spec:
  maxUnavailable: 1
  # A node that never became ready holds no keys and can be evicted.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      app.kubernetes.io/name: noria
      app.kubernetes.io/instance: noria
