# Every key of an Ankusa node, with its default.
#
# Your file overrides these defaults, and the environment overrides your file (see the end). A section needs only the keys
# that you change. An unknown key, a wrong type or a number out of bounds stops the boot before anything is opened: the
# node prints one line per error to standard error and exits 78. `ankusa check-config` runs the same checks without
# starting a node. `ankusa print-config` prints the effective configuration, with secrets redacted.
#
# In any string value, ${VAR} expands to an environment variable, ${VAR:-default} uses the default if the variable is unset
# or empty, and ${file:/absolute/path} expands to a file's text without its trailing newline.
#
# Numbers are integers, except rates. A key's name includes its unit; a key without a unit is a count. Durations and sizes
# may also have a unit of their own, as in 10s or 8MiB. A *_ms value is at most one day, unless its comment gives another
# bound. docs/reference/configuration.md#spellings lists the accepted spellings.

# Has no effect. Earlier releases needed it to select their newer defaults.
#edition: 2027

node:
  # The node's roles, at least one: edge receives and commits hooks, dispatch delivers them, storage archives them,
  # claim_check serves claims to consumers. A node with only claim_check opens no store.
  # Default [edge, dispatch, storage], without storage if the file has `archive: false`.
  roles: [edge, dispatch, storage]
  # The directory under data_dir and the `instance` label of every metric: 1 to 64 of A-Z a-z 0-9 _ -. Changing it starts
  # the node with a new, empty store.
  instance: default
  # The store is <data_dir>/<instance>/store. A relative path is relative to this file. The default for a file under /etc is
  # /var/lib/ankusa. Losing this directory loses every undelivered hook.
  data_dir: ./data
  # Threads of the main runtime, 1 to 1024; null for one per core not used by dispatch_workers. Too few leave cores idle;
  # more threads than cores contend.
  runtime_workers: null
  # Threads dedicated to delivery, 0 to 1024; null for half the cores if the node has the roles edge and dispatch,
  # otherwise 0. With 0 the main runtime also delivers: a burst is acked faster, but deliveries wait behind it.
  dispatch_workers: null

log:
  # The lowest severity that is logged: debug, info, warning or error. debug logs several lines per request.
  level: info
  # text or json. Both write one line per event to standard error.
  format: text

http:
  # The ingest port, 0 to 65535. With 0 the kernel chooses a port, which the node logs.
  port: 4000
  # The listen address: an IPv4 or IPv6 literal, not a host name.
  ip: 0.0.0.0
  # Maximum body size, in bytes, 1 to 268435456 and at most batcher.max_queue_bytes. A larger body gets 413, which
  # providers do not retry, so too low a limit loses hooks. One request can use this much memory. A source's own
  # max_body_bytes overrides it. If this key is absent, some types of verification have a larger default.
  max_body_bytes: 8000000
  # path: POST <prefix>/<source_id>. tenant_path: POST <prefix>/<tenant_id>/<source_id>; the URL determines the tenant.
  routing: path
  # The path prefix of every ingest URL; / for none. Changing it changes every URL that providers use.
  prefix: /webhooks
  # Timeout from a request's first byte to the end of its headers, in milliseconds, > 0. A short timeout rejects clients on
  # slow networks; a long one lets silent clients hold connections.
  header_timeout_ms: 10000
  # Timeout from the headers to the end of the body, in milliseconds, > 0, with the same trade-off. On expiry the response
  # is 400 body_read_failed.
  body_timeout_ms: 30000
  # An idle connection is closed after this time, in milliseconds, > 0. Keep it above your load balancer's idle timeout, or
  # the balancer sends requests on closed connections. A long timeout keeps dead connections open.
  idle_timeout_ms: 75000
  # Maximum open connections of a listener, 1 to 1000000. Further connections replace idle ones, or wait. A low limit on
  # open files reduces it: see docs/reference/limits.md#file-descriptors.
  max_connections: 10000
  # Memory for all bodies being received, in bytes, 1 to 1099511627776 and at least max_body_bytes. It is in addition to
  # batcher.max_queue_bytes. Above it, hooks get 503 overload, so a low limit rejects bursts of large bodies. On a
  # host with little memory, this and the other default budgets shrink: see docs/reference/limits.md#memory.
  max_body_memory_bytes: 268435456
  # Maximum headers per request, 1 to 1000. More get 431. A low limit rejects real providers; a high one costs memory.
  max_headers: 100
  # Maximum size of a request line and its headers, in bytes, 8192 to 1048576. A larger request gets 431, or 414 if the
  # request line alone is too long.
  max_header_bytes: 65536
  # Proxies in front of this node: CIDR blocks or single addresses, as in [10.1.0.0/16]. X-Forwarded-For is trusted only
  # from these; any other client is identified by its connection's address.
  trusted_proxies: []
  # If true, a connection from trusted_proxies must start with a PROXY protocol header, version 1 or 2, which names the
  # client. Other peers connect without one. See docs/operate/proxy.md#tcp-load-balancers.
  proxy_protocol: false
  # The address at which providers reach this port, such as https://hooks.example.com, without the prefix. The node then
  # requests a source's URL there, and pages if its proxy dies. The egress rules apply. See
  # docs/reference/notifications.md#the-public-url.
  public_url: null
  # Request headers and query parameters that are not stored with a hook, so that they reach no disk, archive or sink.
  # Each list holds up to 64 complete names, in any case. See docs/reference/receiving.md#stored-headers.
  store_headers:
    # Headers to drop. A bearer source's token header is dropped too. A header that a source names in forward_headers or
    # ordered.by is kept. A Twilio source with reply keeps cookie, unless its own list has that name.
    drop: [authorization, proxy-authorization, cookie, x-api-key]
    # Headers whose value is replaced by sha256:<hex>. drop takes precedence.
    hash: []
    # Query parameters to drop; "*" drops the whole query. The rest is delivered in x-ankusa-query.
    drop_query: [access_token, hub.verify_token]
  # HTTP/2 on this port, with prior knowledge (h2c) and over TLS. The limits above also apply to it.
  http2:
    # If false, this port serves only HTTP/1.1.
    enabled: true
    # Concurrent requests per connection, 1 to 10000. A low limit slows a proxy that sends all traffic over one connection;
    # a high one allows that many bodies in memory.
    max_streams: 100
    # Flow-control window per request: body bytes that may arrive before they are read, 65535 to 16777216. A small window
    # slows large bodies on high-latency networks; a large one costs memory.
    stream_window_bytes: 131072
    # Flow-control window per connection, in bytes, 65535 to 16777216.
    connection_window_bytes: 262144
    # Maximum frame size, in bytes, 16384 to 16777215. Large frames delay the connection's other requests.
    max_frame_bytes: 16384
    # Requests that a client may reset before their response, per connection, 1 to 1000000. One more closes the connection,
    # because resets cost the client nothing. A low limit disconnects proxies whose own clients often cancel.
    max_resets: 100
  # TLS 1.2 and 1.3 on this port. With TLS, the port does not serve plain HTTP.
  tls:
    # The certificate chain in PEM, leaf first; null for plain HTTP. An unusable certificate or key stops the boot.
    cert_file: null
    # The private key in PEM. Required with cert_file.
    key_file: null
    # CA certificates in PEM. If set, the node requests a client certificate, and closes the connection if none of these
    # CAs signed it. null: no client certificate is requested.
    client_ca_file: null
    # optional: accept clients without a certificate, as unauthenticated. required: reject them.
    client_auth: optional
    # Timeout from the connect to the end of the handshake, in milliseconds, > 0. A short timeout rejects clients on slow
    # networks; a long one lets silent clients hold connections.
    handshake_timeout_ms: 10000
    # Interval at which the files are checked for changes, in milliseconds, > 0. Changes apply to new connections. If the
    # new certificate or key is unusable, the node logs that and keeps the old pair.
    reload_interval_ms: 10000

admin:
  # Serves health checks, metrics and the admin API. If false, metrics cannot be scraped; the control socket still works.
  enabled: true
  # 0 to 65535, different from http.port; 0 lets the kernel choose.
  port: 4002
  # An IPv4 or IPv6 literal. A non-loopback address requires tokens.
  ip: 127.0.0.1
  # Sampling interval of the state gauges, in milliseconds, > 0. A short interval costs store reads; a long one reports
  # stale values.
  gauge_interval_ms: 15000
  # Bearer tokens. Each has a unique name for the logs, a token of at least 16 bytes, and scopes: `<resource>:read`,
  # `<resource>:write`, `<resource>:*` or `*`. If empty, ip must be loopback, and only root and the node's user are admitted.
  #   tokens: [{name: prometheus, token: "${ANKUSA_METRICS_TOKEN}", scopes: ["metrics:read"]}]
  tokens: []
  # Hosts besides loopback that a request to this port or the routes port may name in its Host or Origin header, as in
  # [ankusa.internal, "localhost:3000"]. "*" accepts any Host. Other requests get 403, except for health checks and
  # metrics. With tokens and an empty list, any Host is accepted, but no request from another site's page.
  allowed_hosts: []
  # TLS on this port, as in http.tls, except that client certificates are required by default if client_ca_file is set.
  tls:
    # The certificate chain in PEM; null for plain HTTP.
    cert_file: null
    # The private key in PEM. Required with cert_file.
    key_file: null
    # CA certificates in PEM; null: no client certificate is requested.
    client_ca_file: null
    # optional or required.
    client_auth: required
    # Handshake timeout, in milliseconds, > 0.
    handshake_timeout_ms: 10000
    # Interval at which the files are checked for changes, in milliseconds, > 0.
    reload_interval_ms: 10000

control:
  # The Unix socket of `ankusa ctl`, mode 0600; null for <data_dir>/<instance>/control.sock. A socket path is limited to
  # 107 bytes, so set a shorter one if data_dir is long.
  socket: null
  # Whether `ankusa ctl crash` may panic a child of the supervision tree. For drills only.
  allow_crash: false

metrics:
  # The labels that tell tenants and sources apart. source: each source and sink has its own series. tenant: they are
  # merged by owner, as tenant_id. none: no label names a tenant or a source.
  detail: source

tracing:
  # Whether the node exports OpenTelemetry traces. The standard OTEL_* variables override this section, and
  # OTEL_EXPORTER_OTLP_ENDPOINT alone turns tracing on. See docs/reference/operations.md#tracing.
  enabled: false
  # The base URL of a collector's OTLP/HTTP receiver. Credentials go in the variable OTEL_EXPORTER_OTLP_HEADERS.
  otlp_endpoint: http://localhost:4318
  # The share of traces that is sampled, 0 to 1, or a percentage such as 1%. A request with a traceparent header follows
  # that header's sampled flag instead, unless OTEL_TRACES_SAMPLER is traceidratio.
  sample_ratio: 1.0
  # Maximum spans that wait for their export, 1 to 1000000. Each takes about 1 KiB. Further spans are dropped.
  max_queue_spans: 16384
  # The longest that the export of the last spans delays a stop, in milliseconds, > 0.
  flush_timeout_ms: 2000

