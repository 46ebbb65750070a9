# Every key of an Ankusa node, with its default.
#
# The file is read as: these defaults, then your file, then the environment (see the end). A section may set one key
# only. Unknown keys, wrong types and numbers out of bounds refuse the boot: one line a mistake on standard error,
# exit 78, nothing opened. `ankusa check-config` says the same without starting; `ankusa print-config` shows what is in
# force, secrets hidden.
#
# In any string value, ${VAR} stands for an environment variable, ${VAR:-default} for one that may be missing or empty,
# and ${file:/absolute/path} for the text of a file, without the newline at its end.
#
# Numbers are whole, but for rates. A unit is in the key's name; without one it is a count. No *_ms is longer than a day.

node:
  # What this node does: edge receives and commits hooks, dispatch delivers them, storage archives them. At least one.
  # Default [edge, dispatch], plus storage if the configuration has a storage or archive section.
  roles: [edge, dispatch]
  # The folder under data_dir and the `instance` label of every metric: 1 to 64 of A-Z a-z 0-9 _ -. Another name is
  # another, empty store.
  instance: default
  # The store is <data_dir>/<instance>/store. Relative to the working directory. Lost with it: every hook not delivered.
  data_dir: ./data
  # Threads that run the node, 1 to 1024; null for one per core that dispatch_workers leaves. Fewer leave cores idle, more
  # than cores contend.
  runtime_workers: null
  # Threads that deliver and do nothing else, 0 to 1024; null for half the cores where the node has the roles edge and
  # dispatch, else 0. With 0 the threads above deliver too: a burst is acked faster, and deliveries wait behind it.
  dispatch_workers: null

log:
  # The least serious line that is written: debug, info, warning, error. debug writes several lines a request.
  level: info
  # text for people, json for machines; one line an event either way, on standard error.
  format: text

http:
  # Where hooks arrive, 0 to 65535; 0 lets the kernel choose, and only the log says what.
  port: 4000
  # The address listened on: an IPv4 or IPv6 literal, no name.
  ip: 0.0.0.0
  # The largest body, in bytes, 1 to 268435456 and at most batcher.max_queue_bytes. One byte more is answered 413, which
  # providers do not retry: too small loses hooks, too large lets one request take that much memory.
  max_body_bytes: 8000000
  # path: POST <prefix>/<source_id>. tenant_path: POST <prefix>/<tenant_id>/<source_id>, and the tenant of the URL wins.
  routing: path
  # What every such URL starts with; / for nothing. Changing it changes every URL that providers know.
  prefix: /webhooks
  # From the first byte of a request to the last of its headers, in milliseconds, > 0. Too short refuses slow networks,
  # too long lets silent clients hold connections.
  header_timeout_ms: 10000
  # From the headers to the end of the body, in milliseconds, > 0. After it: 400 body_read_failed. As above.
  body_timeout_ms: 30000
  # A connection without a request is closed after this, in milliseconds, > 0. Shorter than the idle timeout of a load
  # balancer before it, that balancer sends into closed connections; too long keeps dead ones.
  idle_timeout_ms: 75000
  # Connections at once, 1 to 1000000. Further ones wait unaccepted. Each needs a file descriptor.
  max_connections: 10000
  # Bytes of all bodies that are being received, 1 to 1099511627776 and at least max_body_bytes. It is memory, beside
  # batcher.max_queue_bytes. Hooks that need more are 503 overload: too few refuse a burst of large bodies.
  max_body_memory_bytes: 268435456
  # Headers of one request, 1 to 1000. Too few refuse honest providers with 431, many cost memory.
  max_headers: 100
  # Bytes of one request's line and headers, 8192 to 1048576. As above; a line alone past it is 414.
  max_header_bytes: 65536
  # Proxies in front of this node: CIDR blocks or single addresses, as in [10.1.0.0/16]. Only what they put into
  # X-Forwarded-For says who a client is; everybody else is who they connect as.
  trusted_proxies: []
  # Request headers and query parameters that are not stored with a hook, so that they reach no disk, archive or sink.
  # Each list holds up to 64 complete names, in any case. See docs/stored-headers.md.
  store_headers:
    # Headers to drop. A bearer source's token header is dropped too. A header that a source names in forward_headers or
    # ordered.by is kept.
    drop: [authorization, proxy-authorization, cookie, x-api-key]
    # Headers whose value is replaced by sha256:<hex>. drop takes precedence.
    hash: []
    # Query parameters to drop; "*" drops the whole query. The rest is delivered in x-ankusa-query.
    drop_query: [access_token, hub.verify_token]
  # HTTP/2 on this port, with prior knowledge (h2c) and over TLS. The limits above hold there too.
  http2:
    # Off, this port speaks HTTP/1.1 alone.
    enabled: true
    # Requests at once on one connection, 1 to 10000. Few slow a proxy down that puts everybody on one connection, many
    # are as many bodies.
    max_streams: 100
    # Bytes of one body that may arrive before they are read, 65535 to 16777216. Small slows large bodies on far
    # networks, large is memory.
    stream_window_bytes: 131072
    # The same of all bodies of one connection, 65535 to 16777216.
    connection_window_bytes: 262144
    # Bytes of one frame, 16384 to 16777215. Large ones make other requests of a connection wait.
    max_frame_bytes: 16384
    # Requests that the client of one connection may take back before they are answered, 1 to 1000000. One more closes
    # it: taking back costs a client nothing. Few close connections of proxies whose own clients are impatient.
    max_resets: 100
  # TLS 1.2 and 1.3 on this port. With it the port speaks no plain HTTP.
  tls:
    # Certificates in PEM, the own one first; null for plain HTTP. A pair that cannot be used refuses the boot.
    cert_file: null
    # Their private key in PEM. Required with cert_file.
    key_file: null
    # Authorities in PEM. Clients are then asked for a certificate, and one that none of these has signed ends the
    # connection. null: nobody is asked.
    client_ca_file: null
    # optional: clients without a certificate may connect, and are nobody. required: they may not.
    client_auth: optional
    # From the connect to the end of the handshake, in milliseconds, > 0. Too short refuses slow networks, too long lets
    # silent clients hold connections.
    handshake_timeout_ms: 10000
    # Between two looks at the files, in milliseconds, > 0. What is new in them counts for new connections; a pair that
    # cannot be used leaves the old one in force, with a line in the log.
    reload_interval_ms: 10000

