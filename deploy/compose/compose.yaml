# A node that delivers to a worker and archives and backs up to an S3 server, and a Prometheus that scrapes it.
# See docs/operate/containers.md#compose.
name: ankusa

services:
  ankusa:
    build:
      context: ../..
      args: [ANKUSA_COMMIT]
    environment:
      ANKUSA_ADMIN_TOKEN: ${ANKUSA_ADMIN_TOKEN:?set it to the output of openssl rand -hex 24}
      ANKUSA_METRICS_TOKEN: ${ANKUSA_METRICS_TOKEN:?set it to the output of openssl rand -hex 24}
      S3_SECRET_KEY: ${S3_SECRET_KEY:?set it to the output of openssl rand -hex 24}
      # These defaults are public, so set your own before the node gets real hooks.
      BACKUP_KEY: ${BACKUP_KEY:-only-a-demo-only-a-demo-only-a-demo}
      SINK_SECRET: &sink_secret ${SINK_SECRET:-whsec_b25seSBhIGRlbW8sIG9ubHkgYSBkZW1v}
    ports: ["127.0.0.1:4000:4000", "127.0.0.1:4002:4002"]
    volumes:
      # A directory, because a mounted file keeps its old contents when it is replaced by renaming.
      - ./ankusa:/etc/ankusa:ro
      - ankusa:/var/lib/ankusa
    ulimits: {nofile: 65536}
    # Covers the sink's timeout_ms and the final backup. An idle node stops within seconds.
    stop_grace_period: 6m
    restart: unless-stopped
    depends_on:
      bucket: {condition: service_completed_successfully}
      worker: {condition: service_started}

  # Verifies each delivery and prints it.
  worker:
    build: ../../examples/workers/python
    environment:
      SINK_SECRET: *sink_secret
    restart: unless-stopped

  s3:
    image: &seaweedfs chrislusf/seaweedfs:4.48
    command: server -dir=/data -ip=s3 -ip.bind=0.0.0.0 -s3 -master.telemetry=false -master.volumeSizeLimitMB=1024
    environment:
      AWS_ACCESS_KEY_ID: ankusa
      AWS_SECRET_ACCESS_KEY: ${S3_SECRET_KEY}
    volumes: ["s3:/data"]
    restart: unless-stopped

  # Creates the bucket, and exits once it exists.
  bucket:
    image: *seaweedfs
    entrypoint: [sh, -c]
    command:
      - >-
        until printf 's3.bucket.create -name hooks\n' | weed shell -master=s3:9333 >/dev/null 2>&1;
        printf 's3.bucket.list\n' | weed shell -master=s3:9333 | grep -qw hooks; do sleep 1; done
    depends_on: [s3]

  prometheus:
    image: prom/prometheus:v3.17.0
    ports: ["127.0.0.1:9090:9090"]
    secrets: [metrics_token]
    volumes:
      - ./prometheus:/etc/prometheus:ro
      - ../monitoring:/etc/monitoring:ro
    restart: unless-stopped

secrets:
  metrics_token: {environment: ANKUSA_METRICS_TOKEN}

volumes:
  ankusa:
  s3:
