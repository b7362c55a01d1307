# Made from the Helm chart with its defaults, by "make deploy-update".
# Headless Service for discovery. It includes unready pods, because a node is ready only after it finds
# its peers. gRPC clients also use it for client-side load balancing.
apiVersion: v1
kind: Service
metadata:
  name: noria-gossip
  namespace: default
  labels:
    app.kubernetes.io/name: noria
    app.kubernetes.io/instance: noria
    app.kubernetes.io/part-of: noria
    app.kubernetes.io/version: "1.0.0"
    app.kubernetes.io/component: gossip
spec:
  type: ClusterIP
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: noria
    app.kubernetes.io/instance: noria
  # appProtocol tells a service mesh not to detect the protocol.
  ports:
    - {name: gossip, port: 7946, targetPort: gossip, protocol: TCP, appProtocol: tcp}
    - {name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP}
    - {name: peer, port: 7947, targetPort: peer, protocol: TCP, appProtocol: tcp}
    - {name: admin, port: 8082, targetPort: admin, protocol: TCP}
