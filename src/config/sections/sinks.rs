//! The keys of a sink, in `sources`, `destinations` and `lifecycle`.

use ankusa_actors::model::pull::MAX_LEASE_MS;
use ankusa_actors::model::rate_limit::MAX_HOOKS;
use ankusa_actors::model::retry::Retries;
use ankusa_actors::model::sink_policy::{MAX_COUNT, MAX_DELAY_MS, MAX_RETRY_MS, timeout_conflict};
use ankusa_actors::model::sink_spec::broker::MAX_MESSAGE_BYTES;
use ankusa_actors::model::sink_spec::{
    BrokerSinkSpec, KEYS_OF_SOURCE, MAX_RESPONSE_BYTES, MAX_TIMEOUT_MS, PullSpec,
};
use serde_json::{Map, Value};

use crate::config::schema::{Kind, MANY, MAX_BUDGET_BYTES, MS_OR_ZERO, over_zero};

/// The values of `type`.
pub(in crate::config) const TYPES: &[&str] =
    &["http", "log", "kafka", "nats", "rabbitmq", "redis", "sqs", "google_pubsub", "pull"];

/// The values of a Pub/Sub sink's `auth`. The table has the mapping of the same name, which NATS and HTTP use.
pub(in crate::config) const PUBSUB_AUTH: &[&str] =
    &["metadata", "service_account", "token", "none"];

/// The values of an HTTP sink's `auth.type`.
pub(in crate::config) const AUTH_TYPES: &[&str] = &["oauth2", "aws_sigv4", "google_id_token"];

const MESSAGE_BYTES: Kind = over_zero(MAX_MESSAGE_BYTES);

const COMMON: &str = "type name enabled ordered filter delay_ms";
const BROKER: &str = "tls concurrency rate_limit retry inline_max_bytes idle_timeout_ms";
const BATCH: &str = "batch batch_linger_ms batch_max_entries batch_max_bytes batch_queue_max batch_queue_max_bytes \
                     batch_queue_tenant_max batch_max_inflight";

/// The keys of one type of sink, or of its `auth`.
pub(in crate::config) struct SinkKeys {
    pub(in crate::config) required: Vec<&'static str>,
    /// All accepted keys, in the order in which errors list them. Empty if the type is unknown.
    pub(in crate::config) known: Vec<&'static str>,
}

impl SinkKeys {
    /// The keys of a mapping whose `type` is missing or invalid.
    pub(in crate::config) fn without_type() -> Self {
        Self { required: vec!["type"], known: Vec::new() }
    }

    /// The keys of a sink that refers to a destination.
    pub(in crate::config) fn of_reference() -> Self {
        let known = [&["destination"][..], &KEYS_OF_SOURCE, &["accepted_responses"]].concat();
        Self { required: vec!["destination"], known }
    }
}

