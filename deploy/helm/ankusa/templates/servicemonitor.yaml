{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "ankusa.name" . }}
  labels: {{- include "ankusa.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels: {{- include "ankusa.selector" . | nindent 6 }}
      app.kubernetes.io/component: admin
  endpoints:
    - port: admin
      interval: {{ .Values.serviceMonitor.interval }}
      {{- with .Values.serviceMonitor.tlsConfig }}
      scheme: https
      tlsConfig: {{- toYaml . | nindent 8 }}
      {{- end }}
      authorization:
        credentials: {name: {{ include "ankusa.secret" . | quote }}, key: ANKUSA_METRICS_TOKEN}
      # Every node has the same `instance` label, so use the name of its pod instead.
      honorLabels: false
      # The shipped alert rules select this job name.
      relabelings:
        - {targetLabel: job, replacement: ankusa}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
