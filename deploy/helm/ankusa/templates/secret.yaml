{{- if not .Values.existingSecret }}
{{- $installed := (lookup "v1" "Secret" .Release.Namespace (include "ankusa.name" .)).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "ankusa.name" . }}
  labels: {{- include "ankusa.labels" . | nindent 4 }}
data:
  {{- range list "ANKUSA_ADMIN_TOKEN" "ANKUSA_METRICS_TOKEN" }}
  {{- if not (hasKey $.Values.secrets .) }}
  {{ . }}: {{ get $installed . | default (randAlphaNum 40 | b64enc) | quote }}
  {{- end }}
  {{- end }}
  {{- range $name, $value := .Values.secrets }}
  {{- if not (kindIs "string" $value) }}{{ fail (printf "secrets.%s must be text: quote it" $name) }}{{ end }}
  {{ $name | quote }}: {{ b64enc $value | quote }}
  {{- end }}
{{- else if .Values.secrets }}
{{- fail "set either secrets or existingSecret, not both" }}
{{- end }}
