//! The rules about `as_provider` that depend on the source.

use ankusa_actors::model::sink_spec::SinkKind;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_headers::StoredHeaders;
use ankusa_actors::model::verify::Resigner;

use super::SourceRules;
use crate::config::key::{child, element};
use crate::config::{Config, ConfigError, LifecycleConfig};

/// Returns the path of the first `as_provider: true` in the source at `key`.
pub(crate) fn key_in(key: &str, source: &SourceSpec) -> Option<String> {
    let mut kinds = source.sinks.iter().map(|sink| sink.kind());
    let at = kinds.position(|kind| matches!(kind, SinkKind::Http(http) if http.as_provider))?;
    Some(child(&element(&child(key, "sinks"), at), "as_provider"))
}

/// Builds the signer of a valid source, if a sink or `ankusa listen` can use it.
pub(super) fn signer(source: &SourceSpec) -> Option<Resigner> {
    let has_as_provider = key_in("", source).is_some();
    if !has_as_provider && source.sinks.iter().all(|sink| sink.pull().is_none()) {
        return None;
    }
    let signer = Resigner::new(&source.verify).ok()?;
    let signer = signer.with_header_case(source.keep_header_case == Some(true));
    Some(if has_as_provider { signer } else { signer.for_instructions() })
}

/// Describes each source whose handler does not get all that the provider would send.
pub(crate) fn notes(config: &Config) -> impl Iterator<Item = String> {
    config.sources.iter().filter_map(|(id, source)| {
        let key = key_in(&child("sources", id), source)?;
        Some(format!("{key}: {}", signer(source)?.limitation()?))
    })
}

impl SourceRules {
    pub(super) fn as_provider_error(&self, key: &str, source: &SourceSpec) -> Option<ConfigError> {
        let at = key_in(key, source)?;
        if key == LifecycleConfig::KEY {
            let text = "is not supported here: lifecycle events have no provider";
            return Some(ConfigError::at(at, text));
        }

        // An invalid `verify` has its own error.
        let verifier = source.verify.build().ok()?;
        let signer = signer(source)?;
        if signer.guesses_claims() {
            let text = "needs one value for each claim in verify, because the provider's token is not stored; use a source for each value";
            return Some(ConfigError::at(at, text));
        }

        let stored_headers = StoredHeaders::new(&self.store_headers, source, &verifier);
        let name = signer.lost_header(&stored_headers)?;
        let text = format!("needs the header {name}, which store_headers drops or hashes");
        Some(ConfigError::at(at, text))
    }
}
