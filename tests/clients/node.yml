# The node that the clients are run against. run.sh fills the names in @ in.
node: {data_dir: "@DATA@", roles: [edge, dispatch, storage, claim_check]}
log: {level: warning}
http: {ip: 127.0.0.1, port: @INGEST@, max_body_bytes: 100000}
admin: {ip: 127.0.0.1, port: @ADMIN@}
routes:
  enabled: true
  max_routes: 500
  admin: {port: @ROUTES@}
  seed:
    - {id: everything, path: "/*", methods: [POST, GET, PUT, PATCH, DELETE]}
claim_check:
  port: @CLAIMS@
  store: {type: local, root: "@DATA@-claims"}
  auth:
    tokens: [{id: clients, token: token-for-the-clients, scopes: [claims:read, tenant:acme]}]
history: true
storage: {type: local, local: {root: "@DATA@-bucket"}}
backup: {enabled: true}
source_store: {type: persistent, max_sources: 500}
# Nothing listens at the proxy's port, so a generated source cannot reach another host.
egress: {allow_http: true, allow: [127.0.0.1], proxy: "http://127.0.0.1:@CLOSED@", proxy_dns: true, no_proxy: 127.0.0.1}
sources:
  demo:
    sinks: [{type: log}]
  signed:
    verify: {type: github, secret: for-the-clients}
    sinks: [{type: log}]
  held:
    verify: {type: github, secret: for-the-clients}
    on_verify_failure: quarantine
    sinks: [{type: log}]
  # schemas/fill.py sends a hook to each of these.
  retrying:
    tenant: states
    sinks: [{url: "http://127.0.0.1:@CLOSED@/", allow_unsigned: true}]
  dead:
    tenant: states
    sinks: [{url: "http://127.0.0.1:@CLOSED@/dead", allow_unsigned: true, retry: {max_attempts: 1}}]
  delayed:
    tenant: states
    sinks: [{type: log, delay_ms: 1h}]
  paused:
    tenant: states
    sinks: [{type: log}]
  purged:
    tenant: states
    sinks: [{type: log}]
