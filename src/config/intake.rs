//! The config section `intake`: the node's id, and the intake log of `wal.type: dual`.

use std::path::PathBuf;
use std::time::Duration;

use ankusa_actors::intake::IntakeSettings;
use serde::{Deserialize, Serialize};

use super::{Config, ConfigError, Role, Secret, WalType};

/// The bytes that a record needs in addition to the body: the request's head, and the record's own headers.
const RECORD_MARGIN_BYTES: usize = 65_536;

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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum IntakeType {
    Kafka,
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
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self {
            node_id: None,
            kind: IntakeType::Kafka,
            fleet: "default".to_owned(),
            topic: None,
            kafka: IntakeKafka::default(),
            publish_timeout_ms: ms(settings.publish_timeout),
            reconcile_deadline_ms: ms(settings.reconcile_deadline),
            breaker_failures: settings.breaker_failures,
            retry_after_s: settings.retry_after_s,
            probe_ms: ms(settings.probe),
            offset_flush_ms: ms(settings.offset_flush),
            pending: IntakePending {
                max_records: settings.max_pending_records,
                max_bytes: settings.max_pending_bytes,
            },
            max_record_bytes: settings.max_record_bytes,
            recover_on_boot: settings.recover_on_boot,
            verify_topic: settings.verify_topic,
        }
    }
}

impl IntakeConfig {
    pub fn topic(&self) -> String {
        self.topic.clone().unwrap_or_else(|| format!("ankusa.intake.{}", self.fleet))
    }
}

impl Config {
    /// Returns the settings of dual mode; `None` in other modes.
    pub fn intake_settings(&self) -> Option<IntakeSettings> {
        let (intake, ms) = (&self.intake, Duration::from_millis);
        Some(IntakeSettings {
            node_id: intake.node_id.clone().filter(|_| self.wal.kind == WalType::Dual)?,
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
            verify_topic: intake.verify_topic,
            backup_max_age: ms(self.backup.max_age_ms?),
        })
    }

    /// Returns the largest body that fits a record of the intake log; `None` in other modes.
    pub(crate) fn intake_body_limit(&self) -> Option<usize> {
        let limit = self.intake.max_record_bytes.saturating_sub(RECORD_MARGIN_BYTES);
        (self.wal.kind == WalType::Dual).then_some(limit)
    }
}

/// Checks the requirements of dual mode.
pub(crate) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let Some(body_limit) = config.intake_body_limit() else { return };
    let intake = &config.intake;
    #[rustfmt::skip]
    let requirements = [
        ("wal.type", cfg!(feature = "kafka"), "dual needs the Kafka client, which this build lacks; build with --features kafka"),
        ("node.roles", config.has_role(Role::Edge), "must include edge with wal.type dual"),
        ("intake.node_id", intake.node_id.is_some(), "is required with wal.type dual: a replacement node finds its records by this id"),
        ("backup.enabled", config.backup.enabled, "must be true with wal.type dual: a recovery replays the log over the latest backup"),
        ("backup.max_age_ms", config.backup.max_age_ms.is_some(), "is required with wal.type dual: the topic must retain records for twice this time"),
        ("intake.kafka.brokers", !intake.kafka.brokers.is_empty(), "is required with wal.type dual"),
    ];
    let unmet = requirements.into_iter().filter(|(_, is_met, _)| !is_met);
    errors.extend(unmet.map(|(key, _, text)| ConfigError::at(key, text)));
    if config.http.max_body_bytes > body_limit {
        let least = config.http.max_body_bytes + RECORD_MARGIN_BYTES;
        let constraint = format!(">= http.max_body_bytes + {RECORD_MARGIN_BYTES} ({least})");
        let got = intake.max_record_bytes.to_string();
        errors.push(ConfigError::must("intake.max_record_bytes", constraint, got));
    }
}

pub(super) fn warnings(config: &Config) -> Option<String> {
    let intake = &config.intake;
    let is_unused = IntakeConfig { node_id: None, ..intake.clone() } != IntakeConfig::default();
    match config.wal.kind {
        WalType::Dual if !intake.verify_topic => Some(
            "intake.verify_topic is false: a topic with too few replicas or too short a retention can lose acked hooks",
        ),
        WalType::Disk | WalType::None if is_unused => {
            Some("intake has no effect except for node_id: wal.type is not dual")
        }
        WalType::Dual | WalType::Disk | WalType::None => None,
    }
    .map(str::to_owned)
}
