//! The schema of a sink.

use ankusa_actors::model::rate_limit::MAX_HOOKS;
use ankusa_actors::model::sink_policy::{MAX_COUNT, MAX_RETRY_MS};
use ankusa_actors::model::sink_spec::broker::MAX_MESSAGE_BYTES;
use ankusa_actors::model::sink_spec::{MAX_RESPONSE_BYTES, MAX_TIMEOUT_MS};

use super::{Kind, MANY, MAX_BUDGET_BYTES, MS_OR_ZERO, over_zero};

/// The values of `type`.
pub(in crate::config) const TYPES: &[&str] =
    &["http", "log", "kafka", "nats", "rabbitmq", "redis", "sqs", "google_pubsub"];

/// The values of a Pub/Sub sink's `auth`. The table has the mapping of the same name, which NATS uses.
pub(in crate::config) const PUBSUB_AUTH: &[&str] =
    &["metadata", "service_account", "token", "none"];

const MESSAGE_BYTES: Kind = over_zero(MAX_MESSAGE_BYTES);

const COMMON: &str = "type name enabled ordered";
const BROKER: &str = "tls concurrency rate_limit retry inline_max_bytes idle_timeout_ms";
const BATCH: &str = "batch batch_linger_ms batch_max_entries batch_max_bytes batch_queue_max batch_queue_max_bytes \
                     batch_queue_tenant_max batch_max_inflight";

/// Returns the keys that a type of sink requires, and all keys that it accepts.
pub(in crate::config) fn keys_of(kind: &str) -> (Vec<&'static str>, Vec<&'static str>) {
    let (required, optional, shared): (&str, &str, &[&str]) = match kind {
        "http" => (
            "url",
            "method headers timeout_ms secret allow_unsigned max_response_bytes permanent_statuses",
            &["tls concurrency rate_limit retry"],
        ),
        "kafka" => (
            "brokers topic",
            "key partitioner publish_timeout_ms max_record_bytes ssl sasl",
            &[BROKER],
        ),
        "nats" => ("servers subject", "publish_timeout_ms max_message_bytes auth", &[BROKER]),
        "rabbitmq" => (
            "url exchange",
            "exchange_type routing_key max_inflight publish_timeout_ms max_message_bytes",
            &[BROKER],
        ),
        "redis" => ("url channel", "publish_timeout_ms max_message_bytes", &[BROKER]),
        "sqs" => (
            "queue_url",
            "region endpoint message_group_id timeout_ms max_message_bytes access_key_id secret_access_key session_token",
            &[BROKER, BATCH],
        ),
        "google_pubsub" => (
            "project topic",
            "endpoint ordering_key timeout_ms max_message_bytes auth token service_account_key",
            &[BROKER, BATCH],
        ),
        _log => ("", "", &[]),
    };
    let all = [COMMON, required, optional].into_iter().chain(shared.iter().copied());
    (required.split_whitespace().collect(), all.flat_map(str::split_whitespace).collect())
}

