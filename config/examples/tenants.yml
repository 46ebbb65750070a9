# Several tenants on one node: the URL names the tenant, POST /webhooks/<tenant>/<source>.

node:
  data_dir: /var/lib/ankusa

http:
  routing: tenant_path

tenants:
  max: 500

# Archive every hook on the data volume for 30 days.
archive:
  retention_days: 30

sources:
  # Shared: every tenant's URL reaches it, and the signature proves that the hook is genuine.
  standard:
    provider: standard_webhooks
    verify: {secret: "${SHARED_WHSEC}"}
    sinks:
      - url: https://worker.example.com/hooks
        secret: "${WORKER_WHSEC}"
  # Owned by one tenant: only /webhooks/acme/legacy reaches it.
  legacy:
    tenant: acme
    provider: hmac
    verify:
      secret: "${ACME_SECRET}"
      signature_header: x-acme-signature
      hash: sha512
      encoding: base64
    response: {status: 200}
    reply: {within_ms: 2500}
    on_verify_failure: accept_flag
    dedupe: {json: event.id, ttl_seconds: 86400}
    sinks:
      - url: https://acme.example.com/hooks
        secret: "${ACME_WHSEC}"