wal:
  # The storage that makes an accepted hook durable. disk: the local store, fsynced before the 201. dual: the local store
  # and the replicated log of the section intake. none: the sinks, which confirm each hook inside its request (direct
  # mode); the roles dispatch and storage do not run. The other keys of this section apply only to none. The default is dual if
  # the file has intake.type or intake.kafka.
  type: disk
  # The deadline for the check-in of a large body and all sinks together, in milliseconds, 1 to 600000. Keep it below the
  # providers' timeouts and shutdown.drain_ms.
  publish_timeout_ms: 8000
  # Maximum hooks that are being published, 1 to 1000000. Further hooks get 503 overload.
  max_inflight: 2048
  # Maximum body bytes of those hooks, 1 to 1099511627776, and at least http.max_body_bytes.
  max_inflight_bytes: 268435456
  # Maximum concurrent publishes to a sink without a concurrency of its own, 1 to 1000000. Below max_inflight, a sink that
  # hangs leaves capacity for other sources.
  sink_concurrency: 1024
  # Consecutive failures that open a sink's circuit breaker, 0 to 1000000; 0 disables the breakers.
  breaker_failures: 5
  # Time that an open breaker rejects hooks before it lets one through as a probe, in milliseconds, > 0.
  breaker_open_ms: 1000

health:
  # With wal.type none, the time that a sink's failed publish fails /ready unless a later one succeeds, in milliseconds,
  # >= 0. Set 0 if one tenant's sink must not take the node out of its load balancer.
  sink_error_window_ms: 5000
  # The delivery target, in milliseconds, > 0. A delivery, the archive, an erase or a job that has waited longer needs attention.
  late_after_ms: 900000
  # The number of refused, quarantined or dead hooks of one source or sink that is critical after that target, 1 to 1000000.
  critical_from: 1
  # Up to 8 URLs that get a message when an entry of the attention list begins, becomes critical or ends
  # (docs/reference/notifications.md), as in [{url: "https://chat.example/hooks/KEY"}]. Each can also have min_severity
  # (warning, the default, or critical), and the headers and the transform of an HTTP sink. The egress rules apply.
  notify: []
  # A URL that the node requests every minute while `ankusa ctl status --check` would pass, for a service that pages when
  # the requests stop. Each node needs its own. The egress rules apply.
  heartbeat_url: null

batcher:
  # Parallel batchers, 1 to 64. One cannot keep two cores busy; many only contend for the single Writer.
  partitions: 2
  # Maximum hooks per batch, 1 to 65536. Small batches cost more messages per hook; large ones delay their first hook.
  max_batch: 256
  # Time that a partial batch waits for more hooks, in milliseconds, >= 0. At low load it adds to every hook's latency.
  max_delay_ms: 0
  # The longest that a partial batch waits while deliveries fall behind for lack of CPU, in milliseconds, 0 to 100, capped
  # at a tenth of start_deadline_ms. Larger groups leave more CPU for deliveries, and senders that wait for each response
  # slow down. With 0, acks are never delayed in favour of deliveries.
  busy_delay_ms: 10
  # Maximum hooks per partition, buffered and in flight, 1 to 10000000. Above it, hooks get 503 overload. A low limit
  # rejects bursts that the disk could absorb; with a high one, the last hook waits beyond the provider's timeout.
  max_queue: 10000
  # The same limit in body bytes, 1 to 1099511627776 and at least http.max_body_bytes. Each partition can use this much
  # memory.
  max_queue_bytes: 268435456
  # One tenant's share of the partition capacity that other tenants are not using, in percent, 1 to 100. Above it, the
  # tenant's hooks get 429 tenant_overload. Once the node has seen a second tenant, the rest stays free for the next
  # tenant. A small share leaves more capacity idle; with 100 one tenant can use all of it.
  tenant_share_percent: 87
  # Maximum size of a group commit, in bytes, 1 to 1073741824. Small groups amortize the fsync poorly; large ones delay it.
  group_commit_max_bytes: 4194304
  # Maximum hooks per group commit, 1 to 1000000.
  group_commit_max_records: 4096
  # The longest that the Writer waits for a group to fill under load, in milliseconds, >= 0. At 400 to 10,000 hooks per
  # second, small groups are this far apart, but at most 10 ms, which saves CPU and fsyncs. It stops waiting if that slows
  # the senders.
  group_commit_delay_ms: 5
  # A hook whose batch has not started to commit within this time gets 503 and is never stored, in milliseconds, > 0. A
  # short deadline rejects hooks that a slow disk could still store; beyond about 5000 the provider has already timed out.
  start_deadline_ms: 2000
  # While the oldest unacknowledged group is older than this, new hooks immediately get 503 overload, in milliseconds, > 0.
  # A value below the duration of a slow fsync rejects hooks needlessly; a high one lets a stall affect more requests.
  stall_ms: 1000
  # Groups that may be written ahead of the fsync that covers them, 1 to 1024. With 1 the Writer stops at every fsync. With
  # few, small groups use them up during a slow fsync, and the hooks behind them also miss the next fsync. With many, a
  # failed fsync rejects more hooks.
  max_unsynced_groups: 128

queue:
  # The encoding of new rows, 0 or 1; both are always readable. Set 1 only if every release you may roll back to reads it.
  value_version: 0
  # Limits of the dead-letter queue. Without them, a dead letter stays until you resend or purge it. Only dead letters whose
  # hooks are in the archive are evicted, oldest first.
  dlq:
    # Dead letters kept, 1 to 10000000000; null for no limit. If the queue is above it and nothing can be evicted, hooks get
    # 503 dlq_full.
    max_rows: null
    # The same for the stored size of their hooks, in bytes, 1 to 1125899906842624.
    max_bytes: null
    # Days after which a dead letter is evicted, 1 to 36500; null for never. Its hook can then be replayed only from the archive.
    retention_days: null
  # Read at every open and reopen of the store.
  rocksdb:
    # Block cache size, in bytes, 1 to 1099511627776. With a small cache, a backlog is read from disk repeatedly.
    block_cache_bytes: 67108864
    # Bloom filter bits per key for the index and deliveries column families, 0 to 64; 0 disables the filter. Fewer bits
    # let more lookups of absent keys reach the disk; more bits cost memory.
    bloom_bits_per_key: 10
    # Maximum open SST files, 64 to 1000000. With a low limit, files are reopened constantly. The process's file descriptor
    # limit must cover these and its sockets.
    max_open_files: 1024
    # Memtable size of the hooks column family, in bytes, 65536 to 68719476736. index and deliveries use a quarter of it,
    # and the others a sixteenth. Small memtables cause many small files and write stalls; large ones cost memory and
    # lengthen WAL replay after a crash. All memtables together are limited to 256 MiB, and are flushed early when the
    # WAL reaches a thirty-second of the disk.
    write_buffer_bytes: 67108864
    # Memtable sizes of individual column families. null uses the column family's share of write_buffer_bytes.
    write_buffers:
      # The store's markers, a handful of rows. In bytes, 65536 to 68719476736.
      default_bytes: null
      # Hook bodies. In bytes, 65536 to 68719476736.
      hooks_bytes: null
      # One delivery row per hook and sink. In bytes, 65536 to 68719476736.
      deliveries_bytes: null
      # Due times and dedupe keys. In bytes, 65536 to 68719476736.
      index_bytes: null
      # The catalogue of segments. In bytes, 65536 to 68719476736.
      archive_bytes: null
      # Bodies of requests that failed verification. In bytes, 65536 to 68719476736.
      quarantine_bytes: null
      # The audit log. In bytes, 65536 to 68719476736.
      audit_bytes: null
      # Tenant names. In bytes, 65536 to 68719476736.
      tenants_bytes: null
      # A few counters per tenant. In bytes, 65536 to 68719476736.
      counters_bytes: null
    # level or universal. Universal has much lower write amplification, but needs up to twice the disk space during a
    # compaction and reads a backlog more slowly. An existing store can be switched in either direction.
    compaction_style: level
    # Combined write rate limit of flushes and compactions, in bytes per second, 0 to 1099511627776: 0 for no limit,
    # otherwise at least 1048576. It keeps a shared disk available for WAL fsyncs. If it is below the ingest write rate,
    # writes stop and hooks get 503.
    rate_limit_bytes_per_s: 0
    # Concurrent flushes and compactions, 1 to 64. Too few stall writes; too many take cores from ingest.
    max_background_jobs: 4

store:
  # The boot fails if opening the store takes longer, in milliseconds, > 0. One second is added per GiB of WAL on disk,
  # because the open replays the WAL. A short deadline prevents booting after a crash under load; a long one hides an open
  # that hangs.
  open_deadline_ms: 120000
  # Minimum time between two reopens after failed writes, in milliseconds, > 0. A short interval adds load to a failing
  # disk; a long one leaves a recovered disk unused.
  reopen_min_interval_ms: 5000
  # Initial backoff before a failed reopen is retried, in milliseconds, > 0. It doubles after each failure, except
  # when a volume that reports free space is full, as a thin volume can be.
  reopen_backoff_ms: 5000
  # Maximum backoff, in milliseconds, >= reopen_backoff_ms. Freed disk space can go unnoticed for this long.
  reopen_max_backoff_ms: 60000
  # Time that the requests of a failed group wait for its durable rollback (the fence), which makes their 503 true, in
  # milliseconds, > 0. After it, their connections are closed without a response, and the provider cannot know the outcome.
  fence_deadline_ms: 10000
  # Read rate of the background scrub, which detects corruption before a delivery needs the data, in bytes of keys and
  # values per second, 0 to 1099511627776; 0 disables it. A slow scrub finds corruption late; a fast one competes with
  # deliveries for the disk.
  scrub_bytes_per_s: 8388608
  # Time from the end of one scrub to the start of the next, in milliseconds, 1 to 31622400000. A restart does not postpone
  # a scrub, and an interrupted one continues.
  scrub_interval_ms: 604800000
  # Size of the reserve file in the store's directory, in bytes, 0 to 68719476736; 0 for none. On a full disk the node
  # deletes it so that the store can reopen, and recreates it when there is space. A small reserve may not be enough to
  # recover the WAL after a crash under load; a large one takes space from hooks. Capped at an eighth of the disk.
  reserve_bytes: 67108864
  # Below this much free space, not counting the reserve, new hooks get 503 store_unavailable. In bytes,
  # 0 to 1099511627776, capped at a sixteenth of the disk. The node raises this floor to the space that flushes,
  # compactions and a local archive need; see docs/reference/limits.md#working-space. With 0 there is no floor, and a full disk can stop
  # deliveries. A high value wastes space.
  min_free_bytes: 67108864
  # Free space at which new hooks are accepted again, in bytes, 0 to 1099511627776, >= min_free_bytes, capped at an eighth
  # of the disk, and raised along with the floor. If the two are close, a nearly full disk flaps between accepting and
  # rejecting.
  resume_free_bytes: 134217728
  # An empty volume that finds its name in use by a running node records that, and exits 78 at every start until you confirm
  # the replacement. Otherwise a copy of this file takes over when that node restarts. Needs intake.node_id. Read at each start.
  confirm_replacement: true
  # A store that is older than the latest backup skips the deliveries that this backup shows as done. Needs backups and
  # history. Read at each start and drain. Turn it off to repeat the deliveries after a deliberate rollback.
  skip_delivered: true

