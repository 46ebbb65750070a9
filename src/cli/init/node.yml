# The configuration of an Ankusa node. @COMMIT@
# After a change, run `ankusa check-config --production`, and then `ankusa ctl reload`.
# `ankusa print-config` shows the defaults, such as three days of retries, a quarantine and history.

# The store. It must be on a persistent volume.
node: {data_dir: @DATA_DIR@}
@CONTROL@
@HTTP@
# Serves the console at /ui, /metrics and the admin API, on loopback.
admin:
  port: 4002
  tokens:
    - {name: admin, token: "${ADMIN_TOKEN}", scopes: ["*"]}
    - {name: metrics, token: "${METRICS_TOKEN}", scopes: ["metrics:read"]}

@SETTINGS@
@EGRESS@# With provider, a worker that verifies the provider's signature stays unchanged: verify.secret must be the secret that it
# already has. A sink's own secret adds the node's signature, which a new worker can verify instead.
sources:
@SOURCES@