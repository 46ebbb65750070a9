# Direct mode: no queue. A hook gets its 201 once every sink has confirmed it, so replicas need no persistent volume.

node:
  data_dir: /var/lib/ankusa

wal:
  type: none
  # The deadline for all sinks together. Keep it below the provider's timeout.
  publish_timeout_ms: 8000

sources:
  stripe:
    provider: stripe
    verify: {secret: "${STRIPE_SECRET}"}
    sinks:
      - url: https://billing.example.com/hooks
        secret: "${BILLING_WHSEC}"
        # At most 64 requests at a time; further hooks get 503, and Stripe sends them again.
        concurrency: 64
      - type: log
