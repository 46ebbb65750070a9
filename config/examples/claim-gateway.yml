# A node that only serves claims. It has no store and no volume, so run as many as you need behind a load balancer. The
# nodes that write the claims need the same store and signing keys.

node:
  roles: [claim_check]
  data_dir: /run/ankusa

claim_check:
  ip: 0.0.0.0
  store:
    type: s3
    s3: {bucket: claims, region: eu-west-1}
  ref_signing_keys: "${CLAIM_SIGNING_KEYS}"
  auth:
    mode: token
    tokens:
      - id: billing
        token: "${BILLING_TOKEN}"
        scopes: [claims:read, tenant:acme]
      # printf %s "$TOKEN" | sha256sum
      - id: indexer
        sha256: 5b1f0c0d6a3f4e8f9b7d2c41a6e8035d7c9f1b2e4a6d8c0f3e5a7b9d1c2e4f60
        scopes: [claims:read, "tenant:*"]
