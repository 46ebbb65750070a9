//! The settings of a source that must be equal on all nodes of a fleet.
//!
//! These settings decide whether a hook is accepted, which sinks get it, when, and in which form. If they differ, the load
//! balancer decides a hook's result, and each node still looks healthy. Addresses, credentials of sinks, timeouts and limits may
//! depend on the host, and a node reports their failures itself.
//!
//! Nodes of different releases compare the hashes, so the hashed text must not change. A list may only gain a key that
//! earlier releases reject, and that is absent by default.

use std::fmt;

use serde_json::{Value, json};

use super::source::SourceSpec;
use crate::model::digest::sha256;

const OF_SOURCE: &[&str] = &[
    "dedupe",
    "dedupe_per_endpoint",
    "event_type",
    "max_body_bytes",
    "methods",
    "on_verify_failure",
    "subpaths",
    "tenant",
    "trust_url_tenant",
    "unmatched",
    "verify",
];

const OF_SINK: &[&str] = &["as_provider", "delay_ms", "filter", "ordered", "transform", "type"];

/// The keys of `verify` that may depend on the host.
const LOCAL_OF_VERIFY: &[&str] = &["endpoint", "jwks_url", "tolerance_seconds"];

/// The keys of `verify` that have several values during a rotation, and their names as settings.
const ROTATED: &[(&str, &str)] =
    &[("secret", "verify.secret"), ("public_key", "verify.public_key")];

/// The hashes of the compared settings of one source. They have no key, so they must not leave the process.
#[derive(Clone, Default)]
pub struct ComparedSettings(Vec<SettingHash>);

#[derive(Clone)]
struct SettingHash {
    /// The index of the sink. `None` for a setting of the source itself.
    sink: Option<usize>,
    key: &'static str,
    hash: u32,
}

impl ComparedSettings {
    pub(super) fn of(spec: &SourceSpec) -> Self {
        // Cannot fail: a spec has only strings as the keys of its maps.
        let mut source = serde_json::to_value(spec).unwrap_or_default();
        for (index, _) in spec.references() {
            source["sinks"][index] = json!(spec.sinks[index].definition());
        }
        source.sort_all_objects();
        let mut settings = Self::default();

        // The default of this flag depends on the release, so its effective value is compared.
        if spec.effective_dedupe().is_some() {
            source["dedupe_per_endpoint"] = spec.dedupes_per_endpoint().into();
        }

        // Each secret gets its own hash, and the rest of the block is one setting.
        if let Some(verify) = source.get_mut("verify").and_then(Value::as_object_mut) {
            for (key, setting) in ROTATED {
                let Some(value) = verify.get(*key) else { continue };
                let secrets = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
                secrets.iter().for_each(|secret| settings.add(None, setting, secret));
            }
            verify.retain(|key, _| {
                !LOCAL_OF_VERIFY.contains(&key.as_str())
                    && ROTATED.iter().all(|(rotated, _)| rotated != key)
            });
        }

        for key in OF_SOURCE {
            settings.add(None, key, &source[*key]);
        }
        for (index, sink) in source["sinks"].as_array().into_iter().flatten().enumerate() {
            for key in OF_SINK {
                settings.add(Some(index), key, &sink[*key]);
            }
        }
        settings
    }

    /// Treats `false` as absent, as earlier releases do.
    fn add(&mut self, sink: Option<usize>, key: &'static str, value: &Value) {
        if !matches!(value, Value::Null | Value::Bool(false)) {
            let [a, b, c, d, ..] = sha256(value.to_string());
            self.0.push(SettingHash { sink, key, hash: u32::from_be_bytes([a, b, c, d]) });
        }
    }

    /// Returns the keys and hashes of the sink at this index, or of the source itself. A key repeats for each of its secrets.
    pub fn hashes(&self, sink: Option<usize>) -> impl Iterator<Item = (&'static str, u32)> {
        let settings = self.0.iter().filter(move |setting| setting.sink == sink);
        settings.map(|setting| (setting.key, setting.hash))
    }
}

impl fmt::Debug for ComparedSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|setting| setting.key)).finish()
    }
}