admin:
  # Health, metrics and views over HTTP. Off, nothing can be scraped; the control socket still answers.
  enabled: true
  # 0 to 65535, another than http.port; 0 lets the kernel choose.
  port: 4002
  # An IPv4 or IPv6 literal. Beyond loopback, tokens are required.
  ip: 127.0.0.1
  # How often the state gauges are sampled, in milliseconds, > 0. Short costs reads of the store, long shows old values.
  gauge_interval_ms: 15000
  # Bearer tokens: a name of its own for the logs, at least 16 bytes of token, and scopes `<resource>:read`,
  # `<resource>:write`, `<resource>:*` or `*`. Empty: whoever reaches the port may ask, and the port is on loopback.
  #   tokens: [{name: prometheus, token: "${ANKUSA_METRICS_TOKEN}", scopes: ["metrics:read"]}]
  tokens: []
  # TLS on this port, as in http.tls, with another default: where authorities are named, clients need a certificate.
  tls:
    # Certificates in PEM; null for plain HTTP.
    cert_file: null
    # Their private key in PEM. Required with cert_file.
    key_file: null
    # Authorities in PEM; null: no client is asked for a certificate.
    client_ca_file: null
    # optional or required.
    client_auth: required
    # In milliseconds, > 0.
    handshake_timeout_ms: 10000
    # In milliseconds, > 0.
    reload_interval_ms: 10000

control:
  # The unix socket of `ankusa ctl`, mode 0600; null for <data_dir>/<instance>/control.sock. At most 107 bytes, which is
  # what a unix socket can have: with a deep data_dir, name a short one.
  socket: null
  # Whether `ankusa ctl crash` may panic a child of the supervision tree. For drills only.
  allow_crash: false

wal:
  # What makes an accepted hook durable. disk: the local store, synced before the 201. There is no other in this release.
  type: disk

batcher:
  # Batchers side by side, 1 to 64. One cannot keep two cores busy, many only contend for the one Writer.
  partitions: 2
  # Hooks a batch, 1 to 65536. Few cost more messages a hook, many hold the first one back.
  max_batch: 256
  # How long a batch that is not full waits, in milliseconds, >= 0. Every hook pays it at low load.
  max_delay_ms: 0
  # The longest it waits while deliveries fall behind for want of CPU, in milliseconds, 0 to 100; a tenth of
  # start_deadline_ms at most is used. Larger groups leave deliveries more of the CPU, and senders that wait for each answer
  # send less meanwhile. With 0 acks never wait for the sake of deliveries.
  busy_delay_ms: 10
  # Hooks a partition holds, buffered and in flight, 1 to 10000000. One more is 503 overload: too few refuse a burst
  # that the disk could take, too many make the last one wait past the provider's patience.
  max_queue: 10000
  # The same in bytes of body, 1 to 1099511627776 and at least http.max_body_bytes. It is memory, once a partition.
  max_queue_bytes: 268435456
  # Of the room in a partition that the others leave, what one tenant may have, in percent, 1 to 100. One hook more of it is
  # 429 tenant_overload; the rest is there at once for the next tenant, as soon as there has been another. A small share
  # keeps more of it idle, and with 100 one tenant can take it all.
  tenant_share_percent: 87
  # Bytes the Writer commits at once, 1 to 1073741824. Small groups pay an fsync for little, large ones delay it.
  group_commit_max_bytes: 4194304
  # The same in hooks, 1 to 1000000.
  group_commit_max_records: 4096
  # The longest the Writer waits for a group to fill under load, in milliseconds, >= 0. Nothing waits at low load.
  group_commit_delay_ms: 1
  # A hook whose batch has not started committing by then is 503 and never stored, in milliseconds, > 0. Too short
  # refuses what a slow disk would still have taken; past about 5000 the provider has hung up already.
  start_deadline_ms: 2000
  # While the oldest unanswered group is older, hooks are refused at once with 503 overload, in milliseconds, > 0. Below
  # what a slow fsync takes it refuses for nothing; large ones let a stall reach more requests.
  stall_ms: 1000
  # Groups applied ahead of the fsync that covers them, 1 to 1024. One stops the Writer at every fsync; few are used up
  # by small groups while a slow fsync runs, and what waits behind them misses the next fsync too. Many make a failed
  # fsync refuse more.
  max_unsynced_groups: 128

