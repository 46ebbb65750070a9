//! Keeps the stored secrets of a source that is fetched, edited and sent back with its redactions.

use ankusa_actors::model::source::SourceSpec;
use serde_json::{Map, Value};

use super::redact::redacted_source;

/// The keys that determine the server that receives a sink's secrets.
const SERVER_KEYS: [&str; 5] = ["url", "brokers", "servers", "queue_url", "endpoint"];

/// Replaces each value of `body` that is still the redacted form of a value of `stored`. Returns whether there was one.
///
/// A secret never moves: a section must keep its `type`, and a sink its servers. Otherwise a client that may not read secrets
/// could have them sent to its own server. A redaction that is left is rejected by validation.
pub(crate) fn keep_secrets(body: &mut Map<String, Value>, stored: &SourceSpec) -> bool {
    let (shown, actual) =
        (redacted_source(stored), serde_json::to_value(stored).unwrap_or_default());
    let before = body.clone();
    for (key, given) in body.iter_mut() {
        let (shown, actual) = (&shown[key], &actual[key]);
        if let (Some(sinks), "sinks") = (given.as_array_mut(), key.as_str()) {
            let count = sinks.len();
            for (at, sink) in sinks.iter_mut().enumerate() {
                if let Some(at) = stored_sink(sink, (at, count), shown, actual) {
                    restore(sink, &shown[at], &actual[at]);
                }
            }
        } else if given["type"] == shown["type"] {
            restore(given, shown, actual);
        }
    }
    *body != before
}

/// Returns the index of the stored sink that `sink`, at index `at` of `count`, was copied from.
fn stored_sink(
    sink: &Value,
    (at, count): (usize, usize),
    shown: &Value,
    actual: &Value,
) -> Option<usize> {
    let stored = shown.as_array()?.len();
    let has_server = |index: &usize| {
        let is_same =
            |key: &str| [shown, actual].iter().any(|sinks| sinks[*index][key] == sink[key]);
        SERVER_KEYS.into_iter().all(is_same)
    };
    let mut found: Vec<usize> = (0..stored).filter(has_server).collect();
    // Different URLs can have the same redacted form.
    if found.len() > 1 {
        found.retain(|index| shown[*index]["name"] == sink["name"]);
    }
    match found.as_slice() {
        [index] => Some(*index),
        _several => (count == stored && shown[at] == *sink).then_some(at),
    }
}

fn restore(given: &mut Value, shown: &Value, actual: &Value) {
    if let Value::Object(fields) = given {
        for (key, given) in fields {
            restore(given, &shown[key], &actual[key]);
        }
    } else if given == shown {
        given.clone_from(actual);
    }
}
