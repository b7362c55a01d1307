{{- $name := include "noria.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "noria.labels" . | nindent 4 }}
spec:
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  serviceName: {{ $name }}-gossip
  # Pods start in order, so that only the first bootstraps a cluster.
  podManagementPolicy: OrderedReady
  # Leaves time for handoffs between restarts.
  minReadySeconds: 5
  updateStrategy:
    type: RollingUpdate
  selector:
    matchLabels: {{- include "noria.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "noria.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      # Covers the handoff and responses in progress. SIGTERM starts both, and an idle node exits early.
      terminationGracePeriodSeconds: {{ add .Values.drain.timeoutSeconds (include "noria.streamSeconds" .) 15 }}
      {{- include "noria.podSettings" . | nindent 6 }}
      # Spreads pods so that a host or zone failure rarely takes both a key's owner and its backup. Hosts use
      # anti-affinity, because the scheduler ignores all spread constraints on a Node without a zone label.
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "noria.selector" . | nindent 20 }}
        {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "noria.selector" . | nindent 14 }}
      containers:
        - name: noria
          {{- include "noria.containerSettings" . | nindent 10 }}
          args:
            - serve
            {{- include "noria.flags" . | nindent 12 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- include "noria.env" . | nindent 12 }}
          ports:
            {{- if .Values.gateway.enabled }}
            - {name: http, containerPort: 8080, protocol: TCP}
            {{- end }}
            - {name: api, containerPort: 8083, protocol: TCP}
            - {name: grpc, containerPort: 8081, protocol: TCP}
            - {name: admin, containerPort: 8082, protocol: TCP}
            - {name: peer, containerPort: 7947, protocol: TCP}
            - {name: gossip, containerPort: 7946, protocol: TCP}
            - {name: gossip-udp, containerPort: 7946, protocol: UDP}
          {{- $scheme := and .Values.adminTLS (not .Values.insecure) | ternary "HTTPS" "HTTP" }}
          startupProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            {{- include "noria.mounts" . | trim | nindent 12 }}
            {{- if get .Values.state "enabled" }}
            - {name: state, mountPath: /var/lib/noria}
            {{- end }}
      volumes: {{- include "noria.volumes" (list . $name) | trim | nindent 8 }}
  {{- if get .Values.state "enabled" }}
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.state.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.state.size }}
  {{- end }}
