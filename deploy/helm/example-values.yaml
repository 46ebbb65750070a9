# Three nodes with the settings of `ankusa init` that share one bucket, and deliver to a worker in the cluster, such as example-worker.yaml.
replicaCount: 3
peers: true
existingSecret: ankusa-secrets    # ANKUSA_ADMIN_TOKEN, ANKUSA_METRICS_TOKEN, GITHUB_WEBHOOK_SECRET, SINK_SECRET, BACKUP_KEY
ingress:
  enabled: true
  host: hooks.example.com
  tlsSecret: hooks-tls
serviceMonitor:
  enabled: true
prometheusRule:
  enabled: true
topologySpreadConstraints:
  - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway}
config:
  storage:
    type: s3
    roll_ms: 10m
    s3: {bucket: example-hooks, region: us-east-1}
  archive: {retention_days: 30}
  wal: {type: dual}
  intake: {type: bucket, when_down: accept, bucket: {interval_ms: 250}}
  backup:
    enabled: true
    signing_key: "${file:/etc/ankusa/BACKUP_KEY}"
    keep_days: 7
    verify_interval_ms: 1d
    max_age_ms: 5m
    final_timeout_ms: 120000
  # Sinks reach neither http:// URLs nor private addresses by default. Use your cluster's Service network.
  egress:
    allow_http: true
    allow: [10.96.0.0/12]
  sources:
    github:
      provider: github
      verify: {secret: "${file:/etc/ankusa/GITHUB_WEBHOOK_SECRET}"}
      sinks:
        - name: worker
          url: http://worker:8080/hooks
          secret: "${file:/etc/ankusa/SINK_SECRET}"
