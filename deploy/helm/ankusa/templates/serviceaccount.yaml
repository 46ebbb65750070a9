apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "ankusa.name" . }}
  labels: {{- include "ankusa.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.serviceAccount.annotations | nindent 4 }}
automountServiceAccountToken: false
