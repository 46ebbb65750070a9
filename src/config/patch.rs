//! Applies a JSON Merge Patch (RFC 7396) to a source.

use ankusa_actors::model::sink_spec::{SinkKind, SinkSpec};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use serde_json::{Map, Value};

use super::key::child;
use super::schema::{self, Place, SOURCE, join};
use super::{ConfigError, redacted_source};

/// Returns the body that would replace the `stored` source. Its secrets are redacted, so a patch can keep exactly those that a
/// replacement can.
///
/// # Errors
/// A part of the patch would be ignored, or would turn off verification or `as_provider` without saying so.
pub(crate) fn patched_source(
    name: &SourceName,
    stored: &SourceSpec,
    patch: &Map<String, Value>,
) -> Result<Map<String, Value>, ConfigError> {
    for (key, current) in [("tenant", &name.tenant), ("name", &name.name)] {
        if patch.get(key).is_some_and(|given| given != current) {
            return Err(ConfigError::at(key, "cannot be changed; create another source"));
        }
    }
    if patch.contains_key("provider") {
        let text = "cannot be patched, because the source has stored its provider's defaults; replace the source";
        return Err(ConfigError::at("provider", text));
    }
    if drops_handler(stored, patch) {
        let text = "replaces the whole list, whose handler has as_provider; write as_provider: true in that sink again, or false";
        return Err(ConfigError::at("sinks", text));
    }
    if patch.get("verify").is_some_and(Value::is_null) {
        return Err(ConfigError::at("verify", "is empty; use `type: none` to accept any sender"));
    }
    if let Some(key) = unknown_removal(patch, "", SOURCE) {
        return Err(ConfigError::at(key, "unknown key"));
    }

    let mut source = redacted_source(stored);
    json_patch::merge(&mut source, &Value::Object(patch.clone()));
    Ok(source.as_object().cloned().unwrap_or_default())
}

/// Whether the patch has new sinks that do not mention `as_provider`, although a stored one has it. The handler would then reject
/// every hook.
fn drops_handler(stored: &SourceSpec, patch: &Map<String, Value>) -> bool {
    let is_handler =
        |sink: &SinkSpec| matches!(sink.kind(), SinkKind::Http(http) if http.as_provider);
    let may_be_http = |sink: &Value| sink.get("url").or(sink.get("destination")).is_some();
    let sinks = patch.get("sinks").and_then(Value::as_array).map_or_default(Vec::as_slice);

    stored.sinks.iter().any(is_handler)
        && sinks.iter().any(may_be_http)
        && sinks.iter().all(|sink| sink.get("as_provider").is_none())
}

/// Finds a `null` at a key that no source can have. The result of the patch would not show that mistake.
fn unknown_removal(patch: &Map<String, Value>, key: &str, pattern: &str) -> Option<String> {
    patch.iter().find_map(|(name, value)| {
        let (key, pattern) = (child(key, name), join(pattern, name));
        match (schema::place(&pattern), value) {
            (Place::Unknown, Value::Null) => Some(key),
            (Place::Section, Value::Object(inner)) => unknown_removal(inner, &key, &pattern),
            _ => None,
        }
    })
}
