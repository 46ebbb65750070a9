//! Keys, envelopes and encrypted source rows: nothing panics, any text survives encryption, and a rewrapped row is current
//! and has the same content.
#![no_main]

use ankusa_actors::model::kek::{self, Kek, Keyring};
use ankusa_actors::model::shared_source::{self, PendingChange};
use ankusa_actors::model::stored_secrets::{self, Protection};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use libfuzzer_sys::fuzz_target;
use serde_json::Value;

const KEY: &str = "k1:AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// The strings of a row. Numbers are left out, because a float may change when it is written and read again.
fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text.as_str()],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => fields.values().flat_map(strings).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}

fuzz_target!(|bytes: &[u8]| {
    let keys = Keyring::new(Kek::parse(KEY).unwrap());
    let text = String::from_utf8_lossy(bytes);
    let _ = Kek::parse(&text);
    for envelope in [text.to_string(), format!("AENC:{}", STANDARD.encode(bytes))] {
        assert!(kek::decrypt(&envelope, None).is_err());
        assert!(kek::decrypt(&envelope, Some(&keys)).is_err() || kek::is_envelope(&envelope));
    }
    let envelope = keys.encrypt(&text, [7; 12]).unwrap();
    assert_eq!(kek::decrypt(&envelope, Some(&keys)).unwrap().text, text);

    let _ = PendingChange::decode(bytes);
    let name = shared_source::name_of("a.b").unwrap();
    if let Some((revision, spec)) = shared_source::decode(&name, bytes) {
        let again = shared_source::decode(&name, &shared_source::encode(&name, revision, &spec));
        assert_eq!(again.map(|(revision, _)| revision), Some(revision));
    }

    let Ok(row) = stored_secrets::decrypt(bytes, Some(&keys)) else { return };
    if row.protection == Protection::Stale {
        let encrypted = stored_secrets::encrypt(&row.json, &keys, || 7).unwrap();
        let again = stored_secrets::decrypt(&encrypted, Some(&keys)).unwrap();
        assert_eq!(again.protection, Protection::Current);
        let parse = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap();
        assert_eq!(strings(&parse(&again.json)), strings(&parse(&row.json)));
    }
});
