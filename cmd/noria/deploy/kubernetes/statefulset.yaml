# Made from the Helm chart with its defaults, by "make deploy-update".
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: noria
  namespace: default
  labels:
    app.kubernetes.io/name: noria
    app.kubernetes.io/instance: noria
    app.kubernetes.io/part-of: noria
    app.kubernetes.io/version: "1.0.0"
spec:
  replicas: 3
  serviceName: noria-gossip
  # Pods start in order, so that only the first bootstraps a cluster.
  podManagementPolicy: OrderedReady
  # Leaves time for handoffs between restarts.
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels:
      app.kubernetes.io/name: noria
      app.kubernetes.io/instance: noria
  template:
    metadata:
      labels:
        app.kubernetes.io/name: noria
        app.kubernetes.io/instance: noria
        app.kubernetes.io/part-of: noria
        app.kubernetes.io/version: "1.0.0"
    spec:
      serviceAccountName: noria
      # Covers the handoff and responses in progress. SIGTERM starts both, and an idle node exits early.
      terminationGracePeriodSeconds: 645
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      # Spreads pods so that a host or zone failure rarely takes both a key's owner and its backup. Hosts use
      # anti-affinity, because the scheduler ignores all spread constraints on a Node without a zone label.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: noria
                    app.kubernetes.io/instance: noria
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: noria
              app.kubernetes.io/instance: noria
      containers:
        - name: noria
          image: "ghcr.io/noriahq/noria:1.0.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          args:
            - serve
            - --name=$(POD_NAME)
            - --label=noria
            - --join=dns://noria-gossip.$(POD_NAMESPACE).svc:7946
            - --advertise-gossip=$(POD_IP)
            - --gossip=0.0.0.0:7946
            - --peer=0.0.0.0:7947
            - --api=0.0.0.0:8083
            - --grpc=0.0.0.0:8081
            - --admin=0.0.0.0:8082
            - --drain-timeout=30s
            - --drain-delay=3s
            - --log-level=info
            # Certificates from secrets.sh. The chart uses one cluster secret instead with existingSecret, or in a new "helm install".
            - --peer-ca=/etc/noria/secrets/ca.pem
            - --peer-cert=/etc/noria/secrets/$(POD_NAME).pem
            - --peer-key=/etc/noria/secrets/$(POD_NAME).key
            - --gossip-keyring=/etc/noria/secrets/gossip.keys
            - --api-token-file=/etc/noria/secrets/api.tokens
            - --admin-token-file=/etc/noria/secrets/admin.tokens
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: NORIA_NODE_FAILURE_DOMAIN
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: TMPDIR
              value: /tmp
            - name: GOMEMLIMIT
              value: 900MiB
            - name: NORIA_NODE_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: NORIA_NODE_STREAM_DRAIN_TIMEOUT
              value: 600s
            - name: NORIA_CLIENT_ADMIN
              value: 127.0.0.1:8082
            - name: NORIA_CLIENT_TOKEN_FILE
              value: /etc/noria/secrets/admin.tokens
          ports:
            - {name: api, containerPort: 8083, protocol: TCP}
            - {name: grpc, containerPort: 8081, protocol: TCP}
            - {name: admin, containerPort: 8082, protocol: TCP}
            - {name: peer, containerPort: 7947, protocol: TCP}
            - {name: gossip, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          startupProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTP}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: HTTP}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: HTTP}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            limits:
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 256Mi
          volumeMounts:
            - {name: secrets, mountPath: /etc/noria/secrets, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: secrets
          secret:
            secretName: noria
            defaultMode: 0440
        - name: tmp
          emptyDir: {sizeLimit: 11Gi} # more than --max-body-files
