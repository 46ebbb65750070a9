# The node that the SQS clients consume from. sqs.sh sets the variables.
node: {data_dir: data, roles: [edge, dispatch]}
log: {level: warning}
http: {ip: 127.0.0.1, port: "${INGEST_PORT}"}
admin: {ip: 127.0.0.1, port: "${ADMIN_PORT}"}
pull:
  ip: 127.0.0.1
  port: "${PULL_PORT}"
  tokens:
    - {name: python, token: "${PULL_TOKEN}", queues: ["python/*"]}
    - {name: javascript, token: "${PULL_TOKEN}", queues: [javascript/hooks]}
    - {name: java, token: "${PULL_TOKEN}", queues: ["*"]}
sources:
  python:
    sinks: [{type: pull, name: hooks, visibility_timeout_ms: 600000}]
  javascript:
    sinks: [{type: pull, name: hooks, visibility_timeout_ms: 600000, ordered: {by: {header: x-lane}}}]
  java:
    dedupe: {header: x-event-id}
    dedupe_per_endpoint: false
    sinks: [{type: pull, name: hooks, visibility_timeout_ms: 600000}]
