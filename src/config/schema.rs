//! The schema: one row per key, with its type and bounds.
//!
//! The file is validated against this table before serde sees it, so that all errors are reported together and in one
//! format. `tests/config/file.rs` checks that the table, the structs and `config/reference.yml` agree.

mod claim_check;
mod intake;
mod lookup;
mod properties;
pub(super) mod sinks;
mod stores;

use std::sync::LazyLock;

use ankusa_actors::model::rate_limit::{MAX_BYTES_BURST, MAX_BYTES_RATE, MAX_HOOKS};

pub(super) use lookup::{Place, is_later_word, names_in, place};
pub(super) use properties::{SOURCE, holds_secret, is_nullable, join, limit_fields};
pub(super) use stores::STORES;

/// The type of a key's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Flag,
    FlagOrNull,
    /// An integer from `min` to `max`.
    Whole {
        min: u64,
        max: u64,
    },
    /// An integer or `null`.
    WholeOrNull {
        min: u64,
        max: u64,
    },
    /// Like `Whole`, but the error message states the range instead of one bound.
    Port,
    Text,
    TextOrNull,
    /// A string that must never appear in an error message.
    Secret,
    SecretOrNull,
    /// One secret string, or a list of them.
    Secrets,
    /// One of these words.
    Word(&'static [&'static str]),
    /// An IPv4 or IPv6 literal.
    Ip,
    /// A boolean, or a mapping that specifies the ordering key.
    Ordered,
    /// A preset, or a mapping that specifies where a hook's dedupe key is found.
    Dedupe,
    /// A rate per second, greater than 0 and at most `max`. May be fractional.
    Rate {
        max: u64,
    },
    /// A mapping of rates and bursts, or `null`.
    Limit,
    /// Like `Limit`, with the additional field `overload_share_percent`.
    TenantLimit,
    /// Any mapping.
    Object,
}

/// One day: the bound of timeouts and delays. It also ensures that the sum of two cannot overflow.
const MAX_MS: u64 = 86_400_000;
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
/// The bound of memory budgets.
const MAX_BUDGET_BYTES: u64 = 1 << 40;
const MANY: u64 = 1_000_000;
/// The bound of dedupe keys. More would fill a 2 TB disk.
const MAX_KEYS: u64 = 10_000_000_000;

const MS: Kind = over_zero(MAX_MS);
const MS_OR_ZERO: Kind = Kind::Whole { min: 0, max: MAX_MS };

const WRITE_BUFFER: Kind = Kind::Whole { min: 65_536, max: 64 * GIB };
const OWN_WRITE_BUFFER: Kind = Kind::WholeOrNull { min: 65_536, max: 64 * GIB };

/// The minimum is HTTP/2's initial window size, and a window above the maximum gains nothing.
const WINDOW: Kind = Kind::Whole { min: 65_535, max: 16 * MIB };

/// A share from 0 to 1. Unlike other rates it may be 0, and has no period.
pub(super) const RATIO: Kind = Kind::Rate { max: 1 };

const ACCESS: Kind = Kind::Word(&["allow", "deny"]);

const fn over_zero(max: u64) -> Kind {
    Kind::Whole { min: 1, max }
}

/// Every leaf key. In a pattern, `*` matches any name and `[]` matches any list index.
pub static KEYS: LazyLock<Vec<(String, Kind)>> = LazyLock::new(|| {
    let own = OWN_KEYS
        .iter()
        .chain(intake::KEYS)
        .chain(sinks::KEYS)
        .map(|(key, kind)| ((*key).to_owned(), *kind));
    let claims = claim_check::KEYS.iter().map(|(key, kind)| ((*key).to_owned(), *kind));
    own.chain(sinks::of_lifecycle()).chain(stores::keys()).chain(claims).collect()
});

