{{/*
Chooses the Secret and how nodes use it. Returns YAML:

  name          the Secret's name
  generate      whether the chart must create it
  certificates  whether it has a certificate per pod (secrets.sh) instead of cluster.secret
  metricsKey    the key of the token for Prometheus

Offline rendering cannot tell a first install from an upgrade, so it never generates a Secret.
*/}}
{{- define "noria.credentials" -}}
{{- $release := include "noria.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $existing := get .Values "existingSecret" }}
{{- $c := dict "name" ($existing | default .Values.secretName) "generate" false "certificates" (not $existing) "metricsKey" "metrics.token" }}
{{- if not .Values.insecure }}
  {{- /* Online, even an empty list is an object. */}}
  {{- $online := lookup "apps/v1" "StatefulSet" $namespace "" }}
  {{- $running := lookup "apps/v1" "StatefulSet" $namespace $release }}
  {{- $args := list }}
  {{- if dig "spec" "replicas" 0 $running }}
    {{- range $running.spec.template.spec.containers }}{{ $args = concat $args (get . "args" | default list) }}{{ end }}
  {{- end }}
  {{- $runsCertificates := has "--peer-ca=/etc/noria/secrets/ca.pem" $args }}
  {{- $runsSecret := has "--secret-file=/etc/noria/secrets/cluster.secret" $args }}
  {{- $data := dig "data" dict (lookup "v1" "Secret" $namespace $c.name) }}

  {{- if and $online (not $existing) (eq $c.name "noria") (not $runsCertificates) }}
    {{- $own := lookup "v1" "Secret" $namespace $release }}
    {{- if or $runsSecret (dig "data" "cluster.secret" "" $own) (not (hasKey $data "gossip.keys")) }}
      {{- $data = dig "data" dict $own }}
      {{- $_ := set $c "name" $release }}
      {{- $_ = set $c "generate" (not $own) }}
      {{- $_ = set $c "certificates" false }}
    {{- end }}
  {{- end }}
  {{- if and $c.generate $runsSecret }}
    {{- fail (printf "Secret %s is missing, and a new one would lock out the running pods: restore it, set existingSecret, or uninstall and reinstall to get new credentials" $c.name) }}
  {{- end }}

  {{- if or $runsCertificates $runsSecret }}
    {{- $_ := set $c "certificates" $runsCertificates }}
  {{- else if $data }}
    {{- $_ := set $c "certificates" (and (hasKey $data "gossip.keys") (not (hasKey $data "cluster.secret"))) }}
  {{- end }}
  {{- if and $c.certificates (not (hasKey $data "metrics.token")) }}{{ $_ := set $c "metricsKey" "admin.token" }}{{ end }}
  {{- $_ := set $c "metricsKey" (get .Values.serviceMonitor "tokenKey" | default $c.metricsKey) }}
  {{- if $data }}{{ include "noria.checkSecret" (list . $c $data) }}{{ end }}
{{- end }}
{{- toYaml $c }}
{{- end -}}

{{/* Fails if a Secret lacks a key that the release needs. Takes the root context, the credentials and the Secret's data. */}}
{{- define "noria.checkSecret" -}}
{{- $root := index . 0 }}{{ $c := index . 1 }}{{ $data := index . 2 }}
{{- $values := $root.Values }}
{{- $keys := list "api.tokens" "admin.tokens" }}
{{- $fix := "add it, or name another Secret in existingSecret" }}
{{- if $c.certificates }}
  {{- $fix = "this release uses a certificate per pod, so rerun secrets.sh with all pod names and update the Secret" }}
  {{- range $values.autoscaling.enabled | ternary $values.autoscaling.minReplicas $values.replicas | int | until }}
    {{- $keys = append $keys (printf "%s-%d.pem" (include "noria.name" $root) .) }}
  {{- end }}
{{- else }}
  {{- $keys = prepend $keys "cluster.secret" }}
  {{- if or $values.apiTLS $values.adminTLS }}{{ $keys = concat $keys (list "tls.crt" "tls.key") }}{{ end }}
  {{- if $values.adminTLS }}{{ $keys = append $keys "ca.pem" }}{{ end }}
  {{- if $values.serviceMonitor.enabled }}{{ $keys = append $keys $c.metricsKey }}{{ end }}
{{- end }}
{{- range $keys }}
  {{- if not (hasKey $data .) }}{{ fail (printf "Secret %s has no key %s: %s" $c.name . $fix) }}{{ end }}
{{- end }}
{{- end -}}
