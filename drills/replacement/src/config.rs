//! The parts of the configuration that differ between hosts, or between two starts of one host.

use serde_json::{Value, json};

use crate::filters::{Sinks, filtered_sources};
use crate::load::{PULLED, configured_sources};

/// The name of the pull sink.
pub const PULL_SINK: &str = "queue";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Config {
    pub(crate) has_archive: bool,
    pub(crate) sinks: Sinks,
    /// The number of signing keys so far. Backups are signed only in a sequence that rotates the key.
    pub(crate) keys: usize,
}

impl Config {
    /// Returns the section `sources`. A sink's URL is `url`, a slash and its name.
    #[must_use]
    pub fn sources(self, url: &str) -> Value {
        let pull = json!({"type": "pull", "name": PULL_SINK, "visibility_timeout_ms": 2_000});
        let pulled = json!({PULLED: {"trust_url_tenant": true, "sinks": [pull]}});
        let sections =
            [configured_sources(url), filtered_sources(url, self.sinks, self.has_archive), pulled];
        Value::Object(
            sections
                .iter()
                .filter_map(Value::as_object)
                .flatten()
                .map(|(id, it)| (id.clone(), it.clone()))
                .collect(),
        )
    }

    /// Returns `backup.signing_key`, newest first.
    #[must_use]
    pub fn signing_keys(self) -> Vec<String> {
        (0..self.keys).rev().map(|key| format!("{key:032}")).collect()
    }
}