queue:
  # How new rows are written, 0 or 1; both are read. 1 is for when every release you may roll back to reads it.
  value_version: 0
  # Limits of the dead-letter queue. Only dead letters whose hooks are in the archive are evicted, oldest first.
  dlq:
    # Dead letters kept, 1 to 10000000000. If the queue is above it and nothing can be evicted, hooks get 503 dlq_full.
    # null evicts above 10000000, and logs a warning instead of rejecting hooks.
    max_rows: null
    # The same for the stored size of their hooks, in bytes, 1 to 1125899906842624. null evicts above 50 GiB.
    max_bytes: null
    # Days after which a dead letter is evicted, 1 to 36500. It can then be fetched from the archive, but not replayed.
    retention_days: 30
  # Read at every open and reopen of the store.
  rocksdb:
    # Memory for blocks read back, in bytes, 1 to 1099511627776. Small, and a backlog is read from disk again and again.
    block_cache_bytes: 67108864
    # Bloom filters of the index and deliveries families, in bits a key, 0 to 64; 0 for none. Few let look-ups of absent
    # keys reach the disk, many cost memory.
    bloom_bits_per_key: 10
    # Table files kept open, 64 to 1000000. Few reopen files all the time; the process must be allowed that many
    # descriptors beside its sockets.
    max_open_files: 1024
    # Memory the hooks family collects before it is written out, in bytes, 65536 to 68719476736; index and deliveries take
    # a quarter of it, every other family a sixteenth. Small makes many small files and stalls; large takes memory in each
    # family and makes a start after a crash replay more. All families together never take more than 256 MiB.
    write_buffer_bytes: 67108864
    # The same of one family alone.
    write_buffers:
      # Holds marks of the store: a handful of rows. In bytes, 65536 to 68719476736; null for its share.
      default_bytes: null
      # Holds the bodies. In bytes, 65536 to 68719476736; null for its share.
      hooks_bytes: null
      # Holds a row for each hook and sink. In bytes, 65536 to 68719476736; null for its share.
      deliveries_bytes: null
      # Holds due times and dedupe keys. In bytes, 65536 to 68719476736; null for its share.
      index_bytes: null
      # Holds the catalogue of segments. In bytes, 65536 to 68719476736; null for its share.
      archive_bytes: null
      # Holds bodies of requests that failed verification. In bytes, 65536 to 68719476736; null for its share.
      quarantine_bytes: null
      # Holds the audit log. In bytes, 65536 to 68719476736; null for its share.
      audit_bytes: null
      # Holds the names of tenants. In bytes, 65536 to 68719476736; null for its share.
      tenants_bytes: null
      # Holds a few numbers for each tenant. In bytes, 65536 to 68719476736; null for its share.
      counters_bytes: null
    # level or universal. Universal writes a fraction of the bytes for up to twice the disk while it works, and for
    # slower reads of a backlog. A store can be switched either way.
    compaction_style: level
    # Bytes a second that flushes and compactions may write together, 0 to 1099511627776; 0 for no limit, and 1048576 is
    # the least. It keeps a shared disk free for the log's fsyncs; below what ingest writes, writes stop and hooks are
    # answered 503.
    rate_limit_bytes_per_s: 0
    # Flushes and compactions at once, 1 to 64. Few stall writes, many take cores from ingest.
    max_background_jobs: 4

store:
  # An open without a result by then is a failed boot, in milliseconds, > 0; a second is added for each GiB of log found on
  # the disk. It replays the log: too short refuses to boot after a crash under load, too long hides an open that will
  # never end.
  open_deadline_ms: 120000
  # The least time between two reopens after failed writes, in milliseconds, > 0. Short makes a broken disk busier, long
  # leaves a healed one unused.
  reopen_min_interval_ms: 5000
  # Wait before a failed reopen is tried again, in milliseconds, > 0; doubles every time.
  reopen_backoff_ms: 5000
  # The longest of those waits, in milliseconds, >= reopen_backoff_ms. A disk with room again is noticed this late.
  reopen_max_backoff_ms: 60000
  # How long the requests of a failed group wait until their 503 is certain to be true, in milliseconds, > 0. After it
  # their connections are closed without an answer, and the provider cannot know.
  fence_deadline_ms: 10000
  # How much of the store the background scrub reads in a second to find rot before a delivery needs what has rotted, in
  # bytes of keys and values, 0 to 1099511627776; 0 turns it off. Slow finds rot late, fast takes the disk from deliveries.
  scrub_bytes_per_s: 8388608
  # From the end of a scrub to the beginning of the next, in milliseconds, 1 to 31622400000. The first begins ten minutes
  # after a start, or after this if it is shorter.
  scrub_interval_ms: 604800000
  # The length of the file reserve in the store's folder, in bytes, 0 to 68719476736; 0 for none. On a full disk it is
  # given up so that the store can be opened again, and made anew once there is room. Short, and it does not hold the
  # log of a crash under load; long takes the room from hooks. At most an eighth of the disk.
  reserve_bytes: 67108864
  # With fewer bytes free beside the reserve, new hooks are 503 store_unavailable, 0 to 1099511627776. Few leave none for
  # deliveries and compactions, many use the disk badly. At most a sixteenth of the disk.
  min_free_bytes: 67108864
  # With as many free again, new hooks are taken again, in bytes, 0 to 1099511627776, >= min_free_bytes. Close to it, a
  # disk at its limit goes back and forth. At most an eighth of the disk.
  resume_free_bytes: 134217728

dedupe:
  # Keys remembered by this node, 1 to 10000000000. A hook with one more is 503 dedupe_quota and not stored; retries of
  # those that are remembered are still known. A key costs about 200 bytes of disk until it expires, and 2.5 bytes of
  # queue.rocksdb.block_cache_bytes for its filter.
  max_entries: 100000000
  # The same of one tenant, 1 to 10000000000.
  max_entries_per_tenant: 30000000
  # Wait between two looks at keys that have expired, in milliseconds, > 0. Until one is removed it counts; short looks
  # for nothing.
  sweep_interval_ms: 10000
  # Expired keys removed at a time, 1 to 10000. Many hold the next commit back, few are slow after days of standstill.
  sweep_chunk: 1000