dedupe:
  # Maximum dedupe keys on this node, 1 to 10000000000. At the limit, a hook with a new key gets 503 dedupe_quota and is
  # not stored; retries with known keys are still recognized. A key uses about 200 bytes of disk until it expires, and 2.5
  # bytes of queue.rocksdb.block_cache_bytes for its filter.
  max_entries: 100000000
  # Maximum dedupe keys per tenant, 1 to 10000000000.
  max_entries_per_tenant: 30000000
  # Interval between sweeps of expired keys, in milliseconds, > 0. An expired key counts towards the limits until it is
  # removed. A short interval wastes scans.
  sweep_interval_ms: 10000
  # Expired keys removed per write, 1 to 10000. Large chunks delay the next commit; small ones are slow to catch up after
  # days of downtime.
  sweep_chunk: 1000

tenants:
  # Maximum tenants on this node, 1 to 4294967295. At the limit, a new tenant's hooks get 503 tenant_limit. Tenants are
  # never removed, and with tenant_path anyone with a shared source's URL can create new ones.
  max: 100000

# Ingest rate limits. A limit is a mapping of rate (hooks per second, 0.000001 to 1000000000, may be fractional) and burst
# (hooks, 1 to 1000000000); or of bytes_rate (body bytes per second, 1 to 1000000000) and bytes_burst (body bytes,
# http.max_body_bytes to 1099511627776); or of all four. null is no limit. A hook that exceeds one of its limits gets 429
# rate_limited, is not stored, and is charged to none of them. Only verified hooks are charged, and the state is in this
# node's memory. A small burst rejects legitimate peaks; a large one passes them on to the sinks.
rate_limits:
  # The limit of each tenant without its own, as in {rate: 50, burst: 100}.
  default: null
  # Per-tenant limits, as in {acme: {rate: 500, burst: 1000}}. Each may also set overload_share_percent, 1 to 100, which
  # overrides batcher.tenant_share_percent. A limit set through the API takes precedence over these and the default.
  tenants: {}
  # The limit of each client address, or of each /64 for IPv6. All clients behind a proxy that is not in
  # http.trusted_proxies share one limit.
  client_ip: null
  # The limit of the entire node.
  node: null

# The quarantine pen, for sources with on_verify_failure: quarantine. A hook that fails verification is kept
# there until the secret is corrected.
quarantine:
  # Burst size of unverified hooks per source, quarantined or accepted with a flag, 1 to 1000000. Above it, hooks get 429
  # quarantine_rate_limited. A low limit loses hooks of a source whose secret is wrong; a high one lets forged hooks fill
  # the pen.
  burst: 10000
  # Sustained rate of those hooks, per second, 0.000001 to 1000000, with the same trade-off.
  rate: 200
  # Capacity of the pen for all sources together, in bytes, 1 to 1099511627776. It is smaller while disk space is short, and one
  # source cannot fill it. A hook that does not fit gets 503 quarantine_full; nothing is evicted for it.
  max_bytes: 1073741824
  # Days after which every quarantined hook is deleted, 1 to 36500. With null, an acknowledged hook stays until you release or
  # purge it, and a hook that got 401 is deleted after 30 days. Checked every hour.
  retention_days: null

# The audit trail of administrative changes (docs/operate/security.md#audit-trail). It is always on. The oldest rows are
# deleted first.
audit:
  # Days after which a row is deleted, 1 to 36500. Checked every hour.
  retention_days: 365
  # Number of rows above which the oldest are deleted, 1 to 10000000000.
  max_rows: 10000000
  # Size of the trail above which the oldest rows are deleted, in bytes, 1 to 1125899906842624.
  max_bytes: 5368709120
  # Rows by which the lifecycle sinks may fall behind, 1 to 10000000000. At this backlog, changes get 503 audit_backlog.
  outbox_max_backlog: 100000

# A record of each accepted hook and its delivery attempts, without bodies (docs/reference/operations.md#history). With
# `history: false`, the node records nothing, and deletes its history.
history:
  # Days after which a hook leaves history, 1 to 36500.
  retention_days: 30
  # Size on disk above which the oldest hooks leave history, in bytes, 1048576 to 1125899906842624. They also leave it
  # when disk space is short.
  max_bytes: 2147483648

dispatch:
  # Deliveries that dispatch takes at a time, 1 to 100000. Small batches cost more scans; large ones take deliveries
  # that cannot start yet.
  batch: 128
  # Slots for concurrent attempts, 1 to 100000. With few, slow sinks delay all deliveries; each slot can use a connection.
  # An attempt that lasts more than a second frees its slot and continues.
  concurrency: 32
  # Attempts that may continue without a slot, 1 to 10000000; null for eight times concurrency. Each uses a connection and
  # memory. With few, hanging sinks take slots from healthy ones.
  max_stalled: null
  # Maximum deliveries in flight, 1 to 10000000. Dispatch takes no more at the limit. They are held in memory, and all
  # are retried after a crash.
  max_inflight: 4096
  # The same limit in bytes of hooks, 1 to 1099511627776.
  max_inflight_bytes: 134217728
  # An attempt that lasts longer is aborted and counts as failed, in milliseconds, > 0. A short timeout repeats deliveries
  # that the sink did accept; a long one lets an attempt hold a slot and delay a stop. The default does not apply to an
  # http sink with a longer timeout_ms. A value that you set does, and is also the timeout of an http sink that has none.
  attempt_timeout_ms: 30000
  # Concurrent attempts per sink of a source, 1 to concurrency; null for no limit other than the tenant's share. A high
  # limit sends many concurrent requests to a slow sink; with a low one it never catches up.
  sink_concurrency: null
  # Distinct hooks whose consecutive failures open a sink's circuit breaker, 0 to 1000000. 0 disables the breaker, and the
  # pause after a throttle.
  breaker_failures: 5
  # The wait between probes starts at one second and doubles up to this, in milliseconds, > 0.
  breaker_open_ms: 30000
  # In a long outage the wait grows further, to a tenth of the outage, up to this, in milliseconds, >= breaker_open_ms. Also
  # the longest pause after a throttle.
  breaker_max_open_ms: 300000
  # The wait before attempt n + 1 is min(base_ms * 2^(n-1), max_ms).
  retry:
    # The first wait, in milliseconds, > 0.
    base_ms: 100
    # The longest wait, in milliseconds, >= base_ms.
    max_ms: 300000
    # Attempts before a delivery becomes a dead letter, 1 to 1000000. Without a time limit, the default is 84, which takes
    # three to six hours with the default waits.
    max_attempts: 1000000
    # Limits retries by time: an attempt that fails this long after the delivery's first failure is its last. In
    # milliseconds, 1 to 31536000000, as in 3d. null: no time limit. The default does not apply if you set max_attempts, or
    # waits with which 84 attempts take longer.
    max_elapsed_ms: 259200000
    # Waits longer after a failure in which the worker may have run: a status other than 429, 502 and 503, a timeout or a
    # closed connection. The waits are 5 s, 30 s, 2 min, 10 min, 30 min, 1 h, 2 h, and then 6 h. It is off if you set base_ms or
    # max_ms without this key, and for a sink that sets them. If false, a worker that fails after its work repeats that work often.
    slow_repeats: true
    # Scales each wait by a random factor from 0.5 to 1. If false, hooks that failed together are retried together.
    jitter: true
  # Fair sharing of dispatch capacity between tenants.
  tenants:
    # One tenant's share of the deliveries and bytes in flight and of the attempts that other tenants are not using, in
    # percent, 1 to 100. The rest stays free for the next tenant. A small share leaves more capacity idle; with 100 a
    # tenant whose sink hangs can use all of it.
    share_percent: 87
    # The share of a tenant or sink that has finished nothing for two seconds while others are in flight, in percent,
    # 1 to 100, capped at share_percent. A smaller share leaves more capacity when many hang together; a larger one gives
    # more to a tenant that has just started.
    start_percent: 12
    # Maximum deliveries in flight per tenant, 1 to 10000000 and at most dispatch.max_inflight; null for no limit other than its
    # share.
    max_inflight: null
    # A tenant's weight, 1 to 100. It determines how a batch is split among tenants with due deliveries, and how many
    # consecutive deliveries a tenant gets at a shared sink. Twice the weight gives twice the deliveries.
    default_weight: 1
    # Weights of individual tenants, 1 to 100 each, as in {acme: 4}.
    weights: {}

# The port at which consumers poll the queues of pull sinks with an SQS client (docs/integrate/pull.md). Off without this section. It
# needs the role dispatch.
pull:
  # The listen port, 0 to 65535, different from the other ports.
  port: 4005
  # The listen address: an IPv4 or IPv6 literal.
  ip: 127.0.0.1
  # Every request must be signed with one of these. The name is the client's access key id, and the token, of at least 16
  # bytes, is its secret key. A queue is SOURCE/SINK, SOURCE/* or *. A reload applies this key.
  #   tokens: [{name: ci, token: "${CI_TOKEN}", queues: [github/builds]}]
  tokens: []
  tls:
    # The certificate chain in PEM, leaf first. Without it the port serves plain HTTP.
    cert_file: null
    # The private key in PEM.
    key_file: null
    # The CA certificates in PEM that verify client certificates. Without them no client certificate is requested.
    client_ca_file: null
    # required: reject clients without a certificate. optional: accept them. Both also need a token.
    client_auth: required
    # Timeout from the connect to the end of the handshake, in milliseconds, > 0.
    handshake_timeout_ms: 10000
    # The interval at which the files are checked for changes, in milliseconds, > 0.
    reload_interval_ms: 10000

egress:
  # Whether sink URLs may use http://. Bodies and signatures are then sent unencrypted.
  allow_http: false
  # Whether sinks may have private and loopback addresses. Anyone who can configure a source can then reach this network.
  allow_private: false
  # Non-public networks in which sinks are allowed: CIDR blocks or single addresses, as in [10.1.0.0/16].
  allow: []
  # An HTTP proxy for deliveries: http[s]://[user:password@]host:port. The rules above still apply to the worker's address.
  # null or "" connects directly; HTTPS_PROXY applies only if you write "${HTTPS_PROXY}" here.
  proxy: null
  # Comma-separated domains, addresses and networks that bypass the proxy, in the syntax of NO_PROXY.
  no_proxy: null
  # Whether the proxy resolves host names. If false, the node resolves and checks them, and the proxy sees only addresses.
  # If true, the node cannot check what a name resolves to, so the proxy must block private addresses.
  proxy_dns: false
  # An absolute directory with the files that API-managed sources may name in a sink's tls. Any such source can use any
  # file below it. null rejects tls files in API-managed sources.
  api_tls_dir: null

shutdown:
  # Time that the node keeps serving after SIGTERM while /ready reports draining, in milliseconds, >= 0. Set it above the
  # time that your load balancer needs to notice. It delays every stop.
  lame_duck_ms: 0
  # Time that requests in progress get to finish after SIGTERM, in milliseconds, >= 0. A short time cuts off providers,
  # which then resend. Exceeding the container manager's grace period ends in SIGKILL, which loses no hooks.
  drain_ms: 10000

# Sinks that many sources share, by name: 1 to 64 of A-Z a-z 0-9 _ - (docs/integrate/tenants.md). Each has the keys of a source's
# sink, except name, enabled, filter, transform, ordered, delay_ms and as_provider. Its type cannot be pull. Default: none.
destinations:
  app: {type: log}

