//! A filter and a body: `explain` agrees with `select`, `not` inverts a decided result, and a test of one JSON key, or of
//! the items of a list, agrees with an independent parser.
#![no_main]

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::ids::HookId;
use libfuzzer_sys::fuzz_target;
use serde_json::{Value, from_slice, from_value, json};

/// Returns whether the filter selects the hook, or `None` if it is invalid or undecided.
fn selects(filter: &Value, hook: &Envelope) -> Option<bool> {
    let source = json!({"event_type": "stripe", "unmatched": "discard", "sinks": [{"type": "log", "filter": filter}]});
    let selector = Selector::of(&from_value(source).ok()?).ok()?;
    let selection = selector.select(hook);
    assert_eq!(selector.explain(hook, 0).is_selected, selection.contains(0));
    assert!(selection.contains(0) || !selection.is_undecided(), "an undecided sink was skipped");
    assert!(selection.problems().is_empty() || !selection.is_discarded(), "a doubt was discarded");
    (!selection.is_undecided()).then_some(selection.contains(0))
}

fuzz_target!(|bytes: &[u8]| {
    // Input: the filter as JSON, a zero byte, the body.
    let Some(at) = bytes.iter().position(|byte| *byte == 0) else { return };
    let (filter, body) = (&bytes[..at], &bytes[at + 1..]);
    let mut hook = Envelope::new(HookId::v7(1, 1), "s", body.to_vec());
    hook.content_type = Some("application/x-www-form-urlencoded".into());

    if let Ok(filter @ Value::Object(_)) = from_slice(filter)
        && let Some(inverse) = selects(&json!({"not": filter}), &hook)
    {
        assert_eq!(selects(&filter, &hook), Some(!inverse), "{filter}");
    }

    let Ok(Value::Object(members)) = from_slice(body) else { return };
    // The empty key needs brackets: `json.[*]` means the items of a body that is a list.
    let is_plain = |key: &str| !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_lowercase());
    for (key, value) in members.iter().filter(|(key, _)| is_plain(key)).take(8) {
        for item in value.as_array().into_iter().flatten().filter_map(Value::as_str).take(4) {
            for (test, expected) in [("eq", true), ("contains", true), ("neq", false)] {
                let filter = json!({format!("json.{key}[*]"): {test: item}});
                assert_ne!(selects(&filter, &hook), Some(!expected), "{filter}");
            }
        }
        let test = match value {
            Value::String(_) | Value::Bool(_) => value.clone(),
            Value::Number(_) => json!({"exists": true}),
            Value::Null | Value::Array(_) | Value::Object(_) => json!({"exists": false}),
        };
        assert_ne!(selects(&json!({format!("json.{key}"): test}), &hook), Some(false), "{key}");
    }
});