tenants:
  # Tenants this node keeps apart, 1 to 4294967295. The first hook of one more is 503 tenant_limit. They are never given
  # back, and with tenant_path whoever has a URL of a shared source can name new ones.
  max: 100000

# How much is taken of whom. Every limit is a mapping of rate (hooks a second, 0.000001 to 1000000000, fractions too) and
# burst (hooks at once, 1 to 1000000000), of bytes_rate (body bytes a second, 1 to 1000000000) and bytes_burst (body bytes
# at once, http.max_body_bytes to 1099511627776), or of all four; null is no limit. A hook that is over one of its limits
# is 429 rate_limited, is not stored, and is charged to none of them. Only hooks that have verified are charged, in the
# memory of this node: a small burst refuses honest peaks, a large one lets them through to the sinks.
rate_limits:
  # Of each tenant that has none of its own, as in {rate: 50, burst: 100}.
  default: null
  # Of single tenants, as in {acme: {rate: 500, burst: 1000}}. They can have overload_share_percent too, 1 to 100, which
  # stands for batcher.tenant_share_percent. What is set over the API counts before this and before the default.
  tenants: {}
  # Of each client address; of IPv6, of each /64. Behind a proxy that is not in http.trusted_proxies all are one.
  client_ip: null
  # Of everything this node takes.
  node: null

# Hooks that did not verify, of sources that say so. Held in the pen and answered 202, they wait for a corrected secret.
quarantine:
  # Hooks of one source at once that are held, or stored although they did not verify, 1 to 1000000. One more is 429
  # quarantine_rate_limited. Few lose hooks of a source whose secret is wrong, many let forged ones fill the pen.
  burst: 100
  # How many of those a second, 0.000001 to 1000000. As above.
  rate: 20
  # What the pen of all sources holds, in bytes, 1 to 1099511627776. A hook that would be over is 503 quarantine_full;
  # nothing that is held makes room for it.
  max_bytes: 1073741824
  # Held hooks are deleted after so many days, 1 to 36500; null keeps them for ever. They are looked for every hour.
  retention_days: 30

dispatch:
  # Delivery rows claimed at once, 1 to 100000. Few cost more scans, many claim what cannot start yet.
  batch: 128
  # Attempts at once, 1 to 100000. Few let slow sinks hold everything up, many are as many connections. One that takes
  # longer than a second leaves its place to another.
  concurrency: 32
  # Attempts that have left their places and still run, 1 to 10000000; null for eight times concurrency. Each is a
  # connection, and memory. With few, sinks that hang keep places from those that do not.
  max_stalled: null
  # Claimed rows not finished, 1 to 10000000. Claiming stops there. It is memory, and all of it is tried again after a
  # crash.
  max_inflight: 4096
  # The same in bytes of hook, 1 to 1099511627776.
  max_inflight_bytes: 134217728
  # A longer attempt is cut off and counts as failed, in milliseconds, > 0. Short repeats what the sink did take; long
  # lets it hold a slot, and a stop waits for it.
  attempt_timeout_ms: 30000
  # Attempts at once to one sink of one source, 1 to concurrency; null for no limit but its tenant's share. With a large
  # one a slow sink gets many requests at once; with a small one it never catches up.
  sink_concurrency: null
  # Failures in a row before a sink is left alone, 0 to 1000000; 0 never leaves it alone.
  breaker_failures: 5
  # How long at first, in milliseconds, > 0; doubles with every failed probe.
  breaker_open_ms: 30000
  # The longest, in milliseconds, >= breaker_open_ms. A sink that works again is noticed this late.
  breaker_max_open_ms: 300000
  # The wait before attempt n + 1 is min(base_ms * 2^(n-1), max_ms).
  retry:
    # The first wait, in milliseconds, > 0.
    base_ms: 100
    # The longest, in milliseconds, >= base_ms.
    max_ms: 300000
    # Attempts before a delivery is dead, 1 to 1000000. With these defaults, three to six hours.
    max_attempts: 84
    # Takes a random half to whole of every wait. Off, hooks that failed together are tried together.
    jitter: true
  # How tenants share what dispatch has.
  tenants:
    # Of the claimed rows, their bytes and the attempts at once that the others leave, what one tenant may have, in percent,
    # 1 to 100. The rest is there at once for the next tenant; a small share keeps more of it idle, and with 100 a tenant
    # whose sink hangs can have everything.
    share_percent: 87
    # The same for a tenant, or a sink, that has finished nothing for two seconds while others hold something, in percent,
    # 1 to 100, but never more than share_percent. The smaller it is, the more is left beside many that hang at once; the
    # larger, the more has one that has just begun.
    start_percent: 12
    # Claimed rows of one tenant, 1 to 10000000 and at most dispatch.max_inflight; null for its share alone.
    max_inflight: null
    # By what a claim is split among tenants with deliveries due, and how many in a row a tenant has at a sink it shares,
    # 1 to 100: twice the weight, twice the deliveries.
    default_weight: 1
    # Other weights by tenant, 1 to 100 each, as in {acme: 4}.
    weights: {}

egress:
  # Whether sink URLs may be http://. Bodies and signatures then travel readable.
  allow_http: false
  # Whether sinks may be at private and loopback addresses. Then whoever can configure a source reaches this network.
  allow_private: false
  # Networks sinks may be in although they are not public: CIDR blocks or single addresses, as in [10.1.0.0/16].
  allow: []

shutdown:
  # How long requests being read may finish after SIGTERM, in milliseconds, >= 0. Short cuts providers off, which then
  # send again; longer than the container manager's patience ends in SIGKILL, which loses nothing but time.
  drain_ms: 10000

