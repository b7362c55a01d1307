# Made from the Helm chart with its defaults, by "make deploy-update".
apiVersion: v1
kind: ServiceAccount
metadata:
  name: noria
  namespace: default
  labels:
    app.kubernetes.io/name: noria
    app.kubernetes.io/instance: noria
    app.kubernetes.io/part-of: noria
    app.kubernetes.io/version: "1.0.0"
# Nodes discover each other by DNS and never call the Kubernetes API.
automountServiceAccountToken: false
