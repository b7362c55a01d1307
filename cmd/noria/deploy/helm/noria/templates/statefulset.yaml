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
  # One after the other: the first node of a new fleet knows that it is the first, and no two start fleets of their own.
  podManagementPolicy: OrderedReady
  # Between two restarts there is time to move what the node holds.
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
      automountServiceAccountToken: false
      enableServiceLinks: false
      # SIGTERM hands over what the node holds, so there is no preStop; this is longer than --drain-timeout.
      terminationGracePeriodSeconds: {{ add .Values.drain.timeoutSeconds 15 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      # A machine or zone that is gone takes as few nodes with it as can be: a key's holder and its heir are two nodes.
      topologySpreadConstraints:
        {{- range $key := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - maxSkew: 1
          topologyKey: {{ $key }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "noria.selector" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: noria
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - serve
            - --name=$(POD_NAME)
            - --label={{ include "noria.label" . }}
            - --join=dns://{{ $name }}-gossip.$(POD_NAMESPACE).svc:7946
            - --advertise-gossip=$(POD_IP)
            - --gossip=0.0.0.0:7946
            - --peer=0.0.0.0:7947
            - --api=0.0.0.0:8083
            - --grpc=0.0.0.0:8081
            - --admin=0.0.0.0:8082
            {{- if .Values.gateway.enabled }}
            - --http=0.0.0.0:8080
            {{- end }}
            - --drain-timeout={{ .Values.drain.timeoutSeconds }}s
            - --drain-delay={{ .Values.drain.delaySeconds }}s
            {{- if .Values.state.enabled }}
            - --state=/var/lib/noria
            {{- end }}
            - --log-level={{ .Values.logLevel }}
            {{- if .Values.insecure }}
            # The chart was told insecure: true. secretName is the way out.
            - --insecure
            {{- else }}
            - --peer-ca=/etc/noria/secrets/ca.pem
            - --peer-cert=/etc/noria/secrets/$(POD_NAME).pem
            - --peer-key=/etc/noria/secrets/$(POD_NAME).key
            {{- if not .Values.label }}
            # Without -l secrets.sh names nodes of a fleet "noria". Who signs them is this fleet's own.
            - --peer-names=spiffe://noria/{label}/node/{name},spiffe://noria/noria/node/{name}
            {{- end }}
            - --gossip-keyring=/etc/noria/secrets/gossip.keys
            - --api-token-file=/etc/noria/secrets/api.tokens
            - --admin-token-file=/etc/noria/secrets/admin.tokens
            {{- if .Values.apiTLS }}
            - --api-tls-cert=/etc/noria/secrets/$(POD_NAME).pem
            - --api-tls-key=/etc/noria/secrets/$(POD_NAME).key
            {{- end }}
            {{- if .Values.adminTLS }}
            - --admin-tls-cert=/etc/noria/secrets/$(POD_NAME).pem
            - --admin-tls-key=/etc/noria/secrets/$(POD_NAME).key
            {{- end }}
            {{- end }}
            {{- if .Values.config }}
            - --config=/etc/noria/config/noria.yaml
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            - name: POD_IP
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - name: NORIA_NODE_FAILURE_DOMAIN
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - {name: TMPDIR, value: /tmp} # for large bodies
            - name: GOMEMLIMIT
              value: {{ .Values.goMemLimit | quote }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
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
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            {{- if not .Values.insecure }}
            - {name: secrets, mountPath: /etc/noria/secrets, readOnly: true}
            {{- end }}
            {{- if .Values.config }}
            - {name: config, mountPath: /etc/noria/config, readOnly: true}
            {{- end }}
            {{- if .Values.state.enabled }}
            - {name: state, mountPath: /var/lib/noria}
            {{- end }}
            - {name: tmp, mountPath: /tmp}
      volumes:
        {{- if not .Values.insecure }}
        - name: secrets
          secret:
            secretName: {{ .Values.secretName }}
            defaultMode: 0440
        {{- end }}
        {{- if .Values.config }}
        - name: config
          configMap:
            name: {{ $name }}
        {{- end }}
        - name: tmp
          emptyDir: {sizeLimit: 11Gi} # more than --max-body-files
  {{- if .Values.state.enabled }}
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
