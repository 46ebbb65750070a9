apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "ankusa.name" . }}
  labels: {{- include "ankusa.labels" . | nindent 4 }}
data:
  ankusa.yml: |
    {{- include "ankusa.config" . | nindent 4 }}
