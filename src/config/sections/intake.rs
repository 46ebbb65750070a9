//! Section `intake`: the node's id, and the intake log of `wal.type: dual`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ankusa_actors::intake::IntakeSettings;
use ankusa_actors::model::sink_spec::{BrokerSinkSpec, SinkKind, SinkSpec};
use ankusa_actors::model::units::millis;
use ankusa_blob::bucket_log::BucketLogSettings;
use figment::Figment;
use figment::value::{Dict, Value};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{AdapterChecks, Warnings};
use crate::config::schema::{GIB, Kind, MAX_BUDGET_BYTES, MAX_MS, over_zero};
use crate::config::{Config, ConfigError, Role, Secret, WalType};

/// The bytes that a record needs in addition to the body: the request's head, and the record's own headers.
const RECORD_MARGIN_BYTES: usize = 65_536;

/// The default and the largest `max_record_bytes` of a log in a bucket, which holds a record in one object.
const MAX_BUCKET_RECORD_BYTES: usize = 64 << 20;

/// The default of `backup.max_age_ms` with a log in a bucket, unless two intervals are longer.
const BUCKET_BACKUP_AGE_MS: u64 = 3_600_000;

/// The default of `publish_timeout_ms` with a log in a bucket. It outlasts a slow request, and most providers wait ten seconds.
const BUCKET_PUBLISH_TIMEOUT_MS: u64 = 8_000;

const MECHANISMS: [&str; 3] = ["plain", "scram_sha_256", "scram_sha_512"];

/// The keys of the dual commit are described at [`IntakeSettings`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IntakeConfig {
    /// Names this node in archive keys and in the intake log; `None` for the host name, except in dual mode.
    pub node_id: Option<String>,
    #[serde(rename = "type")]
    pub kind: IntakeType,
    pub fleet: String,
    /// `None` for `ankusa.intake.<fleet>`.
    pub topic: Option<String>,
    pub kafka: IntakeKafka,
    pub publish_timeout_ms: u64,
    pub reconcile_deadline_ms: u64,
    pub breaker_failures: u32,
    pub retry_after_s: u32,
    pub probe_ms: u64,
    pub offset_flush_ms: u64,
    pub pending: IntakePending,
    pub max_record_bytes: usize,
    pub recover_on_boot: bool,
    pub verify_topic: bool,
    pub bucket: IntakeBucket,
    pub when_down: WhenDown,
    /// Whether the nodes of the fleet watch each other, and deliver a lost node's hooks.
    pub peers: bool,
}

/// What happens to a hook while the intake log is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum WhenDown {
    Reject,
    Accept,
}

impl IntakeConfig {
    pub(crate) fn accepts_without_log(&self) -> bool {
        self.when_down == WhenDown::Accept
    }

