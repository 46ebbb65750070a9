# One node in production: signed sources, signed deliveries, metrics for a scraper on another host.
node:
  data_dir: /var/lib/ankusa

log: {format: json}

admin:
  ip: 0.0.0.0
  tokens:
    - {name: prometheus, token: "${ANKUSA_METRICS_TOKEN}", scopes: ["metrics:read"]}
    - {name: operator, token: "${ANKUSA_OPERATOR_TOKEN}", scopes: ["*"]}

# Archive every hook for 90 days. Credentials come from the environment or the instance's role.
storage:
  type: s3
  # Backups need one prefix per node.
  key_prefix: node-a/
  s3: {bucket: example-hooks, region: us-east-1}

# A lost host is replaced by starting this configuration on an empty volume.
backup:
  enabled: true
  keep_days: 7
  verify_interval_ms: 86400000
  max_age_ms: 300000

archive:
  retention_days: 90

# Unique among the nodes that share the bucket, and kept when the host is replaced.
intake:
  node_id: node-a

dispatch:
  # No single worker uses more than a quarter of the slots.
  sink_concurrency: 8
  # Retries outlast a weekend. By default they end after three to six hours.
  retry: {max_elapsed_ms: 3d}

# Records each hook and its delivery attempts, for `ankusa ctl search` and the console.
history:
  retention_days: 7

sources:
  stripe:
    verify:
      type: stripe
      # While a secret is rotated, both are accepted.
      secret: ["${STRIPE_SECRET}", "${STRIPE_SECRET_OLD:-}"]
    # Stripe's retries are acknowledged as duplicates and not delivered again.
    dedupe: stripe
    event_type: stripe
    sinks:
      - type: http
        name: billing
        url: https://billing.example.com/hooks
        secret: "${BILLING_WHSEC}"
  github:
    verify: {type: github, secret: "${GITHUB_SECRET}"}
    dedupe: github
    event_type: github
    sinks:
      - type: http
        name: ci
        url: https://ci.example.com/hooks
        secret: "${CI_WHSEC}"
