{{- if include "noria.hasConfig" . }}
{{- include "noria.config" (list . (include "noria.name" .) dict) }}
{{- end }}
