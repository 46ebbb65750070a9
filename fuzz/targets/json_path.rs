//! A JSON path and a body: a match is the value that the body has under the names in the path, and no such value is missed.
//!
//! The oracle is `serde_json`'s complete tree, with its own implementation of JSON Pointer.
#![no_main]

use ankusa_actors::model::dedupe::JsonPath;
use ankusa_actors::model::input::json_path;
use libfuzzer_sys::fuzz_target;
use serde::de::IgnoredAny;
use serde_json::Value;

fuzz_target!(|bytes: &[u8]| {
    // Input: the path, a zero byte, the body.
    let Some(at) = bytes.iter().position(|byte| *byte == 0) else { return };
    let (path, body) = (&bytes[..at], &bytes[at + 1..]);
    let Ok(path) = std::str::from_utf8(path) else { return };
    let Some(parsed) = JsonPath::parse(path) else { return };
    let found = parsed.find(body);

    let Some(tree) = tree_of(body) else {
        assert!(found.is_none() || has_json_syntax(body), "{path:?} found {found:?} outside JSON");
        return;
    };

    let expected = match tree.pointer(&as_pointer(path)) {
        Some(Value::String(text)) if !text.is_empty() => Some(text.clone()),
        Some(Value::Number(number)) if !number.is_f64() => Some(number.to_string()),
        Some(Value::Number(number)) if number.as_f64().is_some_and(may_be_integer) => {
            // The tree has lost the spelling, which decides whether this number is a match. Only its value can be compared.
            let Some(digits) = found else { return };
            assert!(digits.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit()));
            assert_eq!(serde_json::from_str::<f64>(&digits).ok(), number.as_f64(), "{path:?}");
            return;
        }
        _ => None,
    };
    assert_eq!(found, expected, "{path:?}");
});

fn tree_of(body: &[u8]) -> Option<Value> {
    // `serde_json` reserves a member name, and replaces an object that has it.
    let has_reserved_name = memchr::memmem::find(body, b"serde_json").is_some();
    serde_json::from_slice(body).ok().filter(|_| !has_reserved_name)
}

/// Checks a body that has no tree. A lookup accepts deep nesting, huge numbers and invalid Unicode outside its path, and
/// control characters in names.
fn has_json_syntax(body: &[u8]) -> bool {
    let without_controls: Vec<u8> = body.iter().map(|byte| *byte.max(&b' ')).collect();
    serde_json::from_slice::<IgnoredAny>(&without_controls).is_ok()
}

/// The tree stores `-0`, and an integer beyond 64 bits, as a float.
fn may_be_integer(float: f64) -> bool {
    float == 0.0 || float.abs() >= 2_f64.powi(63)
}

/// Converts any spelling of a path to a JSON Pointer.
fn as_pointer(path: &str) -> String {
    let names = match json_path(path) {
        Some(_) if path.starts_with('/') => return path.to_owned(),
        Some(names) => names,
        None => path.split('.').map(str::to_owned).collect(),
    };

    // These names come from the code under test, so check that it has dropped only punctuation.
    let without_punctuation = |text: &str| text.replace(['$', '.', '[', ']', '\'', '"'], "");
    assert_eq!(without_punctuation(&names.concat()), without_punctuation(path));

    names.iter().map(|name| format!("/{}", name.replace('~', "~0").replace('/', "~1"))).collect()
}
