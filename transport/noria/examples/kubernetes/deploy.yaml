apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
spec:
  replicas: 3
  minReadySeconds: 5 # a pod that leaves has time to hand over before the next one does
  strategy:
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app: orders}
  template:
    metadata:
      labels: {app: orders}
    spec:
      # The preStop hook, the time that requests have to end, and the 20 s that Fleet.Close takes at most.
      terminationGracePeriodSeconds: 45
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: orders
          image: registry.example.com/orders:1.0.0
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: HOST_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - {name: GOMEMLIMIT, value: 230MiB}
          ports:
            - {name: http, containerPort: 8080}
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: peer, containerPort: 7947}
          lifecycle:
            preStop: {sleep: {seconds: 5}} # until no Service sends requests here
          # The service answers when its node has joined, for which Start waits 30 s at most. Later the node's state is no reason to
          # restart a pod or to send it no requests: without the others its limits go on by their on_lost rule.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 1
            failureThreshold: 40
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 64Mi}
            limits: {memory: 256Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
---
apiVersion: v1
kind: Service
metadata:
  name: orders
spec:
  selector: {app: orders}
  ports:
    - {name: http, port: 80, targetPort: http}
---
# Its name has the addresses of all pods, also of those that are not ready: no pod is ready before it has found the others.
apiVersion: v1
kind: Service
metadata:
  name: orders-gossip
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: orders}
  ports:
    - {name: gossip, port: 7946, targetPort: gossip}
    - {name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP}
    - {name: peer, port: 7947, targetPort: peer}
---
# Pods neither encrypt nor authenticate what they tell each other, so nobody else may reach these ports.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: orders
spec:
  podSelector:
    matchLabels: {app: orders}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - {port: http}
    - from:
        - podSelector:
            matchLabels: {app: orders}
      ports:
        - {port: gossip}
        - {port: gossip-udp, protocol: UDP}
        - {port: peer}
