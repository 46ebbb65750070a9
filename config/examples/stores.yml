# A node that shares its buckets with other nodes. Segments and backups go to MinIO under the node's own prefix. Claim
# packs go to a cloud bucket, or to a local directory if the bucket is unreachable.

node:
  data_dir: /var/lib/ankusa

storage:
  type: s3
  key_prefix: node-a/
  s3:
    bucket: hooks
    endpoint: https://minio.example:9000
    access_key_id: "${MINIO_KEY}"
    secret_access_key: "${MINIO_SECRET}"
    sse: {type: aes256}

claim_check:
  stores:
    - type: gcs
      gcs: {bucket: claims}
    - type: local
      local: {root: /srv/claims}

sources:
  github:
    provider: github
    verify: {secret: "${GITHUB_SECRET}"}
    sinks:
      - url: https://ci.example.com/hooks
        secret: "${CI_WHSEC}"