# Who may send, by source id: 1 to 64 of A-Z a-z 0-9 _ -. Default: nobody. Together these show every key.
sources:
  github:
    # Whose hooks these are. default: shared, answers the URLs of every tenant, stored under the URL's tenant. Any other
    # answers only its own tenant's URLs.
    tenant: default
    # false: its URL is answered 404, as one that nobody has; what it still owes ends in the dead letters. Default true.
    enabled: true
    # How a hook proves where it is from. Default: {type: none}, not at all.
    verify:
      # none, or whose hooks they are: adyen (platforms, management), discord, github, hubspot (v3), intercom, linear, meta,
      # paddle, sendgrid, shopify, slack, square, standard_webhooks, stream, stripe, svix, twilio, twitter (X), zendesk.
      # Any other is spelled out: hmac, ed25519, ecdsa_p256, rsa. And what signs nothing: bearer, mtls.
      type: github
      # One, or a list of 1 to 8, newest first, any of which may match. Required but where a public key or a certificate
      # stands for it. Write it as a reference.
      secret: ["${GITHUB_SECRET}", "${GITHUB_SECRET_OLD}"]
    # reject: 401, not stored. quarantine: 202, held in the pen. accept_flag: stored and delivered, flagged as failed. Of
    # the latter two no more than section quarantine allows.
    on_verify_failure: reject
    # By which key a provider's retries are told from new hooks: the hook that came first is answered again, with
    # duplicate: true, and nothing is stored. A preset (github, standard_webhooks, svix, shopify, stripe), or a mapping with
    # one of preset, header (its first value) and json (names of objects with dots between them, as in data.object.id; a
    # text or a whole number), and perhaps ttl_seconds, how long a key is remembered, 1 to 31622400, 259200 by default.
    # Kept apart by tenant and source. A hook without a key is stored, one that was flagged has none. Default: none, and
    # every retry is a hook of its own.
    dedupe: github
    # Whether a shared source that verifies nothing may exist under routing tenant_path. Whoever knows its URL can then
    # put hooks into any tenant.
    trust_url_tenant: false
    # How many of its hooks are taken, as in rate_limits: {rate: 50, burst: 100}. null: no limit.
    rate_limit: null
    # Where hooks go, at least one. A delivery is bound to its place in this list: append, do not reorder.
    sinks:
      # http: a request to a worker. log: a line in the log, for trying things out.
      - type: http
        # https://, or http:// with egress.allow_http. Required.
        url: https://worker.example/hooks
        # post, put, patch.
        method: post
        # false: whatever is for it ends in the dead letters, hooks that come meanwhile too. Default true.
        enabled: true
        # Sent with every delivery. Default: none.
        headers: {x-environment: production}
        # One attempt, in milliseconds, 1 to 600000. Short repeats what the worker did take, long holds a slot.
        timeout_ms: 5000
        # Signs every delivery (Standard Webhooks): whsec_ and base64, or any text; a list of 1 to 8 signs with each.
        secret: "${WORKER_WHSEC}"
        # Whether to deliver without a secret. The worker then cannot tell these deliveries from anybody's.
        allow_unsigned: false
        # How much of an answer is read, in bytes, 0 to 16777216. Short answers keep their connection open.
        max_response_bytes: 65536
        # Whether hooks are delivered in the order they were accepted: the next of a lane once the one before it was
        # delivered or given up. false: in any order, many at once. true: one lane a source and tenant, so one hook at a
        # time. {by: {header: x-order-id}}: one lane a value of that header. {by: {json: /order/id}}: one lane a text,
        # number or boolean found there in a JSON body. Hooks without such a value share one lane. {by: source} is true.
        # A hook that fails holds its lane up until it was delivered or given up, and no other. The lane is taken when the
        # hook is accepted: a change here does not touch what waits.
        ordered: false
  stripe:
    verify:
      type: stripe
      secret: "${STRIPE_SECRET}"
      # How far the signed time may be from now, either way, in seconds, 1 to 86400. Default 300. Small refuses hooks of
      # slow networks and drifting clocks, large lets a captured one be sent again for as long.
      tolerance_seconds: 300
    # Only these of the provider's headers are told to sinks. Default: all but credentials and those of one connection,
    # which are never told.
    forward_headers: [stripe-version]
    # Each list given here replaces the list of that name in http.store_headers for this source.
    store_headers:
      drop: [authorization, cookie, x-internal-auth]
      hash: [x-customer-email]
      drop_query: [key]
    sinks: [{type: log}]
  # Signed with a key of which the provider shows the public half.
  discord:
    verify:
      type: discord
      # discord, sendgrid, ed25519, ecdsa_p256, rsa: the key as PEM, base64 or hex, or a list of 1 to 8. Required there.
      public_key: 03a107bff3ce10be1d70dd18e74bc09967e4d6309ba50d5f1ddc8664125531b8
    # What the provider asks of the URL before it sends hooks there. Nothing is stored by it. Default: nothing.
    handshake:
      # discord, slack: a hook that verifies. meta, twitter_crc: a GET, of other sources answered 404. microsoft_graph: a
      # POST with validationToken. discord, slack and twitter_crc need verify.type discord, slack and twitter.
      type: discord
    sinks: [{type: log}]
  # Signs the URL, too.
  twilio:
    verify:
      type: twilio
      secret: "${TWILIO_AUTH_TOKEN}"
      # hubspot, square, twilio, and where `signed` says {url}: the URL the provider was given, without its query. Required
      # there. It is what a proxy in front answers, so it cannot be told from the request.
      url: https://hooks.example/webhooks/twilio
    # What the provider hears when a hook was taken. Default: 201, and the id in JSON.
    response:
      # 200 to 299. Default 200.
      status: 200
      # At most 4096 bytes. Default nothing.
      body: "<Response/>"
      # Default text/plain; charset=utf-8.
      content_type: text/xml
    sinks: [{type: log}]
  whatsapp:
    verify:
      type: meta
      secret: "${META_APP_SECRET}"
    handshake:
      type: meta
      # meta: what the provider was told to send, one or a list of 1 to 8. Required there.
      verify_token: "${META_VERIFY_TOKEN}"
    sinks: [{type: log}]
  # Another provider, spelled out.
  other:
    verify:
      type: hmac
      secret: "${OTHER_SECRET}"
      # The header with the signature. Required.
      signature_header: x-signature
      # What is signed. {body}, {ts}, {method}, {path}, {query} and {header:NAME} stand for themselves; {url} for `url` and
      # the query, {url:unescaped} with the escapes of :/?@!$'()*,; undone; {form} for the fields of a form, sorted, names
      # and values with nothing between, of another body for nothing if its SHA-256 is the field bodySHA256 of the query.
      # Default {body}.
      signed: "v0:{ts}:{body}"
      # How the header is read: whole, csv_pairs (k=v,k=v) or space_versions (v1,... v1,...). Default whole.
      parse: whole
      # whole: what stands before the signature. Default nothing.
      sig_prefix: "v0="
      # sha256, sha512, sha1. Default sha256.
      hash: sha256
      # hex, base64. Default hex.
      encoding: hex
      # raw: the secret's own bytes. whsec_base64: base64 after whsec_. base64, hex. Default raw. With type hmac.
      secret_decode: raw
      # The header with the time of signing. Default none: nothing is dated.
      timestamp_header: x-timestamp
      # seconds, milliseconds (both Unix), rfc3339. Default seconds.
      timestamp_format: seconds
      # received: the body as it came. inflated: as it was before gzip or deflate, if it came so, up to http.max_body_bytes.
      # The received one is stored either way. Default: what the provider does, received where it is spelled out.
      signed_body: received
    sinks: [{type: log}]
  pairs:
    verify:
      type: hmac
      secret: "${PAIRS_SECRET}"
      signature_header: x-signature
      parse: csv_pairs
      # csv_pairs: the key of the pairs that are signatures. Required there.
      sig_key: v1
      # csv_pairs: what stands between them, a comma or a semicolon. Default a comma.
      separator: ";"
      # csv_pairs: instead of timestamp_header, the key of the pair with the time of signing.
      timestamp_pair: ts
      signed: "{ts}:{body}"
    sinks: [{type: log}]
  versions:
    verify:
      type: hmac
      secret: "${VERSIONS_SECRET}"
      signature_header: x-signature
      parse: space_versions
      # space_versions: what stands before each signature, its delimiter too. Default: anything goes.
      version: "v1,"
      # Instead of timestamp_header, the key of the time of signing in the JSON object that the body is.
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
      # rsa, which is with SHA-256: pkcs1v15, pss. Default pkcs1v15.
      padding: pkcs1v15
    sinks: [{type: log}]
  # A token is believed whatever it comes with.
  token:
    verify:
      type: bearer
      secret: "${PARTNER_TOKEN}"
      # The header whose value is the token. Default: Authorization, after Bearer.
      token_header: x-gitlab-token
    sinks: [{type: log}]
  # The listener has checked the client's certificate; this says whose are welcome here.
  certificate:
    verify:
      type: mtls
      # One or a list of 1 to 64, any of which may match, each by one thing that the certificate says: subject:, cn:, dns:, email:,
      # uri:, cert_sha256: (of the certificate), spki_sha256: (of its public key). Required there.
      peers: dns:sender.partner.example
    sinks: [{type: log}]

# Sources besides those above.
source_store:
  # static: there are none. persistent: the admin API and `ankusa ctl sources` keep more in this node's own store, and
  # change them while it runs. Default static.
  type: static
  # How many the API keeps, 1 to 100000. Default 10000. One more is answered 409. Each costs memory and some
  # twenty series of metrics.
  max_sources: 10000

# Which requests may reach the ingest port at all. Routes are managed over a listener of their own and with
# `ankusa ctl routes`. They are kept in this node's store: there is no routes.store to choose and no routes.cache to size,
# and a file that has either is refused.
routes:
  # Whether everything that no route takes is denied, before anything else is looked at. Only /health, /ready and
  # /openapi.json are always open. Needs the role edge. Default false.
  enabled: false
  # How many there can be, 1 to 100000. Default 10000. One more is answered 409.
  max_routes: 10000
  # Of so many denials one is logged, 0 to 1000000; 0 logs none. Default 100.
  log_sample: 100
  # What a client hears that the IP rules deny, 403 or 404; 404 is what every other denial is. Default 403.
  ip_denied_status: 403
  # Networks of proxies whose X-Forwarded-For says here who the client is, as http.trusted_proxies does for the limits. Where
  # one says what cannot be read, the request is denied. Default none.
  trusted_proxies: []
  # The rules for every route, until the API writes others. A denial of theirs wins over what a route says; of everything
  # else, the rules of a route that has some stand instead.
  ip_rules:
    # allow or deny, for clients that no rule has. Default allow.
    default: allow
    # In order, the first that has the client counts, at most 1000, as in [{action: deny, cidr: 203.0.113.0/24}].
    rules: []
  # Routes made at a start of the node where there is none of that id: one that was changed stays changed, one that was deleted
  # comes back. As in [{id: github, path: "/webhooks/github"}]; methods (default [POST]), enabled, ip_rules and
  # metadata may follow. In a path, :name is one segment and a final * one or more. Default none.
  seed: []
  # Where routes are managed. It asks for the tokens of admin.tokens, with the scopes routes:read and routes:write, and speaks TLS
  # as admin.tls says.
  admin:
    # 0 to 65535, another than http.port and admin.port. Default 4003.
    port: 4003
    # Default 127.0.0.1. Beyond loopback admin.tokens must not be empty.
    ip: 127.0.0.1

