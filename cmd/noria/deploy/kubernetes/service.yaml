# Made from the Helm chart with its defaults, by "make deploy-update".
# The API Service. Any node can serve any key.
apiVersion: v1
kind: Service
metadata:
  name: noria
  namespace: default
  labels:
    app.kubernetes.io/name: noria
    app.kubernetes.io/instance: noria
    app.kubernetes.io/part-of: noria
    app.kubernetes.io/version: "1.0.0"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: noria
    app.kubernetes.io/instance: noria
  ports:
    - {name: http-api, port: 8083, targetPort: api, protocol: TCP, appProtocol: http}
    - {name: grpc, port: 8081, targetPort: grpc, protocol: TCP, appProtocol: kubernetes.io/h2c}
