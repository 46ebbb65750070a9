//! Section `storage`, except the keys that every object store has.

use ankusa_actors::archive::ArchiveConfig;
use serde::{Deserialize, Serialize};

use super::Warnings;
use super::wal::writes_claims;
use crate::config::schema::{Kind, MAX_DAYS, MIB, MS_OR_ZERO, over_zero};
use crate::config::{Config, ConfigError, ObjectStore, Role};

/// Section `storage`: the object store for segments, and for backups and claims that have no store of their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageConfig {
    /// The key prefix of segments and backups, but never of claims: empty, or components that each end with `/`.
    pub key_prefix: String,
    /// These five are described at [`ArchiveConfig`].
    pub roll_bytes: u64,
    pub roll_ms: u64,
    pub interval_ms: u64,
    pub max_segments_per_tick: u32,
    pub catalogue_retention_days: u32,
    #[serde(flatten)]
    pub store: ObjectStore,
    /// Not a key: the file or a variable has this section, even if only with its defaults.
    #[serde(skip)]
    pub is_set: bool,
}

impl Default for StorageConfig {
    fn default() -> Self {
        let archive = ArchiveConfig::default();
        Self {
            key_prefix: archive.key_prefix,
            roll_bytes: archive.roll_bytes,
            roll_ms: archive.roll_ms,
            interval_ms: archive.interval_ms,
            max_segments_per_tick: archive.max_segments_per_tick,
            catalogue_retention_days: archive.catalogue_retention_days,
            store: ObjectStore::default(),
            is_set: false,
        }
    }
}

/// A segment of the largest `roll_bytes` plus the largest hook must stay readable.
#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("key_prefix", Kind::Text),
    ("roll_bytes", over_zero(512 * MIB)),
    ("roll_ms", MS_OR_ZERO),
    ("interval_ms", MS_OR_ZERO),
    ("max_segments_per_tick", over_zero(10_000)),
    ("catalogue_retention_days", over_zero(MAX_DAYS)),
];

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let prefix = &config.storage.key_prefix;
    if !is_prefix(prefix) {
        let constraint = "\"\" or parts like name/, of A-Z a-z 0-9 . _ -";
        let fixed = format!("{}/", prefix.trim_matches('/'));
        let remedy = if is_prefix(&fixed) { format!("; write {fixed:?}") } else { String::new() };
        errors.push(ConfigError::must(
            "storage.key_prefix",
            constraint,
            format!("{prefix:?}{remedy}"),
        ));
    }
}

fn is_prefix(prefix: &str) -> bool {
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    let is_part = |part: &str| !matches!(part, "" | "." | "..") && part.bytes().all(is_plain);
    prefix.is_empty() || prefix.strip_suffix('/').is_some_and(|parts| parts.split('/').all(is_part))
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    if config.has_role(Role::Storage) {
        return;
    }

    // Without the archive, the section is still the default store of backups and claims.
    let claims = &config.claim_check;
    let has_claims = (config.has_role(Role::ClaimCheck) || writes_claims(config))
        && claims.store.is_none()
        && claims.stores.is_empty();
    if !config.backup.enabled && !has_claims {
        let reason = "node.roles does not include storage, so no hook is archived";
        warnings.unused(&["storage"], reason);
    }

    let reason = "only archived dead letters are evicted, and node.roles does not include storage";
    warnings.unused(&["queue.dlq.retention_days"], reason);
}