# The object store, and when the archive writes segments to it (docs/archive.md). Unless node.roles is set, this section
# turns the role storage on. No ack waits for the object store, and a node starts while it is unreachable.
# `ankusa blob-check` tests it without a node.
storage:
  # local, s3 (also MinIO, R2 and whatever else speaks its language), gcs, azure or oci. The block of that name is used, and
  # those of the others are ignored. Default local.
  type: local
  # What goes before the keys of segments and backups, never of claims: "" or parts that each end with a slash, of A-Z a-z
  # 0-9 . _ -, such as node-a/. Nodes that share a bucket need their own prefix or their own intake.node_id. A new prefix
  # applies to new segments only. Default "".
  key_prefix: ""
  # A segment is written when its hooks reach this size, 1 to 536870912. The Compactor holds two copies in memory.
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
  # Whether the store is tried at a start: an object is created twice, read, listed and removed again. A store that lets
  # itself be talked into the second create would let two nodes own one key: the node refuses to start. One that gives no
  # answer is told and tried again while the node runs. null is true for an s3 endpoint that is not AWS, else false.
  probe: null
  local:
    # The folder, an absolute path; null for <data_dir>/<instance>/segments. On the disk of the hooks it protects them from
    # nothing that takes the disk.
    root: null
  s3:
    # It must exist. Default none.
    bucket: ""
    # The region in signatures; `auto` for R2. Without this key: AWS_REGION, AWS_DEFAULT_REGION, the AWS profile's region,
    # then us-east-1.
    region: us-east-1
    # https://host, with an optional port and path. null: AWS_ENDPOINT_URL_S3 or AWS_ENDPOINT_URL unless access_key_id is
    # set, then AWS in that region.
    endpoint: null
    # Whether the bucket is named in the path; false names it before the host, which some stores insist on.
    path_style: true
    # Credentials when neither profile nor access_key_id is set. auto: the first of AWS_ACCESS_KEY_ID, a web identity,
    # AWS_PROFILE, an ECS or EKS container role, the EC2 instance role and the default AWS profile. instance: always the
    # instance role. See docs/object-store-credentials.md.
    auth: auto
    # A profile with access keys in the AWS credentials or config file. Overrides the environment.
    profile: null
    # Static credentials; set both this and secret_access_key, or neither.
    access_key_id: null
    # Its secret: write ${VAR} or ${file:/path} here.
    secret_access_key: null
    # What temporary keys come with.
    session_token: null
    # The encryption every object is kept in: {type: aes256}, or {type: kms, key_id: KEY} with a key of yours; null for
    # what the bucket does by itself.
    sse: null
    # Deadline of one operation, including its retries and parts, in milliseconds, > 0. Each page of a listing, and each
    # part of a backup, a restore or `ankusa ctl blob put|get`, gets its own.
    op_deadline_ms: 120000
    # One attempt that carries 1 MiB or less, in milliseconds, > 0.
    timeout_ms: 10000
    # One attempt that carries more, in milliseconds, > 0. Too short for a slow link never gets a part through.
    upload_timeout_ms: 60000
    # Attempts after the first, 0 to 100, after waits of up to 200 ms, 1 s and 5 s. Unless it is 0, throttling is retried
    # until the deadline.
    retries: 2
    # Consecutive requests that fail, after their retries, before the circuit breaker opens, 0 to 1000000; 0 turns it off.
    # While it is open, operations fail immediately. This key and the next two must be the same for every store of one
    # bucket at one endpoint, because they share the breaker.
    breaker_failures: 5
    # It is left alone, too, when the second slowest of the last 100 small requests took longer, in milliseconds, > 0.
    breaker_slow_ms: 5000
    # How long it is left alone until one request is let through, in milliseconds, > 0.
    breaker_open_ms: 30000
    # An object of more bytes is sent in parts, 5242880 to 268435456 and at least multipart_part_bytes.
    multipart_threshold_bytes: 8388608
    # Bytes of a part, 5242880 to 268435456, a multiple of 262144. A few of them are in memory at once.
    multipart_part_bytes: 8388608
    # Connections to the endpoint are pool_size, 1 to 10000, times pool_count. This key and the five that follow must be the
    # same for every store at one endpoint: they share its connections.
    pool_size: 32
    # 1 to 100.
    pool_count: 1
    # How long an attempt waits for a connection, in milliseconds, 1 to 86400000.
    pool_timeout: 5000
    # A file of PEM certificates that the server's must descend from; null for those of the system. STS and
    # other token services are trusted with these or the system's.
    cacertfile: null
    # An HTTP proxy for the store and its token service: http[s]://[user:password@]host:port. Metadata servers are never
    # proxied. null or "" connects directly; HTTPS_PROXY applies only if you write "${HTTPS_PROXY}" here.
    proxy: null
    # Comma-separated domains, addresses and networks that bypass the proxy, in the syntax of NO_PROXY.
    no_proxy: null
  # In this and the following blocks stand sse and the keys from op_deadline_ms on, too, with the same defaults.
  gcs:
    # It must exist. Default none.
    bucket: ""
    # Scheme, host and port.
    endpoint: https://storage.googleapis.com
    # metadata: the service account of the machine or pod; service_account: service_account_key, or else the file in
    # GOOGLE_APPLICATION_CREDENTIALS; token: the one below; none: for emulators. Without this key: service_account if there
    # is such a key, otherwise metadata. For sse, kms names a key of Cloud KMS and aes256 changes nothing.
    auth: metadata
    # An OAuth 2.0 access token that nobody renews: with auth: token, and never without.
    token: null
    # The JSON key of a service account: write ${file:/path} here.
    service_account_key: null
  azure:
    # The storage account, unless there is an endpoint. Default none.
    account_name: ""
    # The container. It must exist. Default none.
    container: ""
    # The account's URL; null for https://<account_name>.blob.core.windows.net.
    endpoint: null
    # sas: the shared access signature below; managed_identity: of the machine or app; workload_identity: of an AKS pod;
    # none: for emulators. Without this key and sas_token, AZURE_FEDERATED_TOKEN_FILE selects workload_identity. For sse,
    # kms names an encryption scope and aes256 changes nothing.
    auth: sas
    # A shared access signature that may read, add, create, write, delete and list: with auth: sas.
    sas_token: null
    # Of a user-assigned identity, with auth: managed_identity; null for the only one there is. With
    # auth: workload_identity it overrides AZURE_CLIENT_ID.
    client_id: null
  oci:
    # Such as us-ashburn-1; null only with an endpoint.
    region: null
    # The Object Storage namespace of the tenancy. Default none.
    namespace: ""
    # It must exist. Default none.
    bucket: ""
    # Scheme, host and port; null for https://objectstorage.<region>.oraclecloud.com, or the domain of the region's realm.
    endpoint: null
    # api_key: of a user, by the next four keys; instance_principal: as the instance; session_token: key_id and
    # private_key, which somebody else renews. For sse, kms names the OCID of a key and aes256 changes nothing.
    auth: api_key
    # The tenancy of the user.
    tenancy_ocid: null
    # The user.
    user_ocid: null
    # Of the key, as the console shows it.
    key_fingerprint: null
    # The RSA key in PEM, not encrypted: write ${file:/path} here.
    private_key: null
    # ST$ and a session token.
    key_id: null
    # Where an instance principal finds its instance's metadata; null for the usual place.
    metadata_endpoint: null
    # Where it exchanges its certificate; null for that of the region.
    federation_endpoint: null

