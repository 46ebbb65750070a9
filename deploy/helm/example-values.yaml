# Three nodes that archive and back up to one bucket.
replicaCount: 3
existingSecret: ankusa-secrets    # ANKUSA_ADMIN_TOKEN, ANKUSA_METRICS_TOKEN, GITHUB_WEBHOOK_SECRET, SINK_SECRET
serviceMonitor:
  enabled: true
config:
  storage:
    type: s3
    s3: {bucket: example-hooks, region: us-east-1}
  backup:
    enabled: true
    final_timeout_ms: 120000
    verify_interval_ms: 86400000
  sources:
    github:
      verify: {type: github, secret: "${GITHUB_WEBHOOK_SECRET}"}
      dedupe: github
      sinks:
        - {type: http, url: "https://worker.example/hooks", secret: "${SINK_SECRET}"}
