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
egress: {allow_http: true, allow_private: true}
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