# Unless node.roles is set, this section turns the role storage on.
archive:
  # Age at which segments are deleted from the object store, 1 to 36500 and at most storage.catalogue_retention_days. A
  # segment stays while one of its hooks has a pending or dead delivery. Default null: keep them.
  retention_days: null

intake:
  # This node's name in archive keys: 1 to 64 of a-z 0-9 . _ -. Set it where the host name changes, as in containers, and
  # give a replacement node the same one. Default null: the host name.
  node_id: null

# Checkpoints of the store in an object store. See docs/backup-and-restore.md.
backup:
  # Take backups, and restore the latest at boot if the store does not exist. Default false.
  enabled: false
  # Time between the starts of two backups, in milliseconds, > 0. A lost host loses the hooks of up to one
  # interval plus one upload. Default 60000.
  interval_ms: 60000
  # Backups kept in each store, 1 to 1000. Default 3.
  keep: 3
  # The limit of each object store call and of each part of an upload, in milliseconds, > 0. Default 120000.
  timeout_ms: 120000
  # The limit of the backup at a clean stop, in milliseconds, > 0. Default 20000.
  final_timeout_ms: 20000
  # Time between two reads of the complete latest backup, in milliseconds, 1 to 2592000000. Default null: never.
  verify_interval_ms: null
  # /ready reports an older backup as stale. In milliseconds, 1 to 2592000000, and at least interval_ms. Default null.
  max_age_ms: null
  # A stale backup makes the node unready. Requires max_age_ms. Default false.
  require_fresh: false
  # Signs manifests with HMAC-SHA256: a string of at least 32 bytes, or a list whose first key signs and any key verifies.
  # With a key, an unsigned backup is not restored. Default null.
  signing_key: null
  # The store for backups, shaped like storage without key_prefix: {type: s3, s3: {bucket: backups}}. The type is required,
  # and a local root must exist. Default null: the store of storage.
  store: null
  # A second store that also receives every backup, and is restored from if the first fails. Default null.
  secondary: null

# Claim packs are not in this release.
claim_check:
  # Such stores, in the order they are written to, the next one when one fails, as in
  # [{type: gcs, gcs: {bucket: claims}}]. Empty for that of storage.
  stores: []

# Environment variables that beat the file; an empty one counts as unset:
#   ANKUSA_ROLES (comma separated)          node.roles
#   ANKUSA_DATA_DIR                         node.data_dir
#   ANKUSA_LOG_LEVEL                        log.level
#   ANKUSA_HTTP_PORT, else PORT             http.port
#   ANKUSA_ADMIN_PORT, ANKUSA_ADMIN_IP      admin.port, admin.ip
#   ANKUSA_ROUTES_ENABLED                   routes.enabled
#   ANKUSA_WAL_TYPE                         wal.type
#   ANKUSA_BACKUP_ENABLED                   backup.enabled
#   ANKUSA_STORAGE_TYPE                     storage.type
#   ANKUSA_STORAGE_KEY_PREFIX               storage.key_prefix
#   ANKUSA_S3_BUCKET                        storage.s3.bucket
#   ANKUSA_S3_REGION, ANKUSA_S3_ENDPOINT    storage.s3.region, storage.s3.endpoint
#   ANKUSA_GCS_BUCKET                       storage.gcs.bucket
# And ANKUSA_CONFIG names the file itself: /etc/ankusa/ankusa.yml unless `--config` or it says another.
