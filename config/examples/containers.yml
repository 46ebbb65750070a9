# Workers in the same container network: plain http to a private address, which the egress guard opens on request.
node:
  data_dir: /var/lib/ankusa

egress:
  allow_http: true
  # Only the network of the workers; allow_private would open every private address.
  allow: [172.16.0.0/12]

# Archive every hook on the data volume for 30 days.
archive:
  retention_days: 30

sources:
  shop:
    verify: {type: shopify, secret: "${SHOPIFY_SECRET}"}
    dedupe: shopify
    sinks:
      - type: http
        url: http://worker:8080/hooks
        secret: "${WORKER_WHSEC}"
