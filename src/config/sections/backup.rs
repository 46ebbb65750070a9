//! Section `backup`, except the keys of its stores.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use ankusa_actors::backup::BackupSettings;
use ankusa_actors::model::backup::{SIGNING_KEY_MIN_BYTES, SigningKeys};
use ankusa_actors::model::units::millis;
use ankusa_actors::ports::BlobScope;
use serde::{Deserialize, Serialize};

use super::Warnings;
use crate::config::key::element;
use crate::config::schema::{Kind, MAX_MS, MS, over_zero};
use crate::config::{Config, ConfigError, NamedStore, ObjectStore, Role, SECONDARY, Secret};

/// The keys are described at [`BackupSettings`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupConfig {
    pub enabled: bool,
    pub interval_ms: u64,
    pub keep: usize,
    /// Also keeps a backup per hour for a day, and per day for this many days.
    pub keep_days: Option<u32>,
    pub timeout_ms: u64,
    pub final_timeout_ms: u64,
    pub verify_interval_ms: Option<u64>,
    pub max_age_ms: Option<u64>,
    pub require_fresh: bool,
    pub signing_key: Option<SigningKeyConfig>,
    /// `None` for the store of `storage`.
    pub store: Option<ObjectStore>,
    pub secondary: Option<ObjectStore>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged, expecting = "must be a string or a list of strings")]
pub enum SigningKeyConfig {
    One(Secret),
    /// The first signs, and any verifies.
    List(Vec<Secret>),
}

impl Default for BackupConfig {
    fn default() -> Self {
        let settings = BackupSettings::default();
        Self {
            enabled: false,
            interval_ms: millis(settings.interval),
            keep: settings.keep,
            keep_days: None,
            timeout_ms: millis(settings.timeout),
            final_timeout_ms: millis(settings.final_timeout),
            verify_interval_ms: None,
            max_age_ms: None,
            require_fresh: false,
            signing_key: None,
            store: None,
            secondary: None,
        }
    }
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("enabled", Kind::Flag),
    ("interval_ms", MS),
    ("keep", over_zero(1_000)),
    ("keep_days", Kind::WholeOrNull { min: 1, max: 1_000 }),
    ("timeout_ms", MS),
    ("final_timeout_ms", MS),
    ("verify_interval_ms", Kind::WholeOrNull { min: 1, max: 30 * MAX_MS }),
    ("max_age_ms", Kind::WholeOrNull { min: 1, max: 30 * MAX_MS }),
    ("require_fresh", Kind::Flag),
    ("signing_key", Kind::Secrets),
];

impl BackupConfig {
    fn keys(&self) -> &[Secret] {
        match &self.signing_key {
            None => &[],
            Some(SigningKeyConfig::One(key)) => std::slice::from_ref(key),
            Some(SigningKeyConfig::List(keys)) => keys,
        }
    }
}

impl Config {
    pub fn backup_settings(&self) -> BackupSettings {
        let backup = &self.backup;
        let ms = Duration::from_millis;
        BackupSettings {
            key_prefix: self.storage.key_prefix.clone(),
            interval: ms(backup.interval_ms),
            keep: backup.keep,
            timeout: ms(backup.timeout_ms),
            final_timeout: ms(backup.final_timeout_ms),
            verify_interval: backup.verify_interval_ms.map(ms),
            max_age: backup.max_age_ms.map(ms),
            require_fresh: backup.require_fresh,
            signing_keys: SigningKeys::new(backup.keys().iter().map(Secret::reveal)),
        }
    }
}

pub(super) fn check(config: &Config, errors: &mut Vec<ConfigError>) {
    let backup = &config.backup;
    if let Some(max_age_ms) = backup.max_age_ms
        && max_age_ms < backup.interval_ms
    {
        let constraint = format!(">= backup.interval_ms ({})", backup.interval_ms);
        errors.push(ConfigError::must("backup.max_age_ms", constraint, max_age_ms.to_string()));
    }
    if backup.require_fresh && backup.max_age_ms.is_none() {
        errors.push(ConfigError::at("backup.require_fresh", "requires backup.max_age_ms"));
    }

    check_signing_keys(backup, errors);

    // A store's description has its location, and none of its other settings.
    let location = |store: &ObjectStore| store.shown(&config.local_root());
    let primary = backup.store.as_ref().unwrap_or(&config.storage.store);
    if let Some(secondary) = &backup.secondary
        && location(secondary) == location(primary)
    {
        let text = "must differ from the primary backup store";
        errors.push(ConfigError::at("backup.secondary", text));
    }
}

fn check_signing_keys(backup: &BackupConfig, errors: &mut Vec<ConfigError>) {
    const KEY: &str = "backup.signing_key";
    let is_list = matches!(backup.signing_key, Some(SigningKeyConfig::List(_)));
    if is_list && backup.keys().is_empty() {
        errors.push(ConfigError::at(KEY, "must not be an empty list"));
    }

    for (at, key) in backup.keys().iter().map(Secret::reveal).enumerate() {
        if key.len() < SIGNING_KEY_MIN_BYTES {
            let name = if is_list { element(KEY, at) } else { KEY.to_owned() };
            let constraint = format!("at least {SIGNING_KEY_MIN_BYTES} bytes long");
            errors.push(ConfigError::must(name, constraint, format!("{} bytes", key.len())));
        }
    }
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    if config.backup.enabled {
        warnings.lines.extend(on_store_disk(config));
    }
}

/// Returns a warning for each store of backups or segments that would be lost with the node's disk.
pub(crate) fn on_store_disk(config: &Config) -> Vec<String> {
    let store_device = device_of(&config.instance_dir().join("store"));
    let bucket =
        if has_unprobed_bucket(config) { "a bucket with conditional writes" } else { "a bucket" };
    let mut warnings = Vec::new();
    for named in config.object_stores() {
        if let Some(what) = contents_at_risk(config, &named)
            && let Some(root) = named.store.local_root(&config.local_root())
            && device_of(&root) == store_device
        {
            warnings.push(format!(
                "{what} in {} are on the same disk as the store and do not survive its loss; use {bucket} or another volume",
                root.display()
            ));
        }
    }
    warnings
}

/// Whether the bucket of the backups has `probe: false`, which `init` and `blob-check` write if it has no conditional writes.
pub(crate) fn has_unprobed_bucket(config: &Config) -> bool {
    let store = config.backup.store.as_ref().unwrap_or(&config.storage.store);
    store.probe == Some(false) && store.local_root(Path::new("")).is_none()
}

/// Names the contents of an object store, if they are meant to outlive the node's disk.
fn contents_at_risk(config: &Config, named: &NamedStore<'_>) -> Option<&'static str> {
    match named.scope {
        BlobScope::Backup if named.name != SECONDARY && config.bucket_log().is_some() => {
            Some("backups and the intake log")
        }
        BlobScope::Backup => Some("backups"),
        BlobScope::Segments if config.has_role(Role::Storage) => Some("archived hooks"),
        BlobScope::Segments | BlobScope::Claims => None,
    }
}

/// Returns the device of `path`. If that does not exist yet, its nearest ancestor decides.
fn device_of(path: &Path) -> Option<u64> {
    let path = std::path::absolute(path).ok()?;
    path.ancestors().find_map(|path| path.metadata().ok()).map(|metadata| metadata.dev())
}

pub(super) fn warn_about_store(config: &Config, warnings: &mut Warnings) {
    if !config.backup.enabled {
        warnings.unused(&["backup.store"], "no backups are taken unless backup.enabled is true");
    }
}
