# A node that delivers to each kind of broker. Create the topics, the stream and the queues first.

node:
  data_dir: /var/lib/ankusa

# Archive every hook on the data volume for 30 days.
archive:
  retention_days: 30

sources:
  github:
    provider: github
    verify: {secret: "${GITHUB_SECRET}"}
    sinks:
      # The events of one repository stay in order, in one partition.
      - type: kafka
        name: events
        brokers: ["kafka-1.example:9093", "kafka-2.example:9093"]
        topic: github-hooks
        tls: true
        sasl: {mechanism: scram_sha_512, username: ankusa, password: "${KAFKA_PASSWORD}"}
        ordered: {by: {json: repository.id}}
      - type: nats
        name: builds
        servers: ["tls://nats-1.example:4222", "tls://nats-2.example:4222"]
        subject: hooks.github
        auth: {token: "${NATS_TOKEN}"}
      # Redis keeps no message, so a dashboard that is offline should not cause a backlog.
      - type: redis
        name: dashboard
        url: "rediss://:${REDIS_PASSWORD}@redis.example"
        channel: hooks
        retry: {max_attempts: 3}
  stripe:
    provider: stripe
    verify: {secret: "${STRIPE_SECRET}"}
    sinks:
      # The routing key is ankusa.stripe.
      - type: rabbitmq
        name: billing
        url: "amqps://ankusa:${RABBITMQ_PASSWORD}@rabbitmq.example/production"
        exchange: hooks
      # These two use the credentials of the node's host.
      - type: sqs
        name: ledger
        queue_url: https://sqs.us-east-1.amazonaws.com/123456789012/stripe.fifo
        ordered: {by: {json: data.object.id}}
      - type: google_pubsub
        name: analytics
        project: example
        topic: stripe-hooks