/// Returns the keys of the type of sink `kind`.
pub(in crate::config) fn keys_of(kind: &str) -> SinkKeys {
    // Each string is a list of keys, separated by spaces.
    let (required, optional, shared): (&str, &str, &[&str]) = match kind {
        "http" => (
            "url",
            "method headers timeout_ms as_provider keep_host secret allow_unsigned auth max_response_bytes permanent_statuses accepted_responses transform",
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
        "pull" => ("name", "visibility_timeout_ms expire_after_ms retry", &[]),
        _log => ("", "", &[]),
    };

    let mut known: Vec<_> = COMMON.split_whitespace().collect();
    // `COMMON` already has `name`.
    known.extend(required.split_whitespace().filter(|key| *key != "name"));
    known.extend(optional.split_whitespace());
    known.extend(shared.iter().flat_map(|keys| keys.split_whitespace()));
    SinkKeys { required: required.split_whitespace().collect(), known }
}

/// Like [`keys_of`], for the mapping `auth` of a sink. No keys are known if `auth_kind` is needed and missing.
pub(in crate::config) fn auth_keys_of(kind: Option<&str>, auth_kind: Option<&str>) -> SinkKeys {
    let (required, optional) = match (kind, auth_kind) {
        (Some("nats"), _) => ("", "username password token nkey_seed jwt"),
        (Some("http"), Some("oauth2")) => {
            ("type token_url client_id client_secret", "client_auth scopes audience resource tls")
        }
        (Some("http"), Some("aws_sigv4")) => {
            ("type", "service region access_key_id secret_access_key session_token")
        }
        (Some("http"), Some("google_id_token")) => ("type", "audience service_account_key"),
        (Some("http"), _) => return SinkKeys::without_type(),
        _other => ("", ""),
    };
    SinkKeys {
        required: required.split_whitespace().collect(),
        known: required.split_whitespace().chain(optional.split_whitespace()).collect(),
    }
}

/// Returns a warning for an unknown `type`, and for each key that no type of sink has. Each starts with the key.
pub(crate) fn unknown_in_sink(sink: &Map<String, Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    let kind = sink.get("type").and_then(Value::as_str).unwrap_or_default();
    if kind.is_empty() && sink.contains_key("destination") {
        warnings.push("destination: the configuration has no such destination".to_owned());
    } else if !TYPES.contains(&kind) {
        warnings.push(format!("type: must be one of {}", TYPES.join(", ")));
    }

    let known: Vec<&str> =
        TYPES.iter().flat_map(|kind| keys_of(kind).known).chain(["destination"]).collect();
    for key in sink.keys().filter(|key| !known.contains(&key.as_str())) {
        warnings.push(format!("{key}: unknown key"));
    }
    warnings
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("type", Kind::Word(TYPES)),
    ("name", Kind::Text),
    ("url", Kind::Secret),
    ("enabled", Kind::Flag),
    ("method", Kind::Word(&["post", "put", "patch"])),
    ("headers.*", Kind::Secret),
    ("timeout_ms", over_zero(MAX_TIMEOUT_MS)),
    ("secret", Kind::Secrets),
    ("allow_unsigned", Kind::Flag),
    ("as_provider", Kind::Flag),
    ("keep_host", Kind::Flag),
    ("auth.type", Kind::Word(AUTH_TYPES)),
    ("auth.token_url", Kind::Text),
    ("auth.client_id", Kind::Text),
    ("auth.client_secret", Kind::Secret),
    ("auth.client_auth", Kind::Word(&["basic", "post"])),
    ("auth.scopes[]", Kind::Text),
    ("auth.audience", Kind::TextOrNull),
    ("auth.resource", Kind::TextOrNull),
    ("auth.tls.ca_file", Kind::TextOrNull),
    ("auth.tls.cert_file", Kind::TextOrNull),
    ("auth.tls.key_file", Kind::TextOrNull),
    ("auth.service", Kind::TextOrNull),
    ("auth.region", Kind::TextOrNull),
    ("auth.access_key_id", Kind::SecretOrNull),
    ("auth.secret_access_key", Kind::SecretOrNull),
    ("auth.session_token", Kind::SecretOrNull),
    ("auth.service_account_key", Kind::SecretOrNull),
    ("max_response_bytes", Kind::Whole { min: 0, max: MAX_RESPONSE_BYTES as u64 }),
    ("ordered", Kind::Ordered),
    ("filter", Kind::Object),
    ("delay_ms", Kind::Whole { min: 0, max: MAX_DELAY_MS }),
    ("transform.body", Kind::Text),
    ("transform.content_type", Kind::TextOrNull),
    ("transform.headers.*", Kind::Secret),
    ("tls.ca_file", Kind::TextOrNull),
    ("tls.cert_file", Kind::TextOrNull),
    ("tls.key_file", Kind::TextOrNull),
    ("concurrency", Kind::WholeOrNull { min: 1, max: MAX_COUNT as u64 }),
    ("rate_limit.rate", Kind::Rate { max: MAX_HOOKS }),
    ("rate_limit.burst", Kind::WholeOrNull { min: 1, max: MAX_HOOKS }),
    ("permanent_statuses[]", Kind::Whole { min: 300, max: 599 }),
    ("accepted_responses[].status", Kind::Whole { min: 300, max: 599 }),
    ("accepted_responses[].contains", Kind::Text),
    ("retry.base_ms", over_zero(MAX_RETRY_MS)),
    ("retry.max_ms", over_zero(MAX_RETRY_MS)),
    ("retry.max_attempts", over_zero(MAX_COUNT as u64)),
    ("retry.jitter", Kind::Flag),
    ("retry.max_elapsed_ms", over_zero(Retries::MAX_ELAPSED_MS)),
    ("visibility_timeout_ms", over_zero(MAX_LEASE_MS)),
    ("expire_after_ms", Kind::WholeOrNull { min: 1, max: PullSpec::MAX_EXPIRY_MS }),
    ("inline_max_bytes", Kind::Whole { min: 0, max: MAX_MESSAGE_BYTES }),
    ("idle_timeout_ms", MS_OR_ZERO),
    ("publish_timeout_ms", over_zero(MAX_TIMEOUT_MS)),
    ("max_message_bytes", MESSAGE_BYTES),
    ("brokers[]", Kind::Text),
    ("topic", Kind::Text),
    ("key", Kind::TextOrNull),
    ("partitioner", Kind::Word(&["murmur2", "phash2"])),
    ("max_record_bytes", MESSAGE_BYTES),
    ("ssl", Kind::Flag),
    ("sasl.mechanism", Kind::Word(&["plain", "scram_sha_256", "scram_sha_512"])),
    ("sasl.username", Kind::Text),
    ("sasl.password", Kind::Secret),
    ("servers[]", Kind::Text),
    ("subject", Kind::Text),
    ("auth.username", Kind::TextOrNull),
    ("auth.password", Kind::SecretOrNull),
    ("auth.token", Kind::SecretOrNull),
    ("auth.nkey_seed", Kind::SecretOrNull),
    ("auth.jwt", Kind::SecretOrNull),
    ("exchange", Kind::Text),
    ("exchange_type", Kind::Word(&["topic", "direct", "fanout", "headers"])),
    ("routing_key", Kind::TextOrNull),
    ("max_inflight", over_zero(65_535)),
    ("channel", Kind::Text),
    ("queue_url", Kind::Text),
    ("region", Kind::TextOrNull),
    ("endpoint", Kind::TextOrNull),
    ("message_group_id", Kind::TextOrNull),
    ("access_key_id", Kind::SecretOrNull),
    ("secret_access_key", Kind::SecretOrNull),
    ("session_token", Kind::SecretOrNull),
    ("project", Kind::Text),
    ("token", Kind::SecretOrNull),
    ("service_account_key", Kind::SecretOrNull),
    ("batch", Kind::Flag),
    ("batch_linger_ms", Kind::Whole { min: 0, max: 60_000 }),
    ("batch_max_entries", over_zero(1_000)),
    ("batch_max_bytes", over_zero(7_500_000)),
    ("batch_queue_max", over_zero(MANY)),
    ("batch_queue_max_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("batch_queue_tenant_max", over_zero(MANY)),
    ("batch_max_inflight", Kind::WholeOrNull { min: 1, max: 100_000 }),
];

/// Returns the warnings about a valid broker sink, each of which starts with a key of the sink.
pub(super) fn broker_warnings(sink: &BrokerSinkSpec, attempt_timeout_ms: u64) -> Vec<String> {
    let mut warnings = Vec::new();

    let (timeout_key, timeout_ms) = sink.broker.timeout_ms();
    if let Some(text) = timeout_conflict(timeout_ms, attempt_timeout_ms) {
        // The text calls the sink's key `timeout_ms`. Rename that, but not `dispatch.attempt_timeout_ms`.
        let text = text.replace(" timeout_ms", &format!(" {timeout_key}"));
        warnings.push(text.replacen("timeout_ms", timeout_key, 1));
    }

    let (size_key, max_bytes) = sink.broker.max_message_bytes();
    if sink.inline_max_bytes > max_bytes {
        warnings.push(format!(
            "inline_max_bytes ({}) exceeds {size_key} ({max_bytes}): a body between the two sizes is dead-lettered \
             instead of being sent as a claim",
            sink.inline_max_bytes
        ));
    }
    warnings
}
