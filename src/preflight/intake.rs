//! Checks the requirements of `wal.type: dual`. The topic's settings are checked at boot, because that needs a connection.

use crate::config::intake::RECORD_MARGIN_BYTES;
use crate::config::{Config, ConfigError, IntakeConfig, Role};
use crate::sinks::ClientTls;

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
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
    if !intake.kafka.brokers.is_empty() {
        errors.extend(check_connection(intake).err());
    }
    if config.http.max_body_bytes > body_limit {
        let least = config.http.max_body_bytes + RECORD_MARGIN_BYTES;
        let constraint = format!(">= http.max_body_bytes + {RECORD_MARGIN_BYTES} ({least})");
        let got = intake.max_record_bytes.to_string();
        errors.push(ConfigError::must("intake.max_record_bytes", constraint, got));
    }
}

fn check_connection(intake: &IntakeConfig) -> Result<(), ConfigError> {
    let files = intake.kafka_spec()?.tls_files();
    let tls = files.map(ClientTls::new).transpose();
    tls.map(drop)
        .map_err(|error| ConfigError::at(format!("intake.kafka.{}", error.key), error.problem))
}
