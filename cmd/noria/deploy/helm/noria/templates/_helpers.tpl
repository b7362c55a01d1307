{{/* The name of all that the chart makes. */}}
{{- define "noria.name" -}}
{{- if contains "noria" .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-noria" .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{/* What selects the pods. It never changes. */}}
{{- define "noria.selector" -}}
app.kubernetes.io/name: noria
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "noria.labels" -}}
{{ include "noria.selector" . }}
app.kubernetes.io/part-of: noria
app.kubernetes.io/version: {{ include "noria.version" . | quote }}
{{- end -}}

{{/* The image's tag as the value of a label: without a digest, at most 63 characters, and a letter or digit at both ends. */}}
{{- define "noria.version" -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion | splitList "@" | first -}}
{{- regexReplaceAll "[^A-Za-z0-9._-]" $tag "_" | trunc 63 | trimAll "._-" -}}
{{- end -}}

{{/*
The label of the fleet: that of the values, or that of the running release, or else the namespace and the release. A release keeps
its label for good: nodes with another one are not let in, so a change of it, node by node, would make two fleets of one.
*/}}
{{- define "noria.label" -}}
{{- $label := .Values.label -}}
{{- if not $label -}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "noria.name" .) | default dict -}}
{{- range dig "spec" "template" "spec" "containers" list $running -}}
{{- range .args -}}
{{- if hasPrefix "--label=" . -}}{{- $label = trimPrefix "--label=" . -}}{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if not $label -}}
{{- $label = printf "%s.%s" .Release.Namespace .Release.Name -}}
{{- if gt (len $label) 64 -}}{{- $label = printf "%s-%s" (trunc 55 $label) ($label | sha256sum | trunc 8) -}}{{- end -}}
{{- end -}}
{{- $label -}}
{{- end -}}
