# A node that loses no acked hook with its host: each 201 also waits for a replicated Kafka topic.
# `ankusa intake check` tests the topic, and prints the command that creates it. See docs/reference/durability.md#set-up-the-log-on-kafka.

node:
  data_dir: /var/lib/ankusa

wal:
  type: dual

intake:
  # Unique in the fleet. A replacement starts with the same id on an empty volume.
  node_id: node-a
  topic: ankusa.intake.prod
  kafka:
    brokers: [kafka-1.example.com:9093, kafka-2.example.com:9093, kafka-3.example.com:9093]
    ssl: true
    sasl: {mechanism: scram_sha_512, username: ankusa, password: "${KAFKA_PASSWORD}"}

# A recovery restores the latest backup, and replays the log from there.
backup:
  enabled: true
  # The topic must retain records for at least twice this time.
  max_age_ms: 3600000

storage:
  type: s3
  key_prefix: node-a/
  s3: {bucket: example-hooks, region: us-east-1}

sources:
  stripe:
    provider: stripe
    verify: {secret: "${STRIPE_SECRET}"}
    sinks:
      - url: https://billing.example.com/hooks
        secret: "${BILLING_WHSEC}"