/// All keys except those in the modules `sinks` and `stores`.
#[rustfmt::skip]
const OWN_KEYS: &[(&str, Kind)] = &[
    ("node.roles[]", Kind::Word(&["edge", "dispatch", "storage", "claim_check"])),
    ("node.instance", Kind::Text),
    ("node.data_dir", Kind::Text),
    ("node.runtime_workers", Kind::WholeOrNull { min: 1, max: 1_024 }),
    ("node.dispatch_workers", Kind::WholeOrNull { min: 0, max: 1_024 }),
    ("log.level", Kind::Word(&["debug", "info", "warning", "error"])),
    ("log.format", Kind::Word(&["text", "json"])),
    ("http.port", Kind::Port),
    ("http.ip", Kind::Ip),
    ("http.max_body_bytes", over_zero(256 * MIB)),
    ("http.routing", Kind::Word(&["path", "tenant_path"])),
    ("http.prefix", Kind::Text),
    ("http.header_timeout_ms", MS),
    ("http.body_timeout_ms", MS),
    ("http.idle_timeout_ms", MS),
    ("http.max_connections", over_zero(MANY)),
    ("http.max_body_memory_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("http.max_headers", over_zero(1_000)),
    // The HTTP parser does not accept a buffer below 8 KiB.
    ("http.max_header_bytes", Kind::Whole { min: 8_192, max: MIB }),
    ("http.trusted_proxies[]", Kind::Text),
    ("http.store_headers.drop[]", Kind::Text),
    ("http.store_headers.hash[]", Kind::Text),
    ("http.store_headers.drop_query[]", Kind::Text),
    ("http.http2.enabled", Kind::Flag),
    ("http.http2.max_streams", over_zero(10_000)),
    ("http.http2.stream_window_bytes", WINDOW),
    ("http.http2.connection_window_bytes", WINDOW),
    ("http.http2.max_frame_bytes", Kind::Whole { min: 16_384, max: 16 * MIB - 1 }),
    ("http.http2.max_resets", over_zero(MANY)),
    ("http.tls.cert_file", Kind::TextOrNull),
    ("http.tls.key_file", Kind::TextOrNull),
    ("http.tls.client_ca_file", Kind::TextOrNull),
    ("http.tls.client_auth", Kind::Word(&["optional", "required"])),
    ("http.tls.handshake_timeout_ms", MS),
    ("http.tls.reload_interval_ms", MS),
    ("admin.enabled", Kind::Flag),
    ("admin.port", Kind::Port),
    ("admin.ip", Kind::Ip),
    ("admin.gauge_interval_ms", MS),
    ("admin.tokens[].name", Kind::Text),
    ("admin.tokens[].token", Kind::Secret),
    ("admin.tokens[].scopes[]", Kind::Text),
    ("admin.allowed_hosts[]", Kind::Text),
    ("admin.tls.cert_file", Kind::TextOrNull),
    ("admin.tls.key_file", Kind::TextOrNull),
    ("admin.tls.client_ca_file", Kind::TextOrNull),
    ("admin.tls.client_auth", Kind::Word(&["optional", "required"])),
    ("admin.tls.handshake_timeout_ms", MS),
    ("admin.tls.reload_interval_ms", MS),
    ("control.socket", Kind::TextOrNull),
    ("control.allow_crash", Kind::Flag),
    ("metrics.detail", Kind::Word(&["none", "tenant", "source"])),
    ("tracing.enabled", Kind::Flag),
    ("tracing.otlp_endpoint", Kind::Text),
    ("tracing.sample_ratio", RATIO),
    ("tracing.max_queue_spans", over_zero(MANY)),
    ("tracing.flush_timeout_ms", MS),
    ("wal.type", Kind::Word(&["disk", "dual", "none"])),
    ("wal.publish_timeout_ms", over_zero(600_000)),
    ("wal.max_inflight", over_zero(MANY)),
    ("wal.max_inflight_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("wal.sink_concurrency", over_zero(MANY)),
    ("wal.breaker_failures", Kind::Whole { min: 0, max: MANY }),
    ("wal.breaker_open_ms", MS),
    ("health.sink_error_window_ms", MS_OR_ZERO),
    ("batcher.partitions", over_zero(64)),
    ("batcher.max_batch", over_zero(65_536)),
    ("batcher.max_delay_ms", MS_OR_ZERO),
    ("batcher.busy_delay_ms", Kind::Whole { min: 0, max: 100 }),
    ("batcher.max_queue", over_zero(10 * MANY)),
    ("batcher.max_queue_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("batcher.tenant_share_percent", over_zero(100)),
    ("batcher.group_commit_max_bytes", over_zero(GIB)),
    ("batcher.group_commit_max_records", over_zero(MANY)),
    ("batcher.group_commit_delay_ms", MS_OR_ZERO),
    ("batcher.start_deadline_ms", MS),
    ("batcher.stall_ms", MS),
    ("batcher.max_unsynced_groups", over_zero(1_024)),
    ("queue.value_version", Kind::Whole { min: 0, max: 1 }),
    ("queue.dlq.max_rows", Kind::WholeOrNull { min: 1, max: MAX_KEYS }),
    ("queue.dlq.max_bytes", Kind::WholeOrNull { min: 1, max: 1 << 50 }),
    ("queue.dlq.retention_days", over_zero(36_500)),
    ("queue.rocksdb.block_cache_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("queue.rocksdb.bloom_bits_per_key", Kind::Whole { min: 0, max: 64 }),
    ("queue.rocksdb.max_open_files", Kind::Whole { min: 64, max: MANY }),
    ("queue.rocksdb.write_buffer_bytes", WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.default_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.hooks_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.deliveries_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.index_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.archive_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.quarantine_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.audit_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.tenants_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.write_buffers.counters_bytes", OWN_WRITE_BUFFER),
    ("queue.rocksdb.compaction_style", Kind::Word(&["level", "universal"])),
    ("queue.rocksdb.rate_limit_bytes_per_s", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("queue.rocksdb.max_background_jobs", over_zero(64)),
    ("store.open_deadline_ms", MS),
    ("store.reopen_min_interval_ms", MS),
    ("store.reopen_backoff_ms", MS),
    ("store.reopen_max_backoff_ms", MS),
    ("store.fence_deadline_ms", MS),
    ("store.scrub_bytes_per_s", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("store.scrub_interval_ms", over_zero(366 * MAX_MS)),
    ("store.reserve_bytes", Kind::Whole { min: 0, max: 64 * GIB }),
    ("store.min_free_bytes", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("store.resume_free_bytes", Kind::Whole { min: 0, max: MAX_BUDGET_BYTES }),
    ("dedupe.max_entries", over_zero(MAX_KEYS)),
    ("dedupe.max_entries_per_tenant", over_zero(MAX_KEYS)),
    ("dedupe.sweep_interval_ms", MS),
    ("dedupe.sweep_chunk", over_zero(10_000)),
    ("tenants.max", over_zero(u32::MAX as u64)),
    ("rate_limits.default", Kind::Limit),
    ("rate_limits.tenants.*", Kind::TenantLimit),
    ("rate_limits.client_ip", Kind::Limit),
    ("rate_limits.node", Kind::Limit),
    ("quarantine.burst", over_zero(MANY)),
    ("quarantine.rate", Kind::Rate { max: MANY }),
    ("quarantine.max_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("quarantine.retention_days", Kind::WholeOrNull { min: 1, max: 36_500 }),
    ("audit.retention_days", over_zero(36_500)),
    ("audit.max_rows", over_zero(MAX_KEYS)),
    ("audit.max_bytes", over_zero(1 << 50)),
    ("audit.outbox_max_backlog", over_zero(MAX_KEYS)),
    ("dispatch.batch", over_zero(100_000)),
    ("dispatch.concurrency", over_zero(100_000)),
    ("dispatch.max_stalled", Kind::WholeOrNull { min: 1, max: 10 * MANY }),
    ("dispatch.max_inflight", over_zero(10 * MANY)),
    ("dispatch.max_inflight_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("dispatch.attempt_timeout_ms", MS),
    ("dispatch.sink_concurrency", Kind::WholeOrNull { min: 1, max: 100_000 }),
    ("dispatch.breaker_failures", Kind::Whole { min: 0, max: MANY }),
    ("dispatch.breaker_open_ms", MS),
    ("dispatch.breaker_max_open_ms", MS),
    ("dispatch.retry.base_ms", MS),
    ("dispatch.retry.max_ms", MS),
    ("dispatch.retry.max_attempts", over_zero(MANY)),
    ("dispatch.retry.jitter", Kind::Flag),
    ("dispatch.tenants.share_percent", over_zero(100)),
    ("dispatch.tenants.start_percent", over_zero(100)),
    ("dispatch.tenants.max_inflight", Kind::WholeOrNull { min: 1, max: 10 * MANY }),
    ("dispatch.tenants.default_weight", over_zero(100)),
    ("dispatch.tenants.weights.*", over_zero(100)),
    ("egress.allow_http", Kind::Flag),
    ("egress.allow_private", Kind::Flag),
    ("egress.allow[]", Kind::Text),
    ("egress.proxy", Kind::SecretOrNull),
    ("egress.no_proxy", Kind::TextOrNull),
    ("egress.proxy_dns", Kind::Flag),
    ("egress.api_tls_dir", Kind::TextOrNull),
    ("shutdown.lame_duck_ms", MS_OR_ZERO),
    ("shutdown.drain_ms", MS_OR_ZERO),
    ("source_store.type", Kind::Word(&["static", "persistent", "redis"])),
    ("source_store.max_sources", over_zero(100_000)),
    ("source_store.url", Kind::SecretOrNull),
    ("source_store.tls.ca_file", Kind::TextOrNull),
    ("source_store.tls.cert_file", Kind::TextOrNull),
    ("source_store.tls.key_file", Kind::TextOrNull),
    ("source_store.namespace", Kind::TextOrNull),
    ("source_store.tick_ms", MS),
    ("source_store.timeout_ms", MS),
    ("source_store.load_timeout_ms", MS),
    ("secrets.kek", Kind::SecretOrNull),
    ("secrets.kek_previous", Kind::Secrets),
    ("secrets.kek_provider", Kind::Secrets),
    ("secrets.kek_provider_timeout_ms", MS),
    ("secrets.allow_undecryptable", Kind::Flag),
    ("routes.enabled", Kind::Flag),
    ("routes.max_routes", over_zero(100_000)),
    ("routes.log_sample", Kind::Whole { min: 0, max: MANY }),
    ("routes.ip_denied_status", Kind::Whole { min: 403, max: 404 }),
    ("routes.trusted_proxies[]", Kind::Text),
    ("routes.ip_rules.default", ACCESS),
    ("routes.ip_rules.rules[].action", ACCESS),
    ("routes.ip_rules.rules[].cidr", Kind::Text),
    ("routes.seed[].id", Kind::Text),
    ("routes.seed[].path", Kind::Text),
    ("routes.seed[].methods[]", Kind::Text),
    ("routes.seed[].enabled", Kind::Flag),
    ("routes.seed[].ip_rules[].action", ACCESS),
    ("routes.seed[].ip_rules[].cidr", Kind::Text),
    ("routes.seed[].metadata", Kind::Object),
    ("routes.admin.port", Kind::Port),
    ("routes.admin.ip", Kind::Ip),
    ("sources.*.tenant", Kind::Text),
    ("sources.*.enabled", Kind::Flag),
    ("sources.*.verify.type", Kind::Word(&["none", "adyen", "discord", "github", "hubspot", "intercom", "linear", "meta", "paddle", "sendgrid", "shopify", "slack", "square", "standard_webhooks", "stream", "stripe", "svix", "twilio", "twitter", "zendesk", "hmac", "ed25519", "ecdsa_p256", "rsa", "bearer", "mtls", "basic"])),
    ("sources.*.verify.secret", Kind::Secrets),
    ("sources.*.verify.public_key", Kind::Secrets),
    ("sources.*.verify.tolerance_seconds", Kind::Whole { min: 1, max: MAX_MS / 1_000 }),
    ("sources.*.verify.url", Kind::Text),
    ("sources.*.verify.signed_body", Kind::Word(&["received", "inflated"])),
    ("sources.*.verify.signature_header", Kind::Text),
    ("sources.*.verify.signed", Kind::Text),
    ("sources.*.verify.parse", Kind::Word(&["whole", "csv_pairs", "space_versions"])),
    ("sources.*.verify.sig_prefix", Kind::Text),
    ("sources.*.verify.sig_key", Kind::Text),
    ("sources.*.verify.separator", Kind::Word(&[",", ";"])),
    ("sources.*.verify.version", Kind::Text),
    ("sources.*.verify.hash", Kind::Word(&["sha256", "sha512", "sha1"])),
    ("sources.*.verify.encoding", Kind::Word(&["hex", "base64"])),
    ("sources.*.verify.secret_decode", Kind::Word(&["raw", "whsec_base64", "base64", "hex"])),
    ("sources.*.verify.padding", Kind::Word(&["pkcs1v15", "pss"])),
    ("sources.*.verify.timestamp_header", Kind::Text),
    ("sources.*.verify.timestamp_pair", Kind::Text),
    ("sources.*.verify.timestamp_json", Kind::Text),
    ("sources.*.verify.timestamp_format", Kind::Word(&["seconds", "milliseconds", "rfc3339"])),
    ("sources.*.verify.token_header", Kind::Text),
    ("sources.*.verify.peers", Kind::Secrets),
    ("sources.*.on_verify_failure", Kind::Word(&["reject", "quarantine", "accept_flag"])),
    ("sources.*.handshake.type", Kind::Word(&["asana", "cloudevents", "discord", "dropbox", "event_grid", "mailchimp", "meta", "microsoft_graph", "okta", "slack", "standard_webhooks", "trello", "twitter_crc", "woocommerce", "zoom"])),
    ("sources.*.handshake.verify_token", Kind::Secrets),
    ("sources.*.response.status", Kind::Whole { min: 200, max: 299 }),
    ("sources.*.response.body", Kind::Text),
    ("sources.*.response.content_type", Kind::Text),
    ("sources.*.methods[]", Kind::Word(&["POST", "PUT", "PATCH", "DELETE", "GET"])),
    ("sources.*.max_body_bytes", over_zero(256 * MIB)),
    ("sources.*.dedupe", Kind::Dedupe),
    ("sources.*.forward_headers[]", Kind::Text),
    ("sources.*.store_headers.drop[]", Kind::Text),
    ("sources.*.store_headers.hash[]", Kind::Text),
    ("sources.*.store_headers.drop_query[]", Kind::Text),
    ("sources.*.trust_url_tenant", Kind::Flag),
    ("sources.*.rate_limit", Kind::Limit),
];

/// Ankusa keys and sections that this release does not implement. They are reported as such, not as unknown.
const LATER_KEYS: &[&str] = &["metrics", "sources.*.retry"];

/// Ankusa keys that do not apply to this implementation, each with its error message.
const MEANINGLESS_KEYS: &[(&str, &str)] = &[
    (
        "routes.cache",
        "does not apply: every route is in memory, and changes take effect immediately",
    ),
    ("routes.store", "does not apply: routes are kept in the node's own store"),
];

/// Values of Ankusa keys that this release does not implement.
const LATER_WORDS: &[(&str, &[&str])] = &[("claim_check.auth.mode", &["jwt"])];

/// The fields of a rate limit, with their types.
pub(super) const LIMIT_FIELDS: &[(&str, Kind)] = &[
    ("rate", Kind::Rate { max: MAX_HOOKS }),
    ("burst", over_zero(MAX_HOOKS)),
    ("bytes_rate", over_zero(MAX_BYTES_RATE)),
    ("bytes_burst", over_zero(MAX_BYTES_BURST)),
    ("overload_share_percent", over_zero(100)),
];