# The sources, by id: 1 to 64 of A-Z a-z 0-9 _ -. Default: none. Together, these examples show every key.
sources:
  github:
    # Selects the provider's defaults for the source and its HTTP sinks. The names are those of `ankusa init`.
    # false then turns off dedupe, event_type, handshake, reply, response or store_headers. Default: none.
    #provider: github
    # The tenant that owns the hooks. A source of the tenant `default` is shared: it serves every tenant's URLs and stores
    # each hook under the URL's tenant. Any other source serves only its own tenant's URLs. Default: default.
    tenant: default
    # If false, the URL returns 404 like an unknown source, and pending deliveries become dead letters. Default true.
    enabled: true
    # Verification of a hook's sender. Default: {type: none}, no verification.
    verify:
      # none, or a provider: adyen, discord, github, hubspot (v3), intercom, linear, meta, paddle,
      # sendgrid, shopify, slack, square, standard_webhooks, stream, stripe, svix, twilio, twitter (X), zendesk.
      # For other providers, configure a generic scheme: hmac, ed25519, ecdsa_p256, rsa.
      # See docs/reference/provider-blocks.md#jwt-amazon-sns-paypal-and-mailgun for jwt, aws_sns, paypal and mailgun.
      # Without signatures: bearer, basic, mtls, microsoft_graph (the secret is the clientState). Required, unless provider sets it.
      type: github
      # A secret, or a list of 1 to 8, newest first, any of which may match. Required unless the type uses a public key or
      # a certificate. Use a reference instead of writing the secret here. Empty entries of a list are skipped.
      secret: ["${GITHUB_SECRET}", "${GITHUB_SECRET_OLD}"]
    # Maximum body size, in bytes, 1 to 268435456 and at most batcher.max_queue_bytes and http.max_body_memory_bytes.
    # Default: http.max_body_bytes. If that key is absent, 25 MiB for github, and 60 MiB for the types with which mail can
    # arrive: none, basic, bearer, hmac, mailgun and sendgrid.
    max_body_bytes: 26214400
    # The methods of hooks, of POST, PUT, PATCH, DELETE and GET. Others get 404. Default: POST; POST and GET for hubspot and
    # twilio; all five for zendesk.
    methods: [POST]
    # reject: 401, not stored. quarantine: 202, kept in the quarantine pen. accept_flag: stored and delivered, flagged as
    # failed. The last two are rate-limited by the quarantine section.
    on_verify_failure: reject
    # The status for a quarantined hook: 202, or 401 for a provider that tests the URL with a wrong signature, such as Discord,
    # Shopify and Xero (docs/reference/receiving.md#quarantine-with-401). Default: 202.
    quarantine_status: 202
    # The dedupe key, which distinguishes a provider's retries from new hooks. A retry is not stored; it gets the first
    # hook's response with duplicate: true. Set a preset (github, standard_webhooks, svix, shopify, stripe), or a mapping
    # with one of preset, header (its first value) and json (the path of a string or integer: data.id, /data/id or $.data.id).
    # With json: ".", the key is the SHA-256 of the complete body.
    # The mapping may also set ttl_seconds, the time that a key is kept, 1 to 31622400, default 259200. Keys are scoped to
    # a tenant and source. A hook without a key is stored, and a flagged hook has no key. Default: none, so every retry is
    # stored as a new hook.
    dedupe: github
    # If false, the id alone is the dedupe key, so the node drops another endpoint's copy and another event with that id
    # (docs/reference/receiving.md#dedupe-keys). Default: true, except for Discord, Mailgun, PayPal and Xero.
    dedupe_per_endpoint: true
    # Asks GitHub to redeliver the hooks that the node missed (docs/integrate/catch-up.md). Requires dedupe: github. Default: none.
    catch_up:
      # Only github.
      type: github
      # The webhook: repos/OWNER/REPO/hooks/ID or orgs/ORG/hooks/ID. For a GitHub App, replace hook and token with app_id,
      # its id or client id, and private_key, its RSA key in PEM.
      hook: repos/acme/shop/hooks/123
      # A token that may read and write the webhook.
      token: "${GITHUB_TOKEN}"
      # The API. For GitHub Enterprise Server, https://HOST/api/v3. The section egress applies to it. Default
      # https://api.github.com.
      api_url: https://api.github.com
      # The only node that polls: its intake.node_id, or without one its host name. Default: every node.
      # With intake.peers, a peer stands in for it, and the default is the ready node with the lowest name.
      node_id: ankusa-0
    # Allows a shared source without verification under routing: tenant_path. Anyone who knows its URL can then add hooks
    # to any tenant.
    trust_url_tenant: false
    # This source's rate limit, in the format of rate_limits: {rate: 50, burst: 100}. null: no limit.
    rate_limit: null
    # Reports the source as silent after this time without an accepted hook (docs/operate/monitoring.md#silent-sources), in milliseconds, 1000 to
    # 31536000000, as in 6h. Choose more than its longest normal gap, such as a weekend. null: never.
    expect_every_ms: null
    # The place of a hook's event type (docs/integrate/filters.md): a preset such as github, shopify, slack or stripe, or one of
    # {header: NAME}, {json: PATH}, {form: NAME} and {query: NAME}. Filters can test it, and sinks receive it. Default: none.
    event_type: github
    # A hook that no sink selects: archive stores it for a later replay, and needs the role storage. discard acknowledges
    # it without storing it.
    unmatched: archive
    # Where its hooks are delivered. A sink keeps its deliveries when it is moved, renamed or given a new URL. With [], the source only
    # archives its hooks, which needs the role storage.
    sinks:
      # http: a request to a worker. log: a log line, for testing. kafka, nats, rabbitmq, redis, sqs, google_pubsub: a
      # message to a broker, with the keys that the source `brokers` shows. pull: a queue that consumers poll, with the keys
      # that the source `pulled` shows. Required without destination, except that a sink with url is http.
      - type: http
        # 1 to 64 of A-Z a-z 0-9 _ -, unique in the source. It identifies the sink in commands, in metrics and across
        # changes. Required for pull. Default: none; the sink's id is then its type and position, such as http:0.
        name: worker
        # https://, or http:// with egress.allow_http. Required.
        url: https://worker.example/hooks
        # post, put, patch.
        method: post
        # If false, this sink's deliveries become dead letters, including those of new hooks. Default true.
        enabled: true
        # Sent with every delivery. Default: none.
        headers: {x-environment: production}
        # Timeout of one attempt, in milliseconds, 1 to 600000. A short timeout repeats deliveries that the worker did
        # accept; a long one holds a slot. A written dispatch.attempt_timeout_ms replaces the default, and caps this
        # key. In direct mode the default is 5000, or a changed wal.publish_timeout_ms.
        timeout_ms: 300000
        # Sends each verified hook as its provider would, so that an existing handler accepts it: with the provider's method and
        # query, and a new signature or the token from verify (docs/reference/delivering.md#as-the-provider). With it, secret is
        # optional, and the default of permanent_statuses omits 400, 401 and 403. It excludes transform.
        as_provider: false
        # Passes on the Host and the scheme of the URL that the provider has called, and signs that URL with as_provider
        # (docs/reference/delivering.md#the-public-host). If false, Host is that of url.
        keep_host: false
        # Up to 8 error responses with which the handler declines a hook on purpose. Such a hook counts as delivered. Default: none.
        accepted_responses:
            # 300 to 599. Required.
          - status: 404
            # Up to 256 bytes of text in the first 4 KiB of the body. Required.
            contains: unhandled request
        # Signs every delivery (Standard Webhooks): whsec_ followed by base64, as `ankusa secret new` prints. Any other
        # string is used as it is, which the official libraries do not expect. A list of 1 to 8 signs with each.
        secret: "${WORKER_WHSEC}"
        # Allows deliveries without a secret. The worker then cannot verify that they come from this node.
        allow_unsigned: false
        # http: credentials for the worker's platform (docs/integrate/delivery.md#workers-that-require-authentication). With them, secret is optional, and the default
        # of permanent_statuses omits 401 and 403. For nats and google_pubsub, see docs/integrate/brokers.md. Default: none.
        auth:
          # oauth2, aws_sigv4, google_id_token. Required for http.
          type: oauth2
          # oauth2: the token endpoint, which egress must allow. Required.
          token_url: https://id.example/oauth/token
          # oauth2: required.
          client_id: ankusa
          # oauth2: required.
          client_secret: "${CLIENT_SECRET}"
          # oauth2: basic sends the id and the secret in the authorization header, and post in the form.
          client_auth: basic
          # oauth2: the scopes to request. Default: none.
          scopes: [hooks]
          # oauth2: sent as the parameter audience, unless it is null. google_id_token: null is the origin of url,
          # or the URL of a Cloud Function.
          audience: null
          # oauth2: sent as the parameter resource (RFC 8707), unless it is null.
          resource: null
          # oauth2: PEM files for token_url, as in the sink's tls. Default: none.
          tls: {ca_file: null, cert_file: null, key_file: null}
        # Maximum bytes read from a response, 0 to 16777216. The connection is reused if the response fits. The start of
        # an error response is stored with the delivery; 0 stores none.
        max_response_bytes: 65536
        # Whether hooks are delivered in the order they were accepted. The next hook of a lane is sent only after the
        # previous one is delivered or dead-lettered.
        # * false: any order, concurrently.
        # * true, or {by: source}: one lane per source and tenant, so one hook at a time.
        # * {by: {header: x-order-id}}: one lane per value of that header.
        # * {by: {json: /order/id}}: one lane per string, number or boolean at that path in a JSON body.
        # * {by: [{json: repository.id}, {json: ref}]}: one lane per combination of up to 8 values.
        # * {by: ..., latest: true}: a newer hook supersedes the waiting deliveries of its lane and event type.
        # Hooks without the value share one lane. A failing hook blocks only its own lane. The lane is assigned when the
        # hook is accepted, so a change here does not affect pending deliveries.
        ordered: false
        # Selects the hooks that this sink gets (docs/integrate/filters.md). It has one key: all or any with a list of filters, not, or
        # a field with its test. The fields are event_type, tenant, content_type, header.NAME, json.PATH, form.NAME and
        # query.NAME. Default: every hook.
        filter: {event_type: [push, release]}
        # The time from a hook's arrival to its first attempt, in milliseconds, 0 to 3600000
        # (docs/integrate/delivery.md#delaying-hooks). With ordered.latest, a burst of hooks runs once. A sink with a delay cannot reply.
        delay_ms: 0
        # PEM files for an https:// URL. Renewed files are used for new connections within 10 seconds. Default: none.
        tls:
          # The certificate authorities to trust instead of the system's.
          ca_file: null
          # A client certificate, followed by its intermediates, and its unencrypted key. Set both or neither.
          cert_file: null
          key_file: null
        # Concurrent attempts to this sink, 1 to 1000000. The limits under dispatch also apply. null sets no further limit.
        concurrency: null
        # Attempts per second, including retries. Default: no limit.
        rate_limit:
          # Above 0; may be fractional. Required.
          rate: 100
          # Attempts that may start together, > 0. null is a tenth of rate, rounded up.
          burst: null
        # Statuses, 300 to 599, that dead-letter a delivery immediately; all others are retried. Behind a router that
        # returns 401, 403 or 404 during a deploy, use [410, 413, 422].
        permanent_statuses: [400, 401, 403, 404, 410, 413, 422]
        # Each key given here replaces that key of dispatch.retry for this sink. Waits are at most 86400000 milliseconds.
        # max_elapsed_ms has no default. A sink that sets it does not inherit max_attempts.
        retry: {base_ms: 100, max_ms: 300000, max_attempts: 84, max_elapsed_ms: 259200000, jitter: true}
        # Templates for what this sink sends instead of the hook's body and the provider's headers (docs/integrate/filters.md#templates).
        # At most 65536 bytes in total. Default: none.
        transform:
          # Required.
          body: '{"text": "Hook {{ id }} from {{ source }}"}'
          # Also selects how printed values are escaped. Default application/json.
          content_type: application/json
          # Up to 16. An empty result omits the header.
          headers: {x-tenant: "{{ tenant }}"}
      - type: http
        name: lambda
        url: https://example.lambda-url.eu-west-1.on.aws/
        auth:
          type: aws_sigv4
          # aws_sigv4: the signing name, such as lambda or execute-api. null reads it from the host of url.
          service: null
          # aws_sigv4: null reads it from the host of url.
          region: null
          # aws_sigv4: set both this and secret_access_key, or neither. null uses the node's credentials, as for S3.
          access_key_id: null
          secret_access_key: null
          # aws_sigv4: the session token of temporary keys.
          session_token: null
      - type: http
        name: run
        url: https://run.example/hooks
        auth:
          type: google_id_token
          # google_id_token: a JSON key. null is the file in GOOGLE_APPLICATION_CREDENTIALS, or else the metadata server.
          service_account_key: null
      # Without an archive or unmatched: discard, one durable sink must have no filter.
      - {type: http, name: all, url: "https://all.example/hooks", secret: "${WORKER_WHSEC}"}
  stripe:
    verify:
      type: stripe
      secret: "${STRIPE_SECRET}"
      # Maximum difference between the signed timestamp and the node's clock, in either direction, in seconds, 1 to 604800.
      # Default 300, but 900 for discord, 28800 for linear, 32400 for mailgun, 86400 for aws_sns and sendgrid, and 345600 for
      # paypal. A small tolerance rejects hooks after network delay or clock drift; a captured hook can be replayed for this long.
      tolerance_seconds: 300
    # Forward only these of the provider's headers to sinks. Default: "*", which is all except credentials and hop-by-hop headers;
    # those are never forwarded. content-encoding is always forwarded. A listed header also reaches the sinks that lack it by default
    # (docs/reference/delivering.md#other-sinks).
    forward_headers: [stripe-version]
    # Makes sinks with as_provider, and `ankusa listen --as-provider`, spell header names as they arrived
    # (docs/reference/delivering.md#the-spelling-of-header-names). If false, the names are in lower case. Default: false.
    keep_header_case: true
    # Each list given here replaces the list of that name in http.store_headers for this source.
    store_headers:
      drop: [authorization, cookie, x-internal-auth]
      hash: [x-customer-email]
      drop_query: [key]
    sinks: [{type: log}]
  # A sink that refers to a destination (docs/reference/delivering.md#destinations).
  referring:
    sinks:
        # The name of an entry of destinations. A sink with this key can set only name, enabled, filter, transform, ordered,
        # delay_ms, as_provider and accepted_responses. The sink's name defaults to the destination's.
      - destination: app
  # Broker sinks (docs/integrate/brokers.md). Each also accepts name, enabled, ordered, filter, delay_ms, tls, concurrency,
  # rate_limit and retry.
  brokers:
    sinks:
      - type: kafka
        # kafka: the bootstrap brokers, each host:port. Required.
        brokers: ["kafka.example:9092"]
        # kafka, google_pubsub: the topic, which must exist. Required.
        topic: hooks
        # kafka: a fixed record key. null is <tenant>/<source>, or the lane's key if the sink is ordered.
        key: null
        # kafka: murmur2 places keys as the Java client does, and phash2 as the Elixir implementation does.
        partitioner: murmur2
        # kafka: the limit of a record's key and value together, 1 to 1073741824.
        max_record_bytes: 1000000
        # kafka: the same as tls: true.
        ssl: false
        # kafka: SASL authentication. Default: none.
        sasl:
          # plain, scram_sha_256, scram_sha_512. Required.
          mechanism: scram_sha_512
          # Required.
          username: ankusa
          # Required.
          password: "${KAFKA_PASSWORD}"
        # Every broker: a larger body goes to the object store, and the message carries its claim. 0 to 1073741824.
        inline_max_bytes: 65536
        # Every broker: the connection is closed after this time without a message, in milliseconds. 0 keeps it open.
        idle_timeout_ms: 600000
        # kafka, nats, rabbitmq, redis: the timeout of a confirmation, in milliseconds, 1 to 600000. The others use timeout_ms.
        publish_timeout_ms: 5000
      - type: nats
        # nats: every server, each host:port, nats://host:port or tls://host:port. Required.
        servers: ["nats.example:4222"]
        # nats: a subject that a JetStream stream captures. Required.
        subject: hooks.github
        # Every broker but kafka: the limit of a message, 1 to 1073741824. Default: 1048576 for nats and sqs, 134217728 for
        # rabbitmq, 536870912 for redis, 10000000 for google_pubsub.
        max_message_bytes: 1048576
        # nats: username with password, or token, or nkey_seed with an optional jwt. Default: none.
        # google_pubsub: metadata, service_account, token or none. Default: that of the credential given, else metadata.
        auth: {username: null, password: null, token: "${NATS_TOKEN}", nkey_seed: null, jwt: null}
      - type: rabbitmq
        url: "amqps://ankusa:${RABBITMQ_PASSWORD}@rabbitmq.example/production"
        # rabbitmq: the exchange. It is declared as durable if it is missing. "" is the default exchange. Required.
        exchange: hooks
        # rabbitmq: topic, direct, fanout, headers.
        exchange_type: topic
        # rabbitmq: a fixed routing key. null is ankusa.<source>.
        routing_key: null
        # rabbitmq: unconfirmed messages on one connection, 1 to 65535.
        max_inflight: 256
      - type: redis
        url: rediss://redis.example
        # redis: the channel. Redis keeps no message, so an attempt without a subscriber fails. Required.
        channel: hooks
      - type: sqs
        # sqs: the queue, which must exist. A URL that ends in .fifo is a FIFO queue. Required.
        queue_url: https://sqs.us-east-1.amazonaws.com/123456789012/hooks.fifo
        # sqs: null is the region in queue_url.
        region: null
        # sqs, google_pubsub: the URL of the API. null is the origin of queue_url, or https://pubsub.googleapis.com.
        endpoint: null
        # sqs: a fixed message group. On a FIFO queue, null is <tenant>/<source>, or the lane's key if the sink is ordered.
        message_group_id: null
        # sqs: static credentials. null uses the node's own, as the S3 store does.
        access_key_id: null
        secret_access_key: null
        session_token: null
        # sqs, google_pubsub: whether several messages may share one request.
        batch: true
        # The longest wait for a batch to fill while another request is in flight, in milliseconds, 0 to 60000.
        batch_linger_ms: 20
        # Messages per request. The default is the maximum: 10 for sqs, 1000 for google_pubsub.
        batch_max_entries: 10
        # Bytes per request. sqs: up to 1048576. google_pubsub: up to 7500000, which is its default.
        batch_max_bytes: 262144
        # Messages that may wait for a request, 1 to 1000000. Further deliveries are deferred.
        batch_queue_max: 4096
        # The total size of those messages, > 0.
        batch_queue_max_bytes: 134217728
        # Messages of one tenant that may wait, 1 to 1000000.
        batch_queue_tenant_max: 1024
        # Concurrent requests, 1 to 100000. null is dispatch.sink_concurrency, or 32 if that is not set.
        batch_max_inflight: null
      - type: google_pubsub
        # google_pubsub: the project of the topic. Required. A sink with `ordering_key: TEXT` sends that fixed key.
        project: example
        topic: hooks
        # google_pubsub: the bearer token of auth: token.
        token: null
        # google_pubsub: the JSON key of auth: service_account. null is the file in GOOGLE_APPLICATION_CREDENTIALS.
        service_account_key: null
  # A pull sink (docs/integrate/pull.md), here the queue pulled/builds. It requires a name and the section pull, and also accepts
  # enabled, ordered, filter, delay_ms and retry.
  pulled:
    sinks:
      - type: pull
        name: builds
        # pull: the time for which a received message is hidden, unless the consumer requests another, in milliseconds, 1 to
        # 43200000. If the message is not deleted by then, the attempt has failed.
        visibility_timeout_ms: 30000
        # pull: deletes a message undelivered once it has waited this many milliseconds, 1 to 31536000000. Meant
        # for development queues. null keeps it until a consumer deletes it.
        expire_after_ms: null
  # A provider that signs with a private key and publishes the public key.
  discord:
    verify:
      type: discord
      # discord, sendgrid, ed25519, ecdsa_p256, rsa: the key as PEM, base64 or hex, or a list of 1 to 8. Required for these
      # types. jwt accepts it instead of secret or jwks_url.
      public_key: 03a107bff3ce10be1d70dd18e74bc09967e4d6309ba50d5f1ddc8664125531b8
    # The challenge with which the provider validates the URL before it sends hooks. It stores nothing. Default: none.
    handshake:
      # asana, cloudevents, discord, dropbox, event_grid, linkedin, mailchimp, meta, microsoft_graph, monday, okta, slack,
      # standard_webhooks, strava, trello, twitch, twitter_crc, woocommerce, zoom. docs/reference/receiving.md#handshakes lists the
      # verify.type that some of them require. Required, unless provider sets it.
      type: discord
    sinks: [{type: log}]
  # A provider whose signature also covers the URL.
  twilio:
    verify:
      type: twilio
      secret: "${TWILIO_AUTH_TOKEN}"
      # The URL that is configured at the provider, without its query. Required for hubspot, square and twilio, and if
      # `signed` contains {url}. The node cannot derive it from the request, because a proxy may serve the public URL.
      url: https://hooks.example/webhooks/twilio
    # The response to a stored hook, whether new, duplicate or quarantined. Default: the response that the provider counts
    # as success (docs/reference/receiving.md#success-responses), otherwise 201 with the id in JSON.
    response:
      # 200 to 299. Default 200.
      status: 200
      # At most 4096 bytes. Default empty.
      body: "<Response/>"
      # Default text/plain; charset=utf-8.
      content_type: text/xml
    # Gives the provider the worker's response to a stored hook instead, if that is a 2xx and comes in time
    # (docs/reference/receiving.md#replies). Default: none.
    reply:
      # The name of the HTTP sink that replies. Default: the source's only HTTP sink.
      sink: voice
      # The longest wait, from the arrival of the request, 1 to 60000. Keep it below the timeouts of the provider and of
      # your proxy. Default 2500.
      within_ms: 14000
      # A filter for the hooks that must run now or not at all, such as commands and calls, or false
      # (docs/reference/receiving.md#interactive-hooks). Default: none, so that every hook is delivered however late.
      interactive: {subpath: /voice}
    # Accepts hooks at the paths below the source's URL (docs/reference/receiving.md#subpaths). A sink with as_provider appends
    # the rest of the path to its URL. If false, such a hook gets 404. Default: false.
    subpaths: true
    sinks: [{type: http, name: voice, url: "https://voice.example/twilio", as_provider: true}]
  whatsapp:
    verify:
      type: meta
      secret: "${META_APP_SECRET}"
    handshake:
      type: meta
      # meta, strava: the verify token that is configured at the provider, or a list of 1 to 8. Required for these types.
      verify_token: "${META_VERIFY_TOKEN}"
    sinks: [{type: log}]
  # A provider without a preset, configured as a generic scheme.
  other:
    verify:
      type: hmac
      secret: "${OTHER_SECRET}"
      # The header with the signature. Required.
      signature_header: x-signature
      # The template of the signed content. {body}, {ts}, {method}, {path}, {query} and {header:NAME} expand to those parts
      # of the request. {url} is `url` plus the query, and {url:unescaped} is the same with the escapes of :/?@!$'()*,;
      # decoded. {form} is a form's sorted fields, with names and values concatenated; for any other body it is empty,
      # provided that the body's SHA-256 matches the query's bodySHA256. Default {body}.
      signed: "v0:{ts}:{body}"
      # The header's format: whole, csv_pairs (k=v,k=v) or space_versions (v1,... v1,...). Default whole.
      parse: whole
      # whole: the prefix before the signature. Default none.
      sig_prefix: "v0="
      # sha256, sha512, sha1. Default sha256. For type ed25519, sha256 means that the digest of the content is signed.
      hash: sha256
      # hex, base64 (or base64url: both accept either alphabet, with or without padding). Default hex.
      encoding: hex
      # For type hmac, the secret's encoding: raw (its own bytes), whsec_base64 (base64 after whsec_), base64 or hex.
      # Default raw.
      secret_decode: raw
      # The header with the signing timestamp. Default none: no timestamp is checked.
      timestamp_header: x-timestamp
      # seconds, milliseconds (both Unix), rfc3339. Default seconds.
      timestamp_format: seconds
      # received: verify the body as received. inflated: verify it after decompressing gzip or deflate, up to
      # http.max_body_bytes. The received body is stored in both cases. Default: the provider's convention, or received for
      # a generic scheme.
      signed_body: received
    sinks: [{type: log}]
  pairs:
    verify:
      type: hmac
      secret: "${PAIRS_SECRET}"
      signature_header: x-signature
      parse: csv_pairs
      # csv_pairs: the key of the pairs that contain signatures. Required for this format.
      sig_key: v1
      # csv_pairs: the separator between pairs, a comma or a semicolon. Default a comma.
      separator: ";"
      # csv_pairs: the key of the pair with the signing timestamp, instead of timestamp_header.
      timestamp_pair: ts
      signed: "{ts}:{body}"
    sinks: [{type: log}]
  versions:
    verify:
      type: hmac
      secret: "${VERSIONS_SECRET}"
      signature_header: x-signature
      parse: space_versions
      # space_versions: the prefix of each signature, including its delimiter. Default: any version.
      version: "v1,"
      # The key or path of the signing timestamp in a JSON body, instead of timestamp_header.
      timestamp_json: sentAt
    sinks: [{type: log}]
  keyed:
    verify:
      type: rsa
      public_key: |
        -----BEGIN PUBLIC KEY-----
        MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEA7bQsy1HxPf7FdhoMc4fN
        Ly3ZWknWY4ukaFc+3ISYrsox1KByA/HcOZBny7kYXNIB7BFbQI+vYjRAn/ShDyzE
        +uHMxI5F9Xoh6L8r+ThnjM51G3QLnx1E+fv4xm/RBJek7biCzZ07r3CU8HR/yX/k
        +/0u2xSM+isw5LL+YxM63sMsS4htT4iUkqUaFSRVz9pYkRHGLvHHvNfgIrMWZs6e
        oZTri67pMwJAke+1/Hn4wJDjd+OSwU3/d7nSsB+mlakxMLACY0u2IqrtWNnzW28o
        nxncKX7z0wwvGeLRZ3Xioxuu4M1Nmf1R1KLDCldyirepjdmH/OuRpFtHUC3LSikt
        PwIDAQAB
        -----END PUBLIC KEY-----
      signature_header: x-signature
      # rsa, which uses SHA-256: pkcs1v15 or pss. Default pkcs1v15.
      padding: pkcs1v15
    sinks: [{type: log}]
  # A token authenticates the sender but does not protect the body.
  token:
    verify:
      type: bearer
      secret: "${PARTNER_TOKEN}"
      # bearer, jwt: the header whose value is the token. Default: Authorization, with the Bearer scheme.
      token_header: x-gitlab-token
    sinks: [{type: log}]
  # A token in the URL, for a sender that can set no header.
  linked:
    verify:
      type: bearer
      secret: "${PARTNER_TOKEN}"
      # bearer: the query parameter whose value is the token, instead of a header. The parameter is not stored or logged.
      token_query: token
    sinks: [{type: log}]
  # A JSON Web Token, whose keys the node fetches under the egress rules.
  issued:
    verify:
      type: jwt
      # jwt: the URL of the issuer's JSON Web Key Set. Exactly one of jwks_url, secret and public_key is required.
      jwks_url: https://www.googleapis.com/oauth2/v3/certs
      # jwt: the value of the claim iss, or a list of 1 to 64, any of which may match. Required with jwks_url, unless
      # body_hash_claim is set.
      issuer: https://accounts.google.com
      # jwt: the same for the claim aud.
      audience: https://hooks.example/webhooks/issued
      # jwt: up to 64 more claims that a token must have, each with a value or a list. Required with a public key, unless
      # body_hash_claim is set; {} accepts every token of the issuer. Google, GitHub and GitLab need a claim that names the sender.
      claims: {email: push@shop.iam.gserviceaccount.com}
    sinks: [{type: log}]
  # A JSON Web Token that is signed with a secret, and covers the body.
  netlify:
    verify:
      type: jwt
      secret: "${OTHER_SECRET}"
      token_header: x-webhook-signature
      # jwt: the claim that must contain the SHA-256 of the body, in hex or base64. Default: none.
      body_hash_claim: sha256
    sinks: [{type: log}]
  topic:
    verify:
      type: aws_sns
      # aws_sns: the ARN of the accepted topic, or a list of 1 to 64. Required. dedupe defaults to {json: MessageId}.
      topic_arns: "arn:aws:sns:us-east-1:123456789012:orders"
      # aws_sns, paypal: the origin from which certificates are fetched and at which subscriptions are confirmed. Default:
      # the provider's host that the hook names.
      endpoint: https://sns.us-east-1.amazonaws.com
    sinks: [{type: log}]
  paypal:
    verify:
      type: paypal
      # paypal: the id of the webhook in PayPal's dashboard. Required.
      webhook_id: 9XL90610J3647323C
      tolerance_seconds: 345600
    sinks: [{type: log}]
  # HTTP Basic authentication. A request without credentials gets 401 with a challenge.
  password:
    verify:
      type: basic
      # user:password, or a list of 1 to 8.
      secret: "sender:${SENDER_PASSWORD}"
    sinks: [{type: log}]
  # The listener verifies the client's certificate, and peers lists the clients that may use this source.
  certificate:
    verify:
      type: mtls
      # One identity or a list of 1 to 64, any of which may match. Each names one attribute of the certificate: subject:,
      # cn:, dns:, email:, uri:, cert_sha256: (of the certificate) or spki_sha256: (of its public key). Required for this
      # type.
      peers: dns:sender.partner.example
    sinks: [{type: log}]

