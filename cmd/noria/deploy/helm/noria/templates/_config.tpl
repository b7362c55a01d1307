{{/* Non-empty if the pods have /etc/noria/config. */}}
{{- define "noria.hasConfig" -}}
{{- if or .Values.config (get .Values "files") (get .Values "secretFiles") }}true{{ end -}}
{{- end -}}

{{/* The ConfigMap and Secret behind /etc/noria/config. Takes the root context, their name and their annotations. */}}
{{- define "noria.config" -}}
{{- $root := index . 0 }}{{ $name := index . 1 }}{{ $annotations := index . 2 }}
{{- $files := get $root.Values "files" | default dict }}
{{- if hasKey $files "noria.yaml" }}{{ fail "files has noria.yaml: put its contents in config" }}{{ end }}
{{- $files = merge (dict "noria.yaml" $root.Values.config) $files }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ $root.Release.Namespace }}
  labels: {{- include "noria.labels" $root | nindent 4 }}
  annotations: {{ toJson $annotations }}
data: {{- toYaml $files | nindent 2 }}
{{- with get $root.Values "secretFiles" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-files
  namespace: {{ $root.Release.Namespace }}
  labels: {{- include "noria.labels" $root | nindent 4 }}
  annotations: {{ toJson $annotations }}
data:
  {{- range $file, $text := . }}
  {{- if hasKey $files $file }}{{ fail (printf "secretFiles has %s, which files or config also provides: rename one" $file) }}{{ end }}
  {{ quote $file }}: {{ b64enc $text | quote }}
  {{- end }}
{{- end }}
{{- end -}}
