//! A JSON path and a body: any match comes from the body, under the names in the path.
#![no_main]

use ankusa_actors::model::dedupe::JsonPath;
use libfuzzer_sys::fuzz_target;
use serde_json::Value;

fuzz_target!(|bytes: &[u8]| {
    // Input: the path, a zero byte, the body.
    let Some(at) = bytes.iter().position(|byte| *byte == 0) else { return };
    let (path, body) = (&bytes[..at], &bytes[at + 1..]);
    let Ok(path) = std::str::from_utf8(path) else { return };
    let Some(parsed) = JsonPath::parse(path) else { return };
    let Some(found) = parsed.find(body) else { return };
    // If the entire body is valid JSON, an independent parser must see a container for the path to match in.
    let Ok(value) = serde_json::from_slice::<Value>(body) else { return };
    assert!(value.is_object() || value.is_array(), "{path:?} found {found:?} in a plain value");
});