# Sources that are managed at runtime, in addition to those above.
source_store:
  # static: none. persistent: the admin API and `ankusa ctl sources` can create and change sources while the node runs, and
  # keep them in its store. redis: the same, but in Redis, so that several nodes share them. Default static, or redis if url
  # is set.
  type: static
  # Maximum API sources, 1 to 100000. Default 10000. Creating another returns 409. Each costs memory and about forty
  # metric series.
  max_sources: 10000
  # The other keys are only for type redis. redis://[[USER]:PASSWORD@]HOST[:PORT][/DB], or rediss:// for TLS. Overridden by
  # ANKUSA_SOURCE_STORE_URL. Required for that type.
  url: null
  # PEM files for a rediss:// URL, read at the start.
  tls:
    # The authorities to trust. Default null: the system's.
    ca_file: null
    # A client certificate and its key. Default null.
    cert_file: null
    key_file: null
  # The prefix of the keys and channels. Nodes with the same one share their sources. Default null:
  # ankusa:sources:<node.instance>.
  namespace: null
  # Time between two checks for changes whose notification was lost, > 0. Default 30000.
  tick_ms: 30000
  # The limit of one request to Redis, and of the wait for other nodes to report a source's deliveries, > 0. Default 5000.
  timeout_ms: 5000
  # The limit of reading every source, > 0. Default 300000.
  load_timeout_ms: 300000

