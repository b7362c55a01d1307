# Made from the Helm chart with its defaults, by "make deploy-update".
# Only this cluster's pods may reach the gossip and peer ports. Tokens protect the others.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: noria
  namespace: default
  labels:
    app.kubernetes.io/name: noria
    app.kubernetes.io/instance: noria
    app.kubernetes.io/part-of: noria
    app.kubernetes.io/version: "1.0.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: noria
      app.kubernetes.io/instance: noria
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: noria
              app.kubernetes.io/instance: noria
      ports:
        - {port: gossip, protocol: TCP}
        - {port: gossip-udp, protocol: UDP}
        - {port: peer, protocol: TCP}
    - ports:
        - {port: api, protocol: TCP}
        - {port: grpc, protocol: TCP}
        - {port: admin, protocol: TCP}
