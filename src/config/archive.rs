//! The config section `archive`, and the archive settings that result from it, `intake.node_id` and `storage`.

use ankusa_actors::archive::ArchiveConfig;
use ankusa_actors::model::archive::node_name;
use serde::{Deserialize, Serialize};

use super::{Config, ConfigError};

/// Section `archive`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ArchiveRetention {
    /// Age in days at which segments are deleted from the object store; `None` keeps them.
    pub retention_days: Option<u32>,
    /// Whether a lookup also searches the archives under the siblings of `storage.key_prefix`.
    pub search_siblings: bool,
}

impl Default for ArchiveRetention {
    fn default() -> Self {
        Self { retention_days: None, search_siblings: true }
    }
}

impl Config {
    pub fn archive_config(&self) -> ArchiveConfig {
        let storage = &self.storage;
        let host_name = || std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        ArchiveConfig {
            key_prefix: storage.key_prefix.clone(),
            node: node_name(self.intake.node_id.clone().unwrap_or_else(host_name).trim()),
            roll_bytes: storage.roll_bytes,
            roll_ms: storage.roll_ms,
            interval_ms: storage.interval_ms,
            max_segments_per_tick: storage.max_segments_per_tick,
            catalogue_retention_days: storage.catalogue_retention_days,
            retention_days: self.archive.retention_days,
            search_siblings: self.archive.search_siblings,
        }
    }
}

pub(crate) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let catalogue_days = config.storage.catalogue_retention_days;
    if let Some(days) = config.archive.retention_days.filter(|days| *days > catalogue_days) {
        let constraint = format!("<= storage.catalogue_retention_days ({catalogue_days})");
        errors.push(ConfigError::must("archive.retention_days", constraint, days.to_string()));
    }
    let is_allowed = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b"._-".contains(&b);
    if let Some(id) = &config.intake.node_id
        && !((1..=64).contains(&id.len()) && id.bytes().all(is_allowed))
    {
        let constraint = "1 to 64 characters of a-z 0-9 . _ -";
        errors.push(ConfigError::must("intake.node_id", constraint, format!("{id:?}")));
    }
}
