# Create the secret before the first rollout:
#   kubectl create secret generic orders-noria --from-literal secret="$(openssl rand -hex 32)"
# To add it to pods that already run Noria, also set the key "mode" to accept, use and require, with one rollout each.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
spec:
  replicas: 3
  minReadySeconds: 5 # a pod that leaves has time to hand off before the next one does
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
      # Losing one host or zone leaves a quorum.
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: orders}
          matchLabelKeys: [pod-template-hash] # ignores the pods that a rollout replaces
        - topologyKey: topology.kubernetes.io/zone # remove this entry if your Nodes lack the label, or neither applies
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: orders}
          matchLabelKeys: [pod-template-hash]
      containers:
        - name: orders
          image: registry.example.com/orders:1.0.0
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: HOST_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: ZONE # empty before Kubernetes 1.35, where buckets are only replicated across hosts
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: NORIA_SECRET
              valueFrom: {secretKeyRef: {name: orders-noria, key: secret}}
            - name: NORIA_SECRET_MODE
              valueFrom: {secretKeyRef: {name: orders-noria, key: mode, optional: true}}
            - {name: GOMEMLIMIT, value: 230MiB}
          ports:
            - {name: http, containerPort: 8080}
            - {name: gossip, containerPort: 7946}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
            - {name: peer, containerPort: 7947}
          lifecycle:
            preStop: {sleep: {seconds: 5}} # until no Service sends requests here
          # The service responds once Start returns, after at most 30 s. From then on, the node's state is no reason to
          # restart a pod or to send it no requests: without the others its limits follow their on_lost rule.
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
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: orders
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: orders}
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
# Resolves to all pods, including unready ones, so that starting pods find each other.
apiVersion: v1
kind: Service
metadata:
  name: orders-gossip
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: orders}
  ports:
    - {name: gossip, port: 7946, targetPort: gossip, appProtocol: tcp}
    - {name: gossip-udp, port: 7946, targetPort: gossip-udp, protocol: UDP}
    - {name: peer, port: 7947, targetPort: peer, appProtocol: tcp}
---
# Only this service's pods may reach the gossip and peer ports.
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
