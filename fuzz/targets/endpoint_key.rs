//! Dedupe keys per endpoint: a key keeps its event id, and the order of the query's parameters does not change it.
//!
//! The input is GitHub's webhook id, the subpath, the query and the body, separated by zero bytes.
#![no_main]

use ankusa_actors::model::dedupe::event_id;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::subpath::SUBPATH_HEADER;
use bytes::Bytes;
use libfuzzer_sys::fuzz_target;

const EVENT_ID: &[u8] = b"72d3162e-cc78-11e3-81ab-4c9367dc0958";

fuzz_target!(|bytes: &[u8]| {
    // A stored key can have any bytes.
    assert!(bytes.starts_with(event_id(bytes)));

    let parts: Vec<&[u8]> = bytes.splitn(4, |byte| *byte == 0).collect();
    let [webhook_id, subpath, query, body] = parts[..] else { return };
    let headers = [("x-github-hook-id", webhook_id), (SUBPATH_HEADER, subpath)]
        .map(|(name, value)| (Bytes::from(name), Bytes::copy_from_slice(value)));
    let query = String::from_utf8_lossy(query);

    // GitHub's event id, and an id whose key includes the content.
    for dedupe in [r#""github""#, r#"{"header": "x-order"}"#] {
        let source = format!(r#"{{"verify": {{"type": "github"}}, "dedupe": {dedupe}}}"#);
        let source: SourceSpec = serde_json::from_str(&source).unwrap();
        let rule = source.effective_dedupe().unwrap().build().unwrap().for_source(&source);
        let key_with = |query: &str| {
            let mut hook = Envelope {
                headers: headers.to_vec(),
                query: Some(query.to_owned()),
                dedupe_key: Some(EVENT_ID.into()),
                ..Envelope::new(HookId::v7(1, 1), "s", body.to_vec())
            };
            rule.complete_key(&mut hook);
            hook.dedupe_key.unwrap()
        };

        let key = key_with(&query);
        assert_ne!(key, EVENT_ID);
        assert_eq!(event_id(&key), EVENT_ID);

        let reversed: Vec<&str> = query.rsplit('&').collect();
        assert_eq!(key_with(&format!("{}&attempt=2", reversed.join("&"))), key);
    }
});
