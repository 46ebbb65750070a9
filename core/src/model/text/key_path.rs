//! The paths of keys in a definition, as errors and the audit trail name them: `sources.a.verify.secret[1]`.

use std::collections::BTreeSet;

use serde_json::Value;

/// Returns the key of `name` inside `parent`. An empty `parent` is the root.
pub fn child(parent: &str, name: &str) -> String {
    let plain = !name.is_empty()
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_' || b == b'-');
    let name = if plain { name.to_owned() } else { format!("{name:?}") };
    if parent.is_empty() { name } else { format!("{parent}.{name}") }
}

/// Returns the key of the list element at index `at` inside `parent`.
pub fn element(parent: &str, at: usize) -> String {
    format!("{parent}[{at}]")
}

/// Returns the innermost keys whose values differ, and none of the values.
///
/// A list is one value, except for the `sinks` of a source while their number is the same. After a removal, the positions would
/// compare unrelated sinks.
pub fn changed_keys(old: &Value, new: &Value) -> Vec<String> {
    let mut keys = Vec::new();
    collect_differences("", old, new, &mut keys);
    keys
}

fn collect_differences(key: &str, old: &Value, new: &Value, keys: &mut Vec<String>) {
    match (old, new) {
        (Value::Object(old_fields), Value::Object(new_fields)) => {
            for name in old_fields.keys().chain(new_fields.keys()).collect::<BTreeSet<_>>() {
                collect_differences(&child(key, name), &old[name], &new[name], keys);
            }
        }
        (Value::Array(old), Value::Array(new)) if key == "sinks" && old.len() == new.len() => {
            for (at, (old, new)) in old.iter().zip(new).enumerate() {
                collect_differences(&element(key, at), old, new, keys);
            }
        }
        _ if old != new => keys.push(key.to_owned()),
        _equal => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_innermost_changed_keys_are_named() {
        let sink = |url| json!({"type": "http", "url": url});
        let source = |secrets, sinks| json!({"verify": {"secret": secrets}, "sinks": sinks});
        let old = source(["a", "b"], vec![sink("a"), sink("b")]);
        for (new, expected) in [
            (old.clone(), vec![]),
            (source(["a", "c"], vec![sink("a"), sink("c")]), vec!["sinks[1].url", "verify.secret"]),
            (source(["a", "b"], vec![sink("b")]), vec!["sinks"]),
            (json!({"sinks": old["sinks"], "enabled": false}), vec!["enabled", "verify"]),
        ] {
            assert_eq!(changed_keys(&old, &new), expected);
        }
    }
}
