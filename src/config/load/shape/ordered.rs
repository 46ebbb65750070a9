//! The key `ordered` of a sink. Also accepts `ordered: true` with `ordering_key: KEY` as a spelling of `ordered: {by: KEY}`.

use ankusa_actors::model::ordering;
use figment::value::{Dict, Value};

use super::text::flag_of;
use super::{Shaper, is_null};
use crate::config::key::child;

/// Returns whether `by` is `{header: NAME}` or `{json: PATH}`.
fn is_place(by: &Value) -> bool {
    let is_entry = |(name, value): (&String, &Value)| {
        matches!(&**name, "header" | "json") && value.as_str().is_some()
    };
    by.as_dict().is_some_and(|place| place.len() == 1 && place.iter().all(is_entry))
}

impl Shaper<'_> {
    pub(super) fn ordered(&mut self, value: Value, key: &str) -> Option<Value> {
        if let Some(is_ordered) = flag_of(&value) {
            return Some(is_ordered.into());
        }

        let mut rule = value.as_dict().cloned().unwrap_or_default();
        let latest = rule.remove("latest").filter(|latest| !is_null(latest));
        if let Some(other) = rule.keys().find(|name| *name != "by") {
            return self.unknown(&child(key, other), &["by", "latest"]);
        }

        match rule.get("by") {
            Some(Value::Array(_, places)) if !places.is_empty() && places.iter().all(is_place) => {}
            Some(by) if is_place(by) || by.as_str() == Some("source") => {}
            Some(by) => {
                let constraint =
                    "source, {header: NAME}, {json: PATH}, or a list of headers and paths";
                return self.must(&child(key, "by"), constraint, by);
            }
            None if latest.is_some() => {
                let problem = "needs by, such as by: [{json: repository.id}, {json: ref}], or by: source if every hook replaces all earlier ones";
                self.error(&child(key, "latest"), problem);
                return None;
            }
            None => return self.must(key, ordering::EXPECTED, &value),
        }

        if let Some(latest) = latest {
            let Some(is_latest) = flag_of(&latest) else {
                return self.must(&child(key, "latest"), "true or false", &latest);
            };
            rule.insert("latest", is_latest);
        }
        Some(Value::Dict(value.tag(), rule))
    }

    /// Moves the `ordering_key` of the sink at `key` into its `ordered`.
    pub(super) fn fold_ordering_key(&mut self, sink: &mut Dict, key: &str) {
        let Some(by) = sink.remove("ordering_key").filter(|by| !is_null(by)) else { return };
        let key = child(key, "ordering_key");
        let ordered = Dict::from([("by".to_owned(), by.clone())]);

        if !is_place(&by) {
            self.must(&key, "{header: NAME} or {json: PATH}", &by);
        } else if sink.get("ordered").and_then(flag_of) == Some(true) {
            sink.insert("ordered", Value::Dict(by.tag(), ordered));
        } else {
            self.error(&key, "needs ordered: true");
        }
    }
}
