//! Section `wal`, and the settings that direct mode (`wal.type: none`) rejects or ignores.

use ankusa_actors::direct::DirectConfig;
use ankusa_actors::model::sink_spec::{SinkKind, SinkSpec};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::ports::BlobScope;
use serde::{Deserialize, Serialize};

use super::Warnings;
use crate::config::error::Findings;
use crate::config::key::{child, element};
use crate::config::schema::{Kind, MANY, MAX_BUDGET_BYTES, MS, over_zero};
use crate::config::{Block, Config, ConfigError, NamedStore, Role};

/// The keys of a sink that need a queue, each with the reason.
const QUEUE_KEYS: [(&str, &str); 6] = [
    ("ordered", "concurrent requests are published in any order"),
    (
        "enabled",
        "there is no dead-letter queue for a disabled sink's hooks; remove the sink, or disable the source",
    ),
    ("retry", "the provider retries, not the node"),
    ("permanent_statuses", "every failure is a 503, and there is no dead-letter queue"),
    ("rate_limit", "no hook can wait for the sink; set the source's rate_limit"),
    ("delay_ms", "each hook is published within its request, so none can wait"),
];

/// `wal.type`: the storage that makes an accepted hook durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WalType {
    /// The local store, with an fsync before the ack.
    #[default]
    Disk,
    /// The local store and the intake log.
    Dual,
    /// The sinks, which the request publishes to.
    None,
}

impl WalType {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Disk => "disk",
            Self::Dual => "dual",
            Self::None => "none",
        }
    }
}

/// Section `wal`. Its other keys apply only to the type `none`: see [`DirectConfig`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct WalConfig {
    #[serde(rename = "type")]
    pub kind: WalType,
    pub publish_timeout_ms: u64,
    pub max_inflight: usize,
    pub max_inflight_bytes: usize,
    pub sink_concurrency: usize,
    pub breaker_failures: u32,
    pub breaker_open_ms: u64,
}

impl Default for WalConfig {
    fn default() -> Self {
        let direct = DirectConfig::default();
        Self {
            kind: WalType::default(),
            publish_timeout_ms: direct.publish_timeout_ms,
            max_inflight: direct.max_inflight,
            max_inflight_bytes: direct.max_inflight_bytes,
            sink_concurrency: direct.sink_concurrency,
            breaker_failures: direct.breaker_failures,
            breaker_open_ms: direct.breaker_open_ms,
        }
    }
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("type", Kind::Word(&["disk", "dual", "none"])),
    ("publish_timeout_ms", over_zero(600_000)),
    ("max_inflight", over_zero(MANY)),
    ("max_inflight_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("sink_concurrency", over_zero(MANY)),
    ("breaker_failures", Kind::Whole { min: 0, max: MANY }),
    ("breaker_open_ms", MS),
];

impl Config {
    /// Returns the settings of direct mode, or `None` in another mode.
    pub(crate) fn direct(&self) -> Option<DirectConfig> {
        let wal = &self.wal;
        (wal.kind == WalType::None).then_some(DirectConfig {
            publish_timeout_ms: wal.publish_timeout_ms,
            max_inflight: wal.max_inflight,
            max_inflight_bytes: wal.max_inflight_bytes,
            sink_concurrency: wal.sink_concurrency,
            breaker_failures: wal.breaker_failures,
            breaker_open_ms: wal.breaker_open_ms,
            sink_error_window_ms: self.health.sink_error_window_ms,
        })
    }
}

/// Removes the roles that need a queue. `is_explicit` is whether `node.roles` is set.
pub(in crate::config) fn drop_queue_roles(
    config: &mut Config,
    is_explicit: bool,
    findings: &mut Findings,
) {
    if config.wal.kind != WalType::None {
        return;
    }
    for role in [Role::Dispatch, Role::Storage] {
        if config.node.roles.remove(&role) && is_explicit {
            let text =
                format!("{} has no effect: wal.type is none, so there is no queue", role.as_str());
            findings.warn("node.roles", text);
        }
    }
}

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let Some(direct) = config.direct() else { return };
    if config.node.roles.is_empty() {
        let text = "must include edge: wal.type none runs neither dispatch nor storage";
        errors.push(ConfigError::at("node.roles", text));
    }