    pub(crate) fn is_in_bucket(&self) -> bool {
        self.kind == IntakeType::Bucket
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IntakeType {
    Kafka,
    Bucket,
}

/// The keys of `intake.bucket`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct IntakeBucket {
    /// The least average time between the starts of two writes, unless batches are full.
    pub interval_ms: u64,
    /// The least age of an object that is deleted.
    pub keep_ms: u64,
}

impl Default for IntakeBucket {
    fn default() -> Self {
        let BucketLogSettings { interval, keep, .. } = BucketLogSettings::default();
        Self { interval_ms: millis(interval), keep_ms: millis(keep) }
    }
}

/// The connection keys of a Kafka sink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IntakeKafka {
    pub brokers: Vec<String>,
    pub ssl: bool,
    pub tls: IntakeTls,
    pub sasl: IntakeSasl,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IntakeTls {
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct IntakeSasl {
    pub mechanism: Option<String>,
    pub username: Option<String>,
    pub password: Option<Secret>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct IntakePending {
    pub max_records: usize,
    pub max_bytes: usize,
}

impl Default for IntakeConfig {
    fn default() -> Self {
        let settings = IntakeSettings::new("");
        Self {
            node_id: None,
            kind: IntakeType::Kafka,
            fleet: "default".to_owned(),
            topic: None,
            kafka: IntakeKafka::default(),
            publish_timeout_ms: millis(settings.publish_timeout),
            reconcile_deadline_ms: millis(settings.reconcile_deadline),
            breaker_failures: settings.breaker_failures,
            retry_after_s: settings.retry_after_s,
            probe_ms: millis(settings.probe),
            offset_flush_ms: millis(settings.offset_flush),
            pending: IntakePending {
                max_records: settings.max_pending_records,
                max_bytes: settings.max_pending_bytes,
            },
            max_record_bytes: settings.max_record_bytes,
            recover_on_boot: settings.recover_on_boot,
            verify_topic: settings.verify_topic,
            bucket: IntakeBucket::default(),
            when_down: WhenDown::Reject,
            peers: false,
        }
    }
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("node_id", Kind::TextOrNull),
    ("type", Kind::Word(&["kafka", "bucket"])),
    ("when_down", Kind::Word(&["reject", "accept"])),
    ("peers", Kind::Flag),
    ("bucket.interval_ms", Kind::Whole { min: 0, max: 5_000 }),
    ("bucket.keep_ms", over_zero(30 * MAX_MS)),
    ("fleet", Kind::Text),
    ("topic", Kind::TextOrNull),
    ("kafka.brokers[]", Kind::Text),
    ("kafka.ssl", Kind::Flag),
    ("kafka.tls.ca_file", Kind::TextOrNull),
    ("kafka.tls.cert_file", Kind::TextOrNull),
    ("kafka.tls.key_file", Kind::TextOrNull),
    ("kafka.sasl.mechanism", Kind::TextOrNull),
    ("kafka.sasl.username", Kind::TextOrNull),
    ("kafka.sasl.password", Kind::SecretOrNull),
    ("publish_timeout_ms", Kind::Whole { min: 100, max: 14_999 }),
    ("reconcile_deadline_ms", Kind::Whole { min: 1_000, max: 600_000 }),
    ("breaker_failures", over_zero(100)),
    ("retry_after_s", over_zero(300)),
    ("probe_ms", Kind::Whole { min: 100, max: 60_000 }),
    ("offset_flush_ms", Kind::Whole { min: 100, max: 60_000 }),
    ("pending.max_records", over_zero(10_000_000)),
    ("pending.max_bytes", over_zero(MAX_BUDGET_BYTES)),
    ("max_record_bytes", over_zero(GIB / 2)),
    ("recover_on_boot", Kind::Flag),
    ("verify_topic", Kind::Flag),
];

impl IntakeConfig {
    pub fn topic(&self) -> String {
        self.topic.clone().unwrap_or_else(|| format!("ankusa.intake.{}", self.fleet))
    }

    /// Returns the topic and its connection in the form of a Kafka sink, so that the same rules apply to both.
    ///
    /// # Errors
    /// The first invalid key.
    pub fn kafka_spec(&self) -> Result<BrokerSinkSpec, ConfigError> {
        let sink: SinkSpec = serde_json::from_value(self.as_kafka_sink()?)
            .map_err(|error| ConfigError::at("intake.kafka", error.to_string()))?;
        let SinkKind::Broker(spec) = sink.kind() else {
            return Err(ConfigError::at("intake.type", "is not a broker"));
        };

        // The error names a key of a sink. Name the key that the operator has written instead.
        if let Err(error) = spec.check() {
            let key = match error.key.as_str() {
                "topic" if self.topic.is_none() => "intake.fleet".to_owned(),
                "topic" => "intake.topic".to_owned(),
                key => format!("intake.kafka.{key}"),
            };
            return Err(ConfigError::at(key, error.problem));
        }
        Ok(spec.clone())
    }

    fn as_kafka_sink(&self) -> Result<serde_json::Value, ConfigError> {
        let IntakeKafka { brokers, ssl, tls, sasl } = &self.kafka;
        let mut sink = json!({
            "type": "kafka",
            "brokers": brokers,
            "topic": self.topic(),
            "ssl": ssl,
            "publish_timeout_ms": self.publish_timeout_ms,
            "max_record_bytes": self.max_record_bytes,
        });
        if *tls != IntakeTls::default() {
            sink["tls"] = json!(tls);
        }
        if *sasl != IntakeSasl::default() {
            sink["sasl"] = sasl.as_sink_key()?;
        }
        Ok(sink)
    }
}

impl IntakeSasl {
    /// Returns the mapping `sasl` of a Kafka sink, with the actual password.
    fn as_sink_key(&self) -> Result<serde_json::Value, ConfigError> {
        if let Some(mechanism) = &self.mechanism
            && !MECHANISMS.contains(&mechanism.as_str())
        {
            let constraint = format!("one of {}", MECHANISMS.join(", "));
            let got = format!("{mechanism:?}");
            return Err(ConfigError::must("intake.kafka.sasl.mechanism", constraint, got));
        }

        let Self { mechanism: Some(mechanism), username: Some(username), password: Some(password) } =
            self
        else {
            let text = "requires mechanism, username and password";
            return Err(ConfigError::at("intake.kafka.sasl", text));
        };
        Ok(json!({"mechanism": mechanism, "username": username, "password": password.reveal()}))
    }
}

impl Config {
    /// Returns the settings of dual mode; `None` in other modes.
    pub fn intake_settings(&self) -> Option<IntakeSettings> {
        if self.wal.kind != WalType::Dual {
            return None;
        }

        let intake = &self.intake;
        let ms = Duration::from_millis;
        Some(IntakeSettings {
            node_id: intake.node_id.clone()?,
            publish_timeout: ms(intake.publish_timeout_ms),
            reconcile_deadline: ms(intake.reconcile_deadline_ms),
            breaker_failures: intake.breaker_failures,
            retry_after_s: intake.retry_after_s,
            probe: ms(intake.probe_ms),
            offset_flush: ms(intake.offset_flush_ms),
            max_pending_records: intake.pending.max_records,
            max_pending_bytes: intake.pending.max_bytes,
            max_record_bytes: intake.max_record_bytes,
            recover_on_boot: intake.recover_on_boot,
            verify_topic: intake.verify_topic && !self.intake.is_in_bucket(),
            backup_max_age: ms(self.backup.max_age_ms?),
        })
    }

    /// Returns the settings of the intake log if the node has one, and it is in a bucket.
    pub(crate) fn bucket_log(&self) -> Option<BucketLogSettings> {
        let bucket = self.intake.bucket;
        if self.wal.kind != WalType::Dual || !self.intake.is_in_bucket() {
            return None;
        }

        let ms = Duration::from_millis;
        Some(BucketLogSettings {
            key_prefix: self.storage.key_prefix.clone(),
            interval: ms(bucket.interval_ms),
            keep: ms(bucket.keep_ms),
            timeout: ms(self.intake.publish_timeout_ms),
            signing_keys: self.backup_settings().signing_keys,
            is_read_only: false,
            fallback_advice: self.fallback_advice(),
        })
    }

    /// Returns the end of the error of a primary backup store without conditional creates: the lines that keep its backups.
    pub(crate) fn fallback_advice(&self) -> String {
        let lines = self.lines_without_conditional_creates();
        if lines.is_empty() || !self.backup.enabled {
            return String::new();
        }
        format!(
            ". This store can hold backups, but no intake log or archive. Without a log, a lost host loses the hooks since \
             its last backup. To accept that, merge these lines into the configuration: `{}`",
            lines.join("`, `")
        )
    }

    /// Returns the lines of configuration that turn off every use of conditional creates in the primary backup store.
    fn lines_without_conditional_creates(&self) -> Vec<String> {
        let mut lines = Vec::new();
        if self.intake.is_in_bucket() && self.wal.kind == WalType::Dual {
            lines.push("wal: {type: disk}".to_owned());
        }
        if self.intake.is_in_bucket() && self.intake.peers {
            lines.push("intake: {peers: false}".to_owned());
        }

        // The archive is affected only if it is in the same store.
        let storage = &self.storage.store;
        let backup_store = self.backup.store.as_ref();
        let is_shared = backup_store.is_none_or(|store| store.block == storage.block);
        if is_shared && self.has_role(Role::Storage) {
            let others = self.node.roles.iter().filter(|role| **role != Role::Storage);
            let roles = others.map(|role| role.as_str()).collect::<Vec<_>>().join(", ");
            lines.push(format!("node: {{roles: [{roles}]}}"));
        }
        if is_shared && storage.probes() {
            lines.push("storage: {probe: false}".to_owned());
        }

        if backup_store.is_some_and(|store| store.probes()) {
            lines.push("backup: {store: {probe: false}}".to_owned());
        }
        lines
    }

    /// Returns the largest body that fits a record of the intake log; `None` in other modes.
    pub(crate) fn intake_body_limit(&self) -> Option<usize> {
        let limit = self.intake.max_record_bytes.saturating_sub(RECORD_MARGIN_BYTES);
        (self.wal.kind == WalType::Dual).then_some(limit)
    }
}

/// Accepts `tls: true`, as a Kafka sink does. It means the same as `ssl: true`.
pub(in crate::config) fn rename_tls_flag(file: &mut Dict) {
    if let Some(Value::Dict(_, intake)) = file.get_mut("intake")
        && let Some(Value::Dict(_, kafka)) = intake.get_mut("kafka")
        && matches!(kafka.get("tls"), Some(Value::Bool(..) | Value::String(..)))
        && !kafka.contains_key("ssl")
        && let Some(flag) = kafka.remove("tls")
    {
        kafka.insert("ssl", flag);
    }
}

/// Applies the defaults of a log in a bucket. `written` has the file and the variables.
pub(in crate::config) fn add_bucket_defaults(config: &mut Config, written: &Figment) {
    if config.bucket_log().is_none() {
        return;
    }

    if !written.contains("intake.publish_timeout_ms") {
        config.intake.publish_timeout_ms = BUCKET_PUBLISH_TIMEOUT_MS;
    }
    // Unlike a topic, a bucket has no limit of its own. So the log admits the largest source, also one that a reload adds.
    if !written.contains("intake.max_record_bytes") {
        config.intake.max_record_bytes = MAX_BUCKET_RECORD_BYTES;
    }
    let backup = &mut config.backup;
    backup.max_age_ms.get_or_insert(BUCKET_BACKUP_AGE_MS.max(2 * backup.interval_ms));
}

/// Checks the requirements of `wal.type: dual`. The topic's settings are checked at boot, because that needs a connection.
pub(super) fn check(config: &Config, adapters: &dyn AdapterChecks, errors: &mut Vec<ConfigError>) {
    let Some(body_limit) = config.intake_body_limit() else { return };
    check_dual_mode(config, errors);

    let intake = &config.intake;
    if config.intake.is_in_bucket() {
        check_bucket(config, errors);
    } else if !intake.kafka.brokers.is_empty() {
        errors.extend(intake.kafka_spec().and_then(|spec| adapters.intake_tls(&spec)).err());
    }

    if config.http.max_body_bytes > body_limit {
        let least = config.http.max_body_bytes + RECORD_MARGIN_BYTES;
        let constraint = format!(">= http.max_body_bytes + {RECORD_MARGIN_BYTES} ({least})");
        let got = intake.max_record_bytes.to_string();
        errors.push(ConfigError::must("intake.max_record_bytes", constraint, got));
    }
}

/// Checks the keys without which dual mode cannot work.
fn check_dual_mode(config: &Config, errors: &mut Vec<ConfigError>) {
    let mut fail = |key: &str, text: &str| errors.push(ConfigError::at(key, text));
    let is_kafka = !config.intake.is_in_bucket();

    if is_kafka && !cfg!(feature = "kafka") {
        let text = "needs the Kafka client, which this build lacks; set intake.type to bucket, or build with \
                    --features kafka";
        fail("intake.kafka", text);
    }
    if !config.has_role(Role::Edge) {
        fail("node.roles", "must include edge with wal.type dual");
    }
    if config.intake.node_id.is_none() {
        let text =
            "is required with wal.type dual: a replacement node finds its records by this id";
        fail("intake.node_id", text);
    }

    if !config.backup.enabled {
        let text =
            "must be true with wal.type dual: a recovery replays the log over the latest backup";
        fail("backup.enabled", text);
    }
    if config.backup.max_age_ms.is_none() {
        let text =
            "is required with wal.type dual: the topic must retain records for twice this time";
        fail("backup.max_age_ms", text);
    }

    if is_kafka && config.intake.kafka.brokers.is_empty() {
        fail(
            "intake.kafka.brokers",
            "is required with wal.type dual, unless intake.type is bucket",
        );
    }
}

fn check_bucket(config: &Config, errors: &mut Vec<ConfigError>) {
    let intake = &config.intake;
    let interval_ms = config.intake.bucket.interval_ms;
    if interval_ms > intake.publish_timeout_ms / 2 {
        let constraint =
            format!("<= half of intake.publish_timeout_ms ({})", intake.publish_timeout_ms);
        errors.push(ConfigError::must(
            "intake.bucket.interval_ms",
            constraint,
            interval_ms.to_string(),
        ));
    }

    if has_backups_in(config, &config.instance_dir()) {
        let text = "bucket needs a backup store that outlives the node's volume; set storage or backup.store to a bucket, or to a directory on another volume";
        errors.push(ConfigError::at("intake.type", text));
    }

    if intake.max_record_bytes > MAX_BUCKET_RECORD_BYTES {
        let constraint = format!("<= {MAX_BUCKET_RECORD_BYTES} with intake.type bucket");
        let got = intake.max_record_bytes.to_string();
        errors.push(ConfigError::must("intake.max_record_bytes", constraint, got));
    }
}

fn has_backups_in(config: &Config, directory: &Path) -> bool {
    let store = config.backup.store.as_ref().unwrap_or(&config.storage.store);
    store.local_root(&config.local_root()).is_some_and(|root| root.starts_with(directory))
}

/// Checks the requirements of `intake.peers`, except those that [`check`] has reported for dual mode.
pub(super) fn check_peers(config: &Config, errors: &mut Vec<ConfigError>) {
    if !config.intake.peers {
        return;
    }
    let mut fail = |key: &str, text: &str| errors.push(ConfigError::at(key, text));
    let backup = &config.backup;
    let is_dual = config.wal.kind == WalType::Dual;

    if !is_dual {
        let text = "must be dual with intake.peers: a peer reads a lost node's last hooks from the intake log";
        fail("wal.type", text);
    }
    if !config.has_role(Role::Dispatch) {
        let text =
            "must include dispatch with intake.peers: each node delivers the hooks of a lost peer";
        fail("node.roles", text);
    }
    if !is_dual && config.intake.node_id.is_none() {
        fail("intake.node_id", "is required with intake.peers: give each node its own name");
    }

    // Peers must be able to find and to trust each other's backups.
    if !is_dual && !backup.enabled {
        let text =
            "must be true with intake.peers: a peer delivers from a lost node's latest backup";
        fail("backup.enabled", text);
    }
    if backup.signing_key.is_none() {
        let text = "is required with intake.peers: nodes recognize each other by this key, so give all of them the same one";
        fail("backup.signing_key", text);
    }
    if config.storage.key_prefix.is_empty() {
        let text = "is required with intake.peers: nodes find each other under prefixes that differ only in their last \
                    part, such as node-a/ and node-b/";
        fail("storage.key_prefix", text);
    }
    if has_backups_in(config, &config.node.data_dir) {
        let store = if backup.store.is_some() { "backup.store" } else { "storage" };
        let text = "must be outside node.data_dir with intake.peers: use a bucket, or a directory that every node mounts";
        fail(store, text);
    }
}

pub(super) fn check_node_id(config: &Config, errors: &mut Vec<ConfigError>) {
    let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b);
    if let Some(id) = &config.intake.node_id
        && !((1..=64).contains(&id.len()) && id.bytes().all(is_allowed))
    {
        let constraint = "1 to 64 characters of a-z 0-9 . _ -";
        errors.push(ConfigError::must("intake.node_id", constraint, format!("{id:?}")));
    }
}

/// Returns a warning if the node's name is in the part of the prefix that peers must share. That can be a coincidence.
fn unshared_parent(config: &Config) -> Option<String> {
    if !config.intake.peers {
        return None;
    }
    let name = config.intake.node_id.as_deref()?;
    let (parent, _) = config.storage.key_prefix.trim_end_matches('/').rsplit_once('/')?;

    // Compare complete words, whatever their case and their separators.
    let words = |text: &str| format!("/{}/", text.to_lowercase().replace(['-', '_', '.'], "/"));
    if !words(parent).contains(&words(name)) {
        return None;
    }
    Some(format!(
        "storage.key_prefix: has the node's name before its last part, so this node looks for peers only under \
         {parent}/; put the name last, as in hooks/{name}/"
    ))
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    warnings.lines.extend(unshared_parent(config));

    if config.wal.kind != WalType::Dual {
        if has_log_settings(config) {
            warnings.push("intake has no effect except for node_id: wal.type is not dual");
        }
    } else if config.intake.is_in_bucket() {
        if !config.intake.peers {
            warnings.unused(&["intake.fleet"], "intake.type is bucket");
        }
        let keys = ["intake.topic", "intake.kafka", "intake.verify_topic"];
        warnings.unused(&keys, "intake.type is bucket");
    } else {
        warnings.unused(&["intake.bucket"], "intake.type is kafka");
        if !config.intake.verify_topic {
            warnings.push(
                "intake.verify_topic is false: a topic with too few replicas or too short a retention can lose acked hooks",
            );
        }
    }
}

/// Whether a key of the intake log differs from its default.
fn has_log_settings(config: &Config) -> bool {
    IntakeConfig { node_id: None, ..config.intake.clone() } != IntakeConfig::default()
}