# Encrypts the secrets of runtime sources in the store and its backups, with AES-256-GCM. Hooks and the sources in this file
# are not encrypted. After setting or changing a key, restart the node and run `ankusa ctl secrets rewrap`.
secrets:
  # The key that encrypts, as [ID:]BASE64 of 32 bytes: `openssl rand -base64 32`. The id is 1 to 32 of A-Z a-z 0-9 . _ -,
  # by default the start of the key's SHA-256. Overridden by ANKUSA_KEK. Default null: secrets are stored in plaintext.
  kek: null
  # Keys that only decrypt, during a rotation: a list, or a string with commas. Overridden by ANKUSA_KEK_PREVIOUS. Default
  # null.
  kek_previous: null
  # Instead of kek: a command that prints the keys, one per line, the current one first. A string is run by /bin/sh, and a
  # list is a program and its arguments. It runs once per start, and its output is never shown. Default null.
  kek_provider: null
  # The time after which the command is killed and the start fails, in milliseconds, > 0. Default 30000.
  kek_provider_timeout_ms: 30000
  # If true, the node starts although no key decrypts a stored source. That source returns 503 until it is replaced or
  # deleted. For use after losing a key. Default false.
  allow_undecryptable: false

# The route guard: an allowlist of requests on the ingest port. Routes are managed through a separate listener or `ankusa
# ctl routes`. They are kept in this node's store, so routes.store and routes.cache do not apply, and a file that sets
# either is rejected.
routes:
  # If true, a request that matches no route is denied before any other check. Only /health, /ready and /openapi.json are
  # always open. Requires the role edge. Default false.
  enabled: false
  # Maximum routes, 1 to 100000. Default 10000. Creating another returns 409.
  max_routes: 10000
  # One in this many denials is logged, 0 to 1000000; 0 logs none. Default 100.
  log_sample: 100
  # The status for a client that the IP rules deny, 403 or 404. All other denials return 404. Default 403.
  ip_denied_status: 403
  # Networks of proxies whose X-Forwarded-For the route guard trusts, as http.trusted_proxies does for rate limits. If such
  # a proxy sends a malformed header, the request is denied. Default none.
  trusted_proxies: []
  # The global IP rules, until they are replaced through the API. A global deny rule overrides a route's rules. Otherwise,
  # a route that has its own rules uses those instead.
  ip_rules:
    # allow or deny, for clients that match no rule. Default allow.
    default: allow
    # At most 1000 rules, as in [{action: deny, cidr: 203.0.113.0/24}]. The first that matches the client applies.
    rules: []
  # Routes that are created at startup unless their id exists: a deleted route is recreated, but to change a route,
  # run `ankusa ctl routes put`. As in [{id: github, path: "/webhooks/github"}]; methods (default [POST]), enabled, ip_rules and metadata are
  # optional. In a path, :name matches one segment and a final * matches one or more. Default none.
  seed: []
  # The listener of the routes API. It uses admin.tls and admin.tokens, with the scopes routes:read and routes:write.
  admin:
    # 0 to 65535, different from http.port and admin.port. Default 4003.
    port: 4003
    # Default 127.0.0.1. A non-loopback address requires admin.tokens.
    ip: 127.0.0.1