    // Otherwise the largest body is always rejected with `overload`, which providers keep retrying.
    let body_bytes = config.http.max_body_bytes;
    if direct.max_inflight_bytes < body_bytes {
        let bound = format!(">= http.max_body_bytes ({body_bytes})");
        let got = direct.max_inflight_bytes.to_string();
        errors.push(ConfigError::must("wal.max_inflight_bytes", bound, got));
    }
}

pub(super) fn unsupported(key: String, why: &str) -> ConfigError {
    ConfigError::at(key, format!("is not supported with wal.type none: {why}"))
}

/// Returns the errors of a source in direct mode. `key` is its path in the configuration, or empty for the API.
pub(crate) fn source_errors(key: &str, source: &SourceSpec) -> Vec<ConfigError> {
    let mut errors = Vec::new();

    if source.dedupe.is_some() {
        let why =
            "the node stores no keys; deduplicate in the consumer, by the provider's event id";
        errors.push(unsupported(child(key, "dedupe"), why));
    }
    if source.catch_up.is_some() {
        errors.push(unsupported(child(key, "catch_up"), "it needs dedupe keys"));
    }

    let list = child(key, "sinks");
    if !source.sinks.is_empty() && !source.sinks.iter().any(SinkSpec::is_durable) {
        let text =
            "must include a durable sink with wal.type none: log and redis do not store a hook";
        errors.push(ConfigError::at(&list, text));
    }
    for (at, sink) in source.sinks.iter().enumerate() {
        if sink.pull().is_some() {
            errors.push(unsupported(element(&list, at), "a pull sink needs the node's queue"));
            continue;
        }
        errors.extend(sink_errors(&element(&list, at), sink));
    }
    errors
}

/// Returns an error for each key of the sink at `key` that needs the queue.
pub(super) fn sink_errors(key: &str, sink: &SinkSpec) -> impl Iterator<Item = ConfigError> {
    // Every type of sink serializes these keys only if they differ from their defaults.
    let given = serde_json::to_value(sink).unwrap_or_default();
    let keys = QUEUE_KEYS.into_iter().filter(move |(name, _)| given.get(name).is_some());
    keys.map(move |(name, why)| unsupported(child(key, name), why))
}

/// Whether a node in direct mode may check bodies in.
pub(super) fn writes_claims(config: &Config) -> bool {
    let mut sinks = config.sinks();
    config.wal.kind == WalType::None && sinks.any(|sink| matches!(sink.kind(), SinkKind::Broker(_)))
}

pub(super) fn warn_about_other_modes(config: &Config, warnings: &mut Warnings) {
    if config.wal.kind != WalType::None {
        let keys = [
            "wal.publish_timeout_ms",
            "wal.max_inflight",
            "wal.max_inflight_bytes",
            "wal.sink_concurrency",
            "wal.breaker_failures",
            "wal.breaker_open_ms",
            "health.sink_error_window_ms",
        ];
        warnings.unused(&keys, "wal.type is not none");
        return;
    }

    let keys = ["batcher", "dedupe", "tenants", "queue.dlq"];
    warnings.unused(&keys, "wal.type is none, so there is no queue");
    if config.lifecycle.is_none() {
        warnings.unused(&["dispatch"], "wal.type is none, so the section wal has the limits");
    }
}

/// Reports timeouts that end a publish earlier than another setting suggests, and claims that need the node's volume.
pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    let Some(DirectConfig { publish_timeout_ms: deadline, .. }) = config.direct() else {
        return;
    };

    if config.shutdown.drain_ms < deadline {
        let text = format!(
            "is less than wal.publish_timeout_ms ({deadline}): a stop can cut off a publish"
        );
        warnings.warn("shutdown.drain_ms", text);
    }

    let is_on_volume = |named: &NamedStore<'_>| {
        named.scope == BlobScope::Claims
            && matches!(&named.store.block, Block::Local(local) if local.root.is_none())
    };
    if writes_claims(config) && config.object_stores().iter().any(is_on_volume) {
        let text = "is in node.data_dir, so the bodies over inline_max_bytes are lost with this node's volume; use a bucket";
        warnings.warn("claim_check.store", text);
    }

    for (id, source) in &config.sources {
        for (at, sink) in source.sinks.iter().enumerate() {
            if matches!(sink.kind(), SinkKind::Http(http) if http.timeout_ms > deadline) {
                let key = format!("{}.sinks[{at}].timeout_ms", child("sources", id));
                warnings
                    .warn(&key, format!("has no effect above wal.publish_timeout_ms ({deadline})"));
            }
        }
    }
}