/// Returns the keys of `lifecycle.sinks`, which are those of a source's sinks.
pub(super) fn of_lifecycle() -> impl Iterator<Item = (String, Kind)> {
    KEYS.iter().map(|(key, kind)| (key.replacen("sources.*", "lifecycle", 1), *kind))
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("sources.*.sinks[].type", Kind::Word(TYPES)),
    ("sources.*.sinks[].name", Kind::Text),
    ("sources.*.sinks[].url", Kind::Secret),
    ("sources.*.sinks[].enabled", Kind::Flag),
    ("sources.*.sinks[].method", Kind::Word(&["post", "put", "patch"])),
    ("sources.*.sinks[].headers.*", Kind::Secret),
    ("sources.*.sinks[].timeout_ms", over_zero(MAX_TIMEOUT_MS)),
    ("sources.*.sinks[].secret", Kind::Secrets),
    ("sources.*.sinks[].allow_unsigned", Kind::Flag),
    ("sources.*.sinks[].max_response_bytes", Kind::Whole { min: 0, max: MAX_RESPONSE_BYTES as u64 }),
    ("sources.*.sinks[].ordered", Kind::Ordered),
    ("sources.*.sinks[].tls.ca_file", Kind::TextOrNull),
    ("sources.*.sinks[].tls.cert_file", Kind::TextOrNull),
    ("sources.*.sinks[].tls.key_file", Kind::TextOrNull),
    ("sources.*.sinks[].concurrency", Kind::WholeOrNull { min: 1, max: MAX_COUNT as u64 }),
    ("sources.*.sinks[].rate_limit.rate", Kind::Rate { max: MAX_HOOKS }),
    ("sources.*.sinks[].rate_limit.burst", Kind::WholeOrNull { min: 1, max: MAX_HOOKS }),
    ("sources.*.sinks[].permanent_statuses[]", Kind::Whole { min: 300, max: 599 }),
    ("sources.*.sinks[].retry.base_ms", over_zero(MAX_RETRY_MS)),
    ("sources.*.sinks[].retry.max_ms", over_zero(MAX_RETRY_MS)),
    ("sources.*.sinks[].retry.max_attempts", over_zero(MAX_COUNT as u64)),
    ("sources.*.sinks[].retry.jitter", Kind::Flag),
    ("sources.*.sinks[].inline_max_bytes", Kind::Whole { min: 0, max: MAX_MESSAGE_BYTES }),
    ("sources.*.sinks[].idle_timeout_ms", MS_OR_ZERO),
    ("sources.*.sinks[].publish_timeout_ms", over_zero(MAX_TIMEOUT_MS)),
    ("sources.*.sinks[].max_message_bytes", MESSAGE_BYTES),
    ("sources.*.sinks[].brokers[]", Kind::Text),
    ("sources.*.sinks[].topic", Kind::Text),
    ("sources.*.sinks[].key", Kind::TextOrNull),
    ("sources.*.sinks[].partitioner", Kind::Word(&["murmur2", "phash2"])),
    ("sources.*.sinks[].max_record_bytes", MESSAGE_BYTES),
    ("sources.*.sinks[].ssl", Kind::Flag),
    ("sources.*.sinks[].sasl.mechanism", Kind::Word(&["plain", "scram_sha_256", "scram_sha_512"])),
    ("sources.*.sinks[].sasl.username", Kind::Text),
    ("sources.*.sinks[].sasl.password", Kind::Secret),
    ("sources.*.sinks[].servers[]", Kind::Text),
    ("sources.*.sinks[].subject", Kind::Text),
    ("sources.*.sinks[].auth.username", Kind::TextOrNull),
    ("sources.*.sinks[].auth.password", Kind::SecretOrNull),
    ("sources.*.sinks[].auth.token", Kind::SecretOrNull),
    ("sources.*.sinks[].auth.nkey_seed", Kind::SecretOrNull),
    ("sources.*.sinks[].auth.jwt", Kind::SecretOrNull),
    ("sources.*.sinks[].exchange", Kind::Text),
    ("sources.*.sinks[].exchange_type", Kind::Word(&["topic", "direct", "fanout", "headers"])),
    ("sources.*.sinks[].routing_key", Kind::TextOrNull),
    ("sources.*.sinks[].max_inflight", over_zero(65_535)),
    ("sources.*.sinks[].channel", Kind::Text),
    ("sources.*.sinks[].queue_url", Kind::Text),
    ("sources.*.sinks[].region", Kind::TextOrNull),
    ("sources.*.sinks[].endpoint", Kind::TextOrNull),
    ("sources.*.sinks[].message_group_id", Kind::TextOrNull),
    ("sources.*.sinks[].access_key_id", Kind::SecretOrNull),
    ("sources.*.sinks[].secret_access_key", Kind::SecretOrNull),
    ("sources.*.sinks[].session_token", Kind::SecretOrNull),
    ("sources.*.sinks[].project", Kind::Text),
    ("sources.*.sinks[].token", Kind::SecretOrNull),
    ("sources.*.sinks[].service_account_key", Kind::SecretOrNull),
    ("sources.*.sinks[].batch", Kind::Flag),
    ("sources.*.sinks[].batch_linger_ms", Kind::Whole { min: 0, max: 60_000 }),
    ("sources.*.sinks[].batch_max_entries", over_zero(1_000)),
    ("sources.*.sinks[].batch_max_bytes", over_zero(7_500_000)),
    ("sources.*.sinks[].batch_queue_max", over_zero(MANY)),
    ("sources.*.sinks[].batch_queue_max_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("sources.*.sinks[].batch_queue_tenant_max", over_zero(MANY)),
    ("sources.*.sinks[].batch_max_inflight", Kind::WholeOrNull { min: 1, max: 100_000 }),
];
