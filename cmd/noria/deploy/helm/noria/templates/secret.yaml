{{- $credentials := include "noria.credentials" . | fromYaml }}
{{- if $credentials.generate }}
{{- $name := include "noria.name" . }}
{{- $hosts := list "localhost" }}
{{- range list $name (print $name "-gossip") (print "*." $name "-gossip") }}
{{- $host := print . "." $.Release.Namespace }}
{{- $hosts = concat $hosts (list . $host (print $host ".svc") (print $host ".svc.cluster.local")) }}
{{- end }}
{{- $ca := genCA (print $name " CA") 3650 }}
{{- $tls := genSignedCert $name (list "127.0.0.1" "::1") $hosts 3650 $ca }}
{{- $api := randAlphaNum 48 }}{{ $admin := randAlphaNum 48 }}{{ $metrics := randAlphaNum 48 }}
# A hook that is rendered only while the Secret is missing, so no upgrade, rollback or uninstall changes it.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $credentials.name }}
  namespace: {{ .Release.Namespace }}
  labels: {{- include "noria.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
data:
  cluster.secret: {{ randAlphaNum 48 | b64enc }}
  api.token: {{ b64enc $api }}
  api.tokens: {{ printf "fleet %s\n" $api | b64enc }}
  admin.token: {{ b64enc $admin }}
  metrics.token: {{ b64enc $metrics }}
  admin.tokens: {{ printf "fleet %s\nmetrics %s read-only\n" $admin $metrics | b64enc }}
  ca.pem: {{ b64enc $ca.Cert }}
  tls.crt: {{ b64enc $tls.Cert }}
  tls.key: {{ b64enc $tls.Key }}
{{- end }}