# CloudEvents about changes of sources and routes, erased tenants and restores (docs/reference/receiving.md#lifecycle-events). Without this section
# there are none.
lifecycle:
  # At least one sink, with the keys of a source's sinks except filter. Each receives every event, in commit order and
  # at least once.
  sinks: [{type: log}]

# The object store, and when the archive writes segments to it (docs/operate/storage.md). No ack waits for the archive,
# and a node starts while the archive is unreachable. Without this section, the archive is in the data directory, and deletes
# its oldest segments before disk space stops ingest. With it, only archive.retention_days and a prune delete segments.
# `ankusa blob-check` tests it without a node.
storage:
  # local, s3 (also MinIO, R2 and other S3-compatible object stores), gcs, azure or oci. The block of that name is used, and the
  # others are ignored. Default local.
  type: local
  # The key prefix of segments and backups, but never of claims: "" or components of A-Z a-z 0-9 . _ - that each end with a
  # slash, such as node-a/. Nodes that share a bucket need their own prefix or their own intake.node_id. A new prefix
  # applies to new segments only. Default "".
  key_prefix: ""
  # A segment is written when its hooks reach this size, 1 to 536870912. The Compactor holds up to two in memory.
  # Default 16777216 (16 MiB).
  roll_bytes: 16777216
  # A partial segment is written after its first hook has waited this long, >= 0; 0 writes it at every tick. Default 30000.
  roll_ms: 30000
  # Time between the Compactor's ticks, >= 0; with 0 only `ankusa ctl archive flush` writes segments. Default 1000.
  interval_ms: 1000
  # The most segments written per tick, 1 to 10000. Default 16.
  max_segments_per_tick: 16
  # Age at which a segment's catalogue row is deleted, 1 to 36500. The objects stay, and a lookup by id still finds their
  # hooks, more slowly. Default 365.
  catalogue_retention_days: 365
  # Whether the object store is probed at boot: an object is created twice, read, listed and deleted. If the second create
  # succeeds, two nodes could own one key, so the node does not start. If the object store does not respond, the node logs that,
  # starts, and retries the probe. null means true for an s3 endpoint that is not AWS, otherwise false.
  probe: null
  local:
    # The directory, an absolute path; null for <data_dir>/<instance>/segments. On the same disk as the local store, it
    # does not protect against the loss of that disk.
    root: null
  s3:
    # The bucket, which must exist. Default none.
    bucket: ""
    # The region in signatures; `auto` for R2. Without this key: AWS_REGION, AWS_DEFAULT_REGION, the AWS profile's region,
    # then us-east-1.
    region: us-east-1
    # https://host, with an optional port and path. null: AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL unless access_key_id is
    # set, then AWS in that region.
    endpoint: null
    # true puts the bucket in the URL's path; false puts it in the host name, which some object stores require.
    path_style: true
    # Credentials when neither profile nor access_key_id is set. auto: the first of AWS_ACCESS_KEY_ID, a web identity,
    # AWS_PROFILE, an ECS or EKS container role, the EC2 instance role and the default AWS profile. instance: always the
    # instance role. See docs/reference/credentials.md#s3.
    auth: auto
    # A profile with access keys in the AWS credentials or config file. Overrides the environment.
    profile: null
    # Static credentials; set both this and secret_access_key, or neither.
    access_key_id: null
    # The secret key: write ${VAR} or ${file:/path} here.
    secret_access_key: null
    # The session token of temporary credentials.
    session_token: null
    # Server-side encryption of every object: {type: aes256}, or {type: kms, key_id: KEY} for your own key; null for the
    # bucket's default.
    sse: null
    # Deadline of one operation, including its retries and parts, in milliseconds, > 0. Each page of a listing, and each
    # part of a backup, a restore or `ankusa ctl blob put|get`, gets its own.
    op_deadline_ms: 120000
    # Timeout of one attempt that transfers 1 MiB or less, in milliseconds, > 0.
    timeout_ms: 10000
    # Timeout of one attempt that transfers more, in milliseconds, > 0. If it is too short for a slow link, no part
    # completes.
    upload_timeout_ms: 60000
    # Attempts after the first, 0 to 100, after waits of up to 200 ms, 1 s and 5 s. Unless it is 0, throttling is retried
    # until the deadline.
    retries: 2
    # Consecutive requests that fail, after their retries, before the circuit breaker opens, 0 to 1000000; 0 turns it off.
    # While it is open, operations fail immediately. This key and the next two must be the same for every object store of one
    # bucket at one endpoint, because they share the breaker.
    breaker_failures: 5
    # The circuit breaker also opens if the second slowest of the last 100 small requests took longer, in milliseconds,
    # > 0.
    breaker_slow_ms: 5000
    # Time that the circuit breaker stays open before it allows one probe request, in milliseconds, > 0.
    breaker_open_ms: 30000
    # A larger object uses a multipart upload. In bytes, 5242880 to 268435456 and at least multipart_part_bytes.
    multipart_threshold_bytes: 8388608
    # Part size, in bytes, 5242880 to 268435456 and a multiple of 262144. A few parts are in memory at a time.
    multipart_part_bytes: 8388608
    # Connections per pool, 1 to 10000. The endpoint gets up to pool_size times pool_count connections. This key and the
    # next five must be the same for every object store at one endpoint, because they share its connections.
    # Searches and replays of the archive have a separate pool of twice that size.
    pool_size: 32
    # The multiplier of pool_size, 1 to 100.
    pool_count: 1
    # Time that an attempt waits for a connection, in milliseconds, 1 to 86400000.
    pool_timeout: 5000
    # A PEM file (up to 4 MiB) of CA certificates that verify the server; null for the system's. STS and other token services are
    # verified with these or the system's.
    cacertfile: null
    # An HTTP proxy for the object store and its token service: http[s]://[user:password@]host:port. Metadata servers are never
    # proxied. null or "" connects directly; HTTPS_PROXY applies only if you write "${HTTPS_PROXY}" here.
    proxy: null
    # Comma-separated domains, addresses and networks that bypass the proxy, in the syntax of NO_PROXY.
    no_proxy: null
  # The gcs, azure and oci blocks also accept sse and the keys from op_deadline_ms on, with the same defaults.
  gcs:
    # The bucket, which must exist. Default none.
    bucket: ""
    # Scheme, host and port.
    endpoint: https://storage.googleapis.com
    # metadata: the service account of the machine or pod; service_account: service_account_key, or else the file in
    # GOOGLE_APPLICATION_CREDENTIALS; token: the one below; none: for emulators. Without this key: service_account if there
    # is such a key, otherwise metadata. For sse, kms names a key of Cloud KMS and aes256 changes nothing.
    auth: metadata
    # An OAuth 2.0 access token, which the node does not refresh. Required with auth: token, and not allowed otherwise.
    token: null
    # The JSON key of a service account: write ${file:/path} here.
    service_account_key: null
  azure:
    # The storage account. Required unless endpoint is set. Default none.
    account_name: ""
    # The container. It must exist. Default none.
    container: ""
    # The account's URL; null for https://<account_name>.blob.core.windows.net.
    endpoint: null
    # sas: the shared access signature below; managed_identity: of the machine or app; workload_identity: of an AKS pod;
    # none: for emulators. Without this key and sas_token, AZURE_FEDERATED_TOKEN_FILE selects workload_identity. For sse,
    # kms names an encryption scope and aes256 changes nothing.
    auth: sas
    # For auth: sas, a shared access signature that permits read, add, create, write, delete and list.
    sas_token: null
    # For auth: managed_identity, the client id of a user-assigned identity; null if there is only one identity. With
    # auth: workload_identity it overrides AZURE_CLIENT_ID.
    client_id: null
  oci:
    # The region, such as us-ashburn-1. May be null only if endpoint is set.
    region: null
    # The Object Storage namespace of the tenancy. Default none.
    namespace: ""
    # The bucket, which must exist. Default none.
    bucket: ""
    # Scheme, host and port; null for https://objectstorage.<region>.oraclecloud.com, or the domain of the region's realm.
    endpoint: null
    # api_key: a user's key, set by the next four keys; instance_principal: the instance's identity; session_token: key_id
    # and private_key, which the node does not refresh. Without this key, key_id selects session_token unless the block
    # has a complete API key. For sse, kms names the OCID of a key and aes256 changes nothing.
    auth: api_key
    # The OCID of the user's tenancy.
    tenancy_ocid: null
    # The OCID of the user.
    user_ocid: null
    # The key's fingerprint, as the console shows it.
    key_fingerprint: null
    # The RSA key in PEM, not encrypted: write ${file:/path} here.
    private_key: null
    # ST$ followed by the session token.
    key_id: null
    # The instance metadata service, for an instance principal; null for the standard address.
    metadata_endpoint: null
    # The service at which an instance principal exchanges its certificate for a token; null for the region's.
    federation_endpoint: null

# `archive: false` turns the archive off, unless node.roles is set.
archive:
  # Age at which segments are deleted from the object store, 1 to 36500 and at most storage.catalogue_retention_days. A
  # segment stays while one of its hooks has a pending or dead delivery. Default null: keep them.
  retention_days: null
  # Whether a hook lookup also searches the archives under the siblings of storage.key_prefix, such as node-b/ for node-a/.
  # Turn it off if they belong to another deployment. Default true.
  search_siblings: true

