//! The config section `source_store`: sources that are managed at runtime, in addition to those in `sources`.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::Secret;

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
