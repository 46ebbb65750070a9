{{- if (.Values.ingress).enabled }}
{{- $host := required "ingress.host is required with ingress.enabled" .Values.ingress.host }}
{{- $path := include "ankusa.prefix" . | default "/" }}
{{- if contains "${" $path }}{{ fail "an Ingress cannot expand ${...}: write config.http.prefix as fixed text" }}{{ end }}
{{- /* Not in values.yaml, because `helm upgrade --reuse-values` ignores new defaults. */}}
{{- $defaults := dict "nginx.ingress.kubernetes.io/proxy-body-size" "60m" }}
{{- if include "ankusa.peers" . }}
{{- $_ := set $defaults "nginx.ingress.kubernetes.io/load-balance" "ewma" }}
{{- /* Without non_idempotent, nginx does not retry a POST that it has sent. Two attempts fit GitHub's ten seconds. */}}
{{- range $name, $value := dict "next-upstream" "error timeout http_503 non_idempotent" "connect-timeout" "1" "send-timeout" "4" "read-timeout" "4" }}
{{- $_ := set $defaults (print "nginx.ingress.kubernetes.io/proxy-" $name) $value }}
{{- end }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "ankusa.name" . }}
  labels: {{- include "ankusa.labels" . | nindent 4 }}
  annotations: {{- mergeOverwrite $defaults (.Values.ingress.annotations | default dict) | toYaml | nindent 4 }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - {hosts: [{{ quote $host }}], secretName: {{ quote . }}}
  {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          - path: {{ quote $path }}
            pathType: Prefix
            backend:
              service: {name: {{ include "ankusa.name" . }}, port: {name: ingest}}
{{- end }}
