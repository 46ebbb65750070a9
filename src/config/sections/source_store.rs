//! Section `source_store`: sources that are managed at runtime, in addition to those in `sources`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::Warnings;
use crate::config::schema::{Kind, MS, over_zero};
use crate::config::{Config, ConfigError, Secret};

/// `source_store.type`: whether the API can manage sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceStoreType {
    /// Only the sources in the configuration file exist.
    #[default]
    Static,
    /// The API can add sources, which are kept in the node's store.
    Persistent,
    /// The API can add sources, which are kept in Redis and shared by the nodes that use it.
    Redis,
}

/// Section `source_store`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SourceStoreConfig {
    #[serde(rename = "type")]
    pub kind: SourceStoreType,
    /// The maximum number of API sources, > 0 and at most 100,000. Creating another returns 409. Each costs memory and
    /// about twenty metric series.
    pub max_sources: usize,
    pub url: Option<Secret>,
    pub tls: SourceStoreTls,
    /// The prefix of the Redis keys; `None` for `ankusa:sources:<instance>`.
    pub namespace: Option<String>,
    /// The time between two checks of the version, in case a notification was lost.
    pub tick_ms: u64,
    /// The limit of one request to Redis.
    pub timeout_ms: u64,
    /// The limit of reading every source.
    pub load_timeout_ms: u64,
}

/// The PEM files for a `rediss://` URL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct SourceStoreTls {
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
}

impl Default for SourceStoreConfig {
    fn default() -> Self {
        Self {
            kind: SourceStoreType::default(),
            max_sources: 10_000,
            url: None,
            tls: SourceStoreTls::default(),
            namespace: None,
            tick_ms: 30_000,
            timeout_ms: 5_000,
            load_timeout_ms: 300_000,
        }
    }
}

#[rustfmt::skip]
pub(super) const KEYS: &[(&str, Kind)] = &[
    ("type", Kind::Word(&["static", "persistent", "redis"])),
    ("max_sources", over_zero(100_000)),
    ("url", Kind::SecretOrNull),
    ("tls.ca_file", Kind::TextOrNull),
    ("tls.cert_file", Kind::TextOrNull),
    ("tls.key_file", Kind::TextOrNull),
    ("namespace", Kind::TextOrNull),
    ("tick_ms", MS),
    ("timeout_ms", MS),
    ("load_timeout_ms", MS),
];

/// Checks the section. Returns the URL and the namespace of the shared store, if the configuration has one.
pub(crate) fn check(config: &Config) -> Result<Option<(&str, String)>, ConfigError> {
    let section = &config.source_store;
    if section.kind != SourceStoreType::Redis {
        return match first_redis_key(section) {
            Some(key) => Err(invalid(key, "requires source_store.type: redis")),
            None => Ok(None),
        };
    }

    let url = section.url.as_ref().ok_or_else(|| invalid("url", "is required for type redis"))?;

    let default = || format!("ankusa:sources:{}", config.node.instance);
    let namespace = section.namespace.clone().unwrap_or_else(default);
    let is_printable = namespace.bytes().all(|byte| byte.is_ascii_graphic());
    if !(1..=256).contains(&namespace.len()) || !is_printable {
        let text = "must be 1 to 256 printable ASCII characters without spaces";
        return Err(invalid("namespace", text));
    }
    Ok(Some((url.reveal(), namespace)))
}

/// Returns the first key that only the type `redis` uses, and that differs from its default.
fn first_redis_key(section: &SourceStoreConfig) -> Option<&'static str> {
    let default = SourceStoreConfig::default();
    let keys = [
        ("url", section.url.is_some()),
        ("tls", section.tls != default.tls),
        ("namespace", section.namespace.is_some()),
        ("tick_ms", section.tick_ms != default.tick_ms),
        ("timeout_ms", section.timeout_ms != default.timeout_ms),
        ("load_timeout_ms", section.load_timeout_ms != default.load_timeout_ms),
    ];
    keys.into_iter().find(|(_, is_given)| *is_given).map(|(key, _)| key)
}

pub(crate) fn invalid(key: &str, why: &str) -> ConfigError {
    ConfigError::at(format!("source_store.{key}"), why)
}

pub(super) fn warnings(config: &Config, warnings: &mut Warnings) {
    if config.source_store.kind == SourceStoreType::Static {
        let keys = ["egress.api_tls_dir", "source_store.max_sources"];
        warnings.unused(&keys, "source_store.type is static");
    }
}
