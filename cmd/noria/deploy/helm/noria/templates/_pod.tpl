{{/*
What the nodes and the configuration check share.

"helm upgrade --reuse-values" keeps an older chart's defaults and image. So values added after chart 0.1.0 are read with get or dig,
and newer settings are environment variables, which an older image ignores.
*/}}

{{- define "noria.podSettings" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
{{- with get .Values "podSecurityContext" }}
  {{- toYaml . | nindent 2 }}
{{- else }}
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  {{- if get .Values.state "enabled" }}
  # Otherwise, each mount makes the saved member list group-writable, and the node ignores it.
  fsGroupChangePolicy: OnRootMismatch
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "noria.containerSettings" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
{{- with get .Values "securityContext" }}
  {{- toYaml . | nindent 2 }}
{{- else }}
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}
{{- end -}}

{{- define "noria.streamSeconds" -}}
{{ dig "streamTimeoutSeconds" 600 .Values.drain }}
{{- end -}}

{{/* The flags of noria serve. */}}
{{- define "noria.flags" -}}
{{- $name := include "noria.name" . -}}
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
{{- if get .Values.state "enabled" }}
- --state=/var/lib/noria
{{- end }}
- --log-level={{ .Values.logLevel }}
{{- if .Values.insecure }}
- --insecure
{{- else }}
{{- $cert := "tls.crt" }}{{ $key := "tls.key" }}
{{- if (include "noria.credentials" . | fromYaml).certificates }}
{{- $cert = "$(POD_NAME).pem" }}{{ $key = "$(POD_NAME).key" }}
# Certificates from secrets.sh. The chart uses one cluster secret instead with existingSecret, or in a new "helm install".
- --peer-ca=/etc/noria/secrets/ca.pem
- --peer-cert=/etc/noria/secrets/$(POD_NAME).pem
- --peer-key=/etc/noria/secrets/$(POD_NAME).key
{{- if not .Values.label }}
# Without -l, secrets.sh issues certificates for the label "noria".
- --peer-names=spiffe://noria/{label}/node/{name},spiffe://noria/noria/node/{name}
{{- end }}
- --gossip-keyring=/etc/noria/secrets/gossip.keys
{{- else }}
- --secret-file=/etc/noria/secrets/cluster.secret
{{- end }}
- --api-token-file=/etc/noria/secrets/api.tokens
- --admin-token-file=/etc/noria/secrets/admin.tokens
{{- if .Values.apiTLS }}
- --api-tls-cert=/etc/noria/secrets/{{ $cert }}
- --api-tls-key=/etc/noria/secrets/{{ $key }}
{{- end }}
{{- if .Values.adminTLS }}
- --admin-tls-cert=/etc/noria/secrets/{{ $cert }}
- --admin-tls-key=/etc/noria/secrets/{{ $key }}
{{- end }}
{{- end }}
{{- if .Values.config }}
- --config=/etc/noria/config/noria.yaml
{{- end }}
{{- with .Values.extraArgs }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* All variables but POD_NAME. extraEnv replaces those of the same name, because server-side apply rejects duplicates. */}}
{{- define "noria.env" -}}
{{- $extra := dict }}
{{- range .Values.extraEnv }}{{ $_ := set $extra .name true }}{{ end }}
{{- $env := list }}
{{- range include "noria.defaultEnv" . | fromYamlArray }}
{{- if not (hasKey $extra .name) }}{{ $env = append $env . }}{{ end }}
{{- end }}
{{- concat $env (.Values.extraEnv | default list) | toYaml }}
{{- end -}}

{{- define "noria.defaultEnv" -}}
- name: POD_NAMESPACE
  valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
- name: POD_IP
  valueFrom: {fieldRef: {fieldPath: status.podIP}}
- name: NORIA_NODE_FAILURE_DOMAIN
  valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
- {name: TMPDIR, value: /tmp} # for large bodies
- name: GOMEMLIMIT
  value: {{ .Values.goMemLimit | quote }}
# Kubernetes 1.35 and later copy this label from the Node. Without it, the zone is empty.
- name: NORIA_NODE_ZONE
  valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
- {name: NORIA_NODE_STREAM_DRAIN_TIMEOUT, value: {{ include "noria.streamSeconds" . }}s}
{{- /* A variable, so that a directory in extraArgs or extraEnv takes precedence. It would override one in config. */}}
{{- if and (eq (get .Values.state "enabled" | toJson) "false") (not (get (fromYaml .Values.config) "state" | toJson | contains `"dir":`)) }}
- {name: NORIA_STATE_DIR, value: "off"}
{{- end }}
# For commands under kubectl exec.
- {name: NORIA_CLIENT_ADMIN, value: "127.0.0.1:8082"}
{{- if not .Values.insecure }}
- {name: NORIA_CLIENT_TOKEN_FILE, value: /etc/noria/secrets/admin.tokens}
{{- if .Values.adminTLS }}
- {name: NORIA_CLIENT_TLS_CA, value: /etc/noria/secrets/ca.pem}
- {name: NORIA_CLIENT_TLS_NAME, value: localhost}
{{- end }}
{{- end }}
{{- end -}}

{{- define "noria.mounts" -}}
{{- if not .Values.insecure }}
- {name: secrets, mountPath: /etc/noria/secrets, readOnly: true}
{{- end }}
{{- if include "noria.hasConfig" . }}
- {name: config, mountPath: /etc/noria/config, readOnly: true}
{{- end }}
- {name: tmp, mountPath: /tmp}
{{- with get .Values "extraVolumeMounts" }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Takes the root context, and the name that noria.config got. */}}
{{- define "noria.volumes" -}}
{{- $root := index . 0 }}{{ $config := index . 1 }}
{{- if not $root.Values.insecure }}
- name: secrets
  secret:
    secretName: {{ (include "noria.credentials" $root | fromYaml).name }}
    defaultMode: 0440
{{- end }}
{{- if get $root.Values "secretFiles" }}
- name: config
  projected:
    defaultMode: 0440
    sources:
      - configMap: {name: {{ $config }}}
      - secret: {name: {{ $config }}-files}
{{- else if include "noria.hasConfig" $root }}
- name: config
  configMap:
    name: {{ $config }}
{{- end }}
- name: tmp
  emptyDir: {sizeLimit: 11Gi} # more than --max-body-files
{{- with get $root.Values "extraVolumes" }}
{{ toYaml . }}
{{- end }}
{{- end -}}
