//! The config section `source_store`: sources that are managed at runtime, in addition to those in `sources`.

use serde::{Deserialize, Serialize};

/// `source_store.type`: whether the API can manage sources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceStoreType {
    /// Only the sources in the configuration file exist.
    #[default]
    Static,
    /// The API can add sources, which are kept in the node's store.
    Persistent,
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
}

impl Default for SourceStoreConfig {
    fn default() -> Self {
        Self { kind: SourceStoreType::default(), max_sources: 10_000 }
    }
}
