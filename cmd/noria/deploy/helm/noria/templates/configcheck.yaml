{{- $hasConfig := include "noria.hasConfig" . }}
{{- $hasUpstream := regexMatch `"(--upstream|NORIA_GATEWAY_UPSTREAM)[="]` (list .Values.extraArgs .Values.extraEnv | toJson) }}
{{- if and (or $hasConfig $hasUpstream) (dig "enabled" true (get .Values "configCheck" | default dict)) }}
{{- $release := include "noria.name" . }}
{{- $name := print $release "-config-check" }}
{{- $credentials := include "noria.credentials" . | fromYaml }}
{{- /* A Secret from secrets.sh may be created after the install, and the Job could not start without it. */}}
{{- $hook := dict "helm.sh/hook" ($credentials.certificates | ternary "pre-upgrade" "pre-install,pre-upgrade") "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- if $hasConfig }}
{{- include "noria.config" (list . $name $hook) }}
{{- end }}
---
# Validates a copy of the new configuration with the new image, before Helm changes anything that the nodes read.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "noria.labels" . | nindent 4 }}
  annotations:
    {{- toYaml $hook | nindent 4 }}
    helm.sh/hook-weight: "1"
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 86400
  template:
    # The Services must not select this pod, and a sidecar would keep it from finishing.
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/name" "noria-config-check" "sidecar.istio.io/inject" "false") .Values.podLabels | toYaml | nindent 8 }}
      annotations: {{- merge (dict "linkerd.io/inject" "disabled") .Values.podAnnotations | toYaml | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- if lookup "v1" "ServiceAccount" .Release.Namespace $release }}
      serviceAccountName: {{ $release }}
      {{- end }}
      {{- include "noria.podSettings" . | nindent 6 }}
      {{- with get (.Values.affinity | default dict) "nodeAffinity" }}
      affinity:
        nodeAffinity: {{- toYaml . | nindent 10 }}
      {{- end }}
      containers:
        - name: check
          {{- include "noria.containerSettings" . | nindent 10 }}
          args: [config, check, {{ if $hasConfig }}/etc/noria/config/noria.yaml{{ else }}/dev/null{{ end }}]
          env:
            - {name: POD_NAME, value: {{ $release }}-0}
            {{- include "noria.env" . | nindent 12 }}
            - name: NORIA_CONFIG_SERVE_FLAGS
              value: {{ include "noria.flags" . | fromYamlArray | join "\n" | quote }}
          # A small CPU request, so that the check also fits into a nearly full cluster.
          resources: {{- merge (dict "requests" (dict "cpu" "50m")) .Values.resources | toYaml | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts: {{- include "noria.mounts" . | trim | nindent 12 }}
      volumes: {{- include "noria.volumes" (list . $name) | trim | nindent 8 }}
{{- end }}
