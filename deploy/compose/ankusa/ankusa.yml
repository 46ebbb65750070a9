admin:
  ip: 0.0.0.0
  tokens:
    - {name: admin, token: "${ANKUSA_ADMIN_TOKEN}", scopes: ["*"]}
    - {name: metrics, token: "${ANKUSA_METRICS_TOKEN}", scopes: ["metrics:read"]}

storage:
  type: s3
  key_prefix: node-a/
  roll_ms: 10m
  s3:
    bucket: hooks
    region: us-east-1
    endpoint: http://s3:8333
    access_key_id: ankusa
    secret_access_key: "${S3_SECRET_KEY}"

# The settings of `ankusa init`. config/examples/production.yml explains them.
archive: {retention_days: 30}
wal: {type: dual}
intake: {type: bucket, node_id: node-a, when_down: accept, bucket: {interval_ms: 250}}
backup: {enabled: true, signing_key: "${BACKUP_KEY}", keep_days: 7, verify_interval_ms: 1d, max_age_ms: 5m}

# The worker has an http:// URL, and a private address that Docker chooses.
egress:
  allow_http: true
  allow_private: true

sources:
  demo:
    provider: none
    # The demo shows the node's acknowledgement instead of the worker's empty response.
    reply: false
    sinks:
      - {type: log, name: log}
      - {name: worker, url: "http://worker:8080/hooks", secret: "${SINK_SECRET}"}
