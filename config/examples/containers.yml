# Workers in the same container network. They use plain HTTP and private addresses, which egress must allow.

node:
  data_dir: /var/lib/ankusa

egress:
  allow_http: true
  # Allow only the workers' network; allow_private would allow every private address.
  allow: [172.16.0.0/12]

# Archive every hook on the data volume for 30 days.
archive:
  retention_days: 30

sources:
  shop:
    provider: shopify
    verify: {secret: "${SHOPIFY_SECRET}"}
    sinks:
      - url: http://worker:8080/hooks
        secret: "${WORKER_WHSEC}"