# The intake log of wal.type dual. Other modes use only node_id. See docs/reference/durability.md#the-intake-log.
intake:
  # This node's name in archive keys and in the intake log: 1 to 64 of a-z 0-9 . _ -. Set it where the host name changes,
  # as in containers, and give a replacement node the same one. Required with wal.type dual. Also ANKUSA_INTAKE_NODE_ID.
  # Default null: the host name.
  node_id: null
  # The kind of log. bucket: objects in the primary backup store. kafka: the topic below. Default kafka.
  type: kafka
  # The response to hooks while the log fails. reject: 503, so every acknowledged hook survives the loss of the host. accept:
  # a hook waits for the log for two seconds at most, and is then acknowledged once it is on the local disk. The node copies
  # such hooks when the log works again. Default reject.
  when_down: reject
  # Whether the nodes that share the primary backup store watch each other, and deliver the hooks of a node that is lost.
  # Peers have the same backup.signing_key and fleet, and a storage.key_prefix that differs only in its last part. Needs
  # wal.type dual and the role dispatch. See docs/operate/several-nodes.md. Default false.
  peers: false
  bucket:
    # The least average time between two writes to the bucket, unless batches are full. 0 to 5000, and at most half of
    # publish_timeout_ms. It bounds the cost of requests, and adds to the latency of a node that is always busy. A burst
    # does not wait while unused intervals are left: a node starts with a minute of them, and saves up to ten. Default 100.
    interval_ms: 100
    # Objects are deleted once they are this old and no backup needs them, 1 to 2592000000. A copy of the store that was
    # stopped for longer reports a gap. Default 86400000 (one day).
    keep_ms: 86400000
  # The name of a group of nodes. It sets the default of topic, and only nodes of one group are peers. Default default.
  fleet: default
  # The topic, which must exist: `ankusa intake check` prints the command that creates it. Default null:
  # ankusa.intake.<fleet>.
  topic: null
  kafka:
    # The bootstrap brokers, as in [kafka-1:9092, kafka-2:9092]. Required with type kafka.
    brokers: []
    # Use TLS with the system's certificate authorities. `tls: true` or a file under tls also turns TLS on. Default false.
    ssl: false
    tls:
      # A PEM file of the authorities to trust instead of the system's. Default null.
      ca_file: null
      # A PEM file of the client certificate. Requires key_file. Default null.
      cert_file: null
      # A PEM file of its unencrypted key. Default null.
      key_file: null
    # Set all three keys or none.
    sasl:
      # plain, scram_sha_256 or scram_sha_512. Default null.
      mechanism: null
      # Default null.
      username: null
      # Default null.
      password: null
  # The time limit of one publish, 100 to 14999. After it, the publish is repeated in the background. With when_down reject,
  # the connections of its hooks are closed without a response. Default 2000, or 8000 with type bucket.
  # The first publish to a bucket after a start gets twice the time, up to 8000.
  publish_timeout_ms: 2000
  # The age at which a hook with an unfinished half is reported as stuck, 1000 to 600000. Retries continue. Default 20000.
  reconcile_deadline_ms: 20000
  # Consecutive failed groups that open the gate, 1 to 100. New hooks then get 503 intake_unavailable. Default 3.
  breaker_failures: 3
  # The Retry-After of that response, 1 to 300. Default 2.
  retry_after_s: 2
  # The time between probes while the gate is open, and between checks of the log at boot, 100 to 60000. Default 1000.
  probe_ms: 1000
  # The time between writes of the log offset while no commit writes it, 100 to 60000. Hooks above the stored offset can be
  # delivered again after a crash. Default 1000.
  offset_flush_ms: 1000
  # Hooks that are not yet in both the store and the log are kept in memory. Further hooks get 503 intake_unavailable.
  pending:
    # 1 to 10000000. Default 50000.
    max_records: 50000
    # 1 to 1099511627776. Default 268435456 (256 MiB).
    max_bytes: 268435456
  # The size limit of a record, 1 to 536870912: at least http.max_body_bytes + 65536, and at most the topic's
  # max.message.bytes, or 67108864 in a bucket. It also caps the body limit of every source. Default 10000000, and
  # 67108864 in a bucket.
  max_record_bytes: 10000000
  # Replay the log over a restored store at boot. With false, that boot fails until `ankusa recover` has run. Default true.
  recover_on_boot: true
  # Check the topic's replication, retention and message size at boot. Turn it off only for tests. Default true.
  verify_topic: true

# Checkpoints of the store in an object store. See docs/operate/lost-host.md#backups.
backup:
  # Take backups, and restore the latest at boot if the store does not exist. Default: true if the file has this section or an
  # intake log.
  enabled: false
  # Time between the starts of two backups, in milliseconds, > 0. A lost host loses the hooks of up to one
  # interval plus one upload. Default 60000.
  interval_ms: 60000
  # Scheduled or requested backups kept in each object store, 1 to 1000. Up to as many are kept of those between them, which
  # follow a start or an administrative change. Default 3.
  keep: 3
  # Also keep a backup per hour for a day, and per day for this many days, 1 to 1000. They use more of the bucket, and keep
  # erased hooks for as long. Default null.
  keep_days: null
  # The limit of each object store call and of each part of an upload, in milliseconds, > 0. Default 120000.
  timeout_ms: 120000
  # The limit of the backup at a clean stop, in milliseconds, > 0. Default 20000.
  final_timeout_ms: 20000
  # Time between two reads of the complete latest backup, in milliseconds, 1 to 2592000000. It counts from the last
  # success, also across restarts. Default null: never.
  verify_interval_ms: null
  # /ready reports an older backup as stale. In milliseconds, 1 to 2592000000, and at least interval_ms. Default null;
  # with intake.type bucket, an hour or two intervals, whichever is longer.
  max_age_ms: null
  # A stale backup makes the node unready. Requires max_age_ms. Default false.
  require_fresh: false
  # Signs manifests, and a log in the bucket, with HMAC-SHA256:
  # a string of at least 32 bytes, or a list whose first key signs and any key verifies.
  # With a key, an unsigned backup is not restored. Default null.
  signing_key: null
  # The object store for backups, shaped like storage without key_prefix: {type: s3, s3: {bucket: backups}}. The type is
  # required, and a local root must exist. Default null: the object store of storage.
  store: null
  # A second object store that also receives every backup, and is restored from if the first fails. Default null.
  secondary: null

# Large bodies for broker sinks, and the gateway that serves them to consumers. See docs/integrate/brokers.md#large-bodies.
claim_check:
  # The object store for packs, shaped like storage without key_prefix: {type: s3, s3: {bucket: claims}}. The type is required.
  # Default null: the object store of storage.
  store: null
  # Several object stores instead of store, in failover order for writes, as in [{type: gcs, gcs: {bucket: claims}}]. Reads
  # search all of them, so keep an object store listed while it holds packs.
  stores: []
  # The first object store to try for a pack. ordered: the first of the list. hash: spread packs evenly.
  placement: ordered
  # An object store that failed is tried last for this time, in milliseconds, >= 0.
  store_cooldown_ms: 30000
  # The keys of new packs: flat, or sharded, which spreads a tenant over 32 prefixes. Reads accept both.
  key_layout: flat
  # The target size of a pack, in bytes, 1 to 1073741824. A larger body gets a pack of its own.
  pack_max_bytes: 16777216
  # Keys that sign references, as a list or separated by commas, each of at least 16 bytes. The first signs and any
  # verifies. Default null: references are unsigned and do not expire.
  ref_signing_keys: null
  # The lifetime of a signed reference, in milliseconds, 1 to 315360000000. Default null: retention_days, else 30 days.
  ref_ttl_ms: null
  # Serve unsigned references although ref_signing_keys is set. For the time in which older messages are consumed.
  accept_unsigned_refs: false
  # Age at which packs that are not in use are deleted from local directories, 1 to 36500. Default null: keep them.
  retention_days: null
  # The expiry of your bucket's lifecycle rule for claims/, 1 to 36500. The node rejects a configuration in which a hook
  # could outlive its pack. Default null: not checked.
  bucket_expiry_days: null
  # A pack stays in use for this time after its last hook is deleted, in milliseconds, 0 to 315360000000. Set it above
  # the longest lag of a consumer.
  redeem_grace_ms: 86400000
  # Time between two sweeps of packs, in milliseconds, > 0.
  sweep_interval_ms: 3600000
  # Packs in use that are checked, and objects deleted, by one sweep, 1 to 1000000.
  sweep_max_objects: 10000
  # The gateway's port, 0 to 65535. This key and the following ones apply only with the role claim_check.
  port: 4001
  # The listen address: an IPv4 or IPv6 literal. An address that is not loopback requires auth.
  ip: 127.0.0.1
  # manifest: compare each claim with the SHA-256 in its pack before serving it. off: leave that to the consumer.
  integrity_check: manifest
  # Requests in progress, 0 to 1000000; 0 for no limit. Further requests get 503 overloaded.
  max_concurrent_reads: 1024
  # The limit of a request's reads, in milliseconds, > 0. A claim above 8 MiB gets this time for each 8 MiB.
  read_deadline_ms: 5000
  # The limit of one read from one object store, in milliseconds, > 0. Keep it below read_deadline_ms if there are several
  # object stores.
  read_timeout_ms: 3000
  # Further attempts at an object store that did not respond, after the other object stores, 0 to 10.
  read_retries: 1
  # Concurrent reads from one object store, 1 to 10000. The limit halves while the object store throttles or times out.
  read_max_inflight: 48
  # Reads that wait for one object store, 0 to 1000000. Further requests get 503 overloaded.
  read_queue_max: 256
  # Memory for the claims that are being read or sent, in bytes, 1048576 to 1099511627776. Further requests wait.
  read_max_memory_bytes: 268435456
  # The size of the cache, in bytes, 0 to 1099511627776; 0 turns it off. An entry expires after a minute.
  read_cache_bytes: 134217728
  # The largest claim or pack directory that is cached, in bytes, 0 to 268435456.
  read_cache_max_entry_bytes: 1048576
  # A reload applies this section.
  auth:
    # token: a bearer token. mtls: any client certificate that tls.client_ca_file verifies, for all tenants. none: no
    # credential. auto: token if there is one, otherwise none.
    mode: auto
    # Allow a gateway without authentication on an address that is not loopback.
    allow_insecure: false
    # One token for all tenants, of at least 16 bytes.
    token: null
    # Tokens with scopes: claims:read, and tenant:<id> or tenant:*. sha256 may replace token with its digest in hex.
    #   tokens: [{id: billing, token: "${BILLING_TOKEN}", scopes: [claims:read, tenant:acme]}]
    tokens: []
  tls:
    # The certificate chain in PEM, leaf first. Without it the port serves plain HTTP.
    cert_file: null
    # The private key in PEM.
    key_file: null
    # The CA certificates in PEM that verify client certificates. Without them no client certificate is requested.
    client_ca_file: null
    # required: reject clients without a certificate. optional: accept them as unauthenticated, which suits health checks.
    client_auth: required
    # Timeout from the connect to the end of the handshake, in milliseconds, > 0.
    handshake_timeout_ms: 10000
    # The interval at which the files are checked for changes, in milliseconds, > 0.
    reload_interval_ms: 10000

# Environment variables that override the file, with a warning if it has another value. An empty variable counts as unset.
#   ANKUSA_ROLES (comma separated)          node.roles
#   ANKUSA_DATA_DIR                         node.data_dir
#   ANKUSA_LOG_LEVEL                        log.level
#   ANKUSA_HTTP_PORT, else PORT             http.port
#   ANKUSA_ADMIN_PORT, ANKUSA_ADMIN_IP      admin.port, admin.ip
#   ANKUSA_ADMIN_TOKEN                      a token with all scopes, if admin.tokens is empty
#   ANKUSA_CLAIM_CHECK_PORT                 claim_check.port
#   ANKUSA_CLAIM_CHECK_IP                   claim_check.ip
#   ANKUSA_CLAIM_CHECK_TOKEN                claim_check.auth.token
#   ANKUSA_ROUTES_ENABLED                   routes.enabled
#   ANKUSA_SOURCE_STORE_URL                 source_store.url
#   ANKUSA_WAL_TYPE                         wal.type
#   ANKUSA_INTAKE_NODE_ID                   intake.node_id
#   ANKUSA_KEK                              secrets.kek
#   ANKUSA_KEK_PREVIOUS                     secrets.kek_previous, comma-separated
#   ANKUSA_BACKUP_ENABLED                   backup.enabled
#   ANKUSA_STORAGE_TYPE                     storage.type
#   ANKUSA_STORAGE_KEY_PREFIX               storage.key_prefix
#   ANKUSA_S3_BUCKET                        storage.s3.bucket
#   ANKUSA_S3_REGION, ANKUSA_S3_ENDPOINT    storage.s3.region, storage.s3.endpoint
#   ANKUSA_GCS_BUCKET                       storage.gcs.bucket
# ANKUSA_CONFIG sets the path of the file itself, and `--config` overrides it. Default /etc/ankusa/ankusa.yml.
