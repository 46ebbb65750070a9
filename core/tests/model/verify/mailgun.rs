//! Mailgun's signature, in events and in the forms of routes.

use ankusa_core::model::source::SourceSpec;
use ankusa_core::model::verify::{Reason, TestHook};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::verify::support::{NOW, Verify, check, hex, hmac_sha256, preset};

const KEY: &str = "signing-key";

fn signature(key: &str, timestamp: i64) -> String {
    hex(&hmac_sha256(key.as_bytes(), &[timestamp.to_string().as_bytes(), b"token"]))
}

fn proof(key: &str, timestamp: i64) -> Value {
    json!({"timestamp": timestamp.to_string(), "token": "token", "signature": signature(key, timestamp)})
}

fn post(content_type: &str, body: &str) -> Result<(), Reason> {
    check(&preset("mailgun", KEY), &[("content-type", content_type)], body)
}

#[test]
fn an_event_verifies_throughout_the_retries() {
    let valid = signature(KEY, NOW);
    for (proof, expected) in [
        (proof(KEY, NOW - 8 * 3_600), Ok(())),
        (
            json!({"timestamp": NOW, "token": "token", "signature": "00", "parent-signature": valid}),
            Ok(()),
        ),
        (json!({"timestamp": NOW, "token": "token", "signature": valid.to_uppercase()}), Ok(())),
        (proof(KEY, NOW - 10 * 3_600), Err(Reason::TimestampOutOfTolerance)),
        (proof("another key", NOW), Err(Reason::NoMatch)),
        (proof("another key", NOW - 10 * 3_600), Err(Reason::NoMatch)),
        (
            json!({"timestamp": format!("{NOW}t"), "token": "oken", "signature": valid}),
            Err(Reason::MalformedSignature),
        ),
        (json!([NOW, "token", valid, null]), Err(Reason::MissingSignature)),
    ] {
        let body = json!({"signature": proof, "event-data": {}}).to_string();
        assert_eq!(post("application/json", &body), expected, "{body}");
    }
    // A client that waits for `100 Continue` must not be rejected for a missing signature.
    assert_eq!(post("application/json", ""), Err(Reason::MalformedBody));
}

#[test]
fn a_route_verifies_in_both_kinds_of_form() {
    for (key, expected) in [(KEY, Ok(())), ("another key", Err(Reason::NoMatch))] {
        let signature = signature(key, NOW);
        let form = format!("subject=a+b&timestamp={NOW}&token=token&signature={signature}");
        assert_eq!(post("application/x-www-form-urlencoded", &form), expected);
        let part = |name: &str, value: &str| {
            format!("--b\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
        };
        let parts = [
            part("body-plain", "Content-Disposition: form-data; name=\"token\"\r\n\r\nquoted"),
            part("timestamp", &NOW.to_string()),
            part("token", "token"),
            part("signature", &signature),
        ];
        assert_eq!(
            post("multipart/form-data; boundary=b", &format!("{}--b--", parts.concat())),
            expected
        );
    }
}

#[test]
fn the_verified_token_is_the_default_dedupe_key_in_every_encoding() {
    const FORM: &str = "application/x-www-form-urlencoded";
    let spec = json!({"verify": {"type": "mailgun", "secret": KEY}});
    let spec: SourceSpec = serde_json::from_value(spec).unwrap();
    let rule = spec.effective_dedupe().unwrap().build().unwrap().for_source(&spec);
    let form = format!("timestamp={NOW}&token=%74oken&signature={}", signature(KEY, NOW));
    let event = json!({"signature": proof(KEY, NOW)}).to_string();
    let parts = form.replace("%74", "t").replace('=', "\"\r\n\r\n");
    let head = "--b\r\nContent-Disposition: form-data; name=\"";
    let parts = parts.replace('&', &format!("\r\n{head}"));
    for (content_type, body) in [
        ("application/json", event.clone()),
        (FORM, event),
        (FORM, format!("{form}&token=other")),
        (FORM, format!("\u{feff}{}", json!({"x": format!("&{form}&")}))),
        ("multipart/form-data; boundary=b", format!("{head}{parts}\r\n--b--")),
    ] {
        assert_eq!(post(content_type, &body), Ok(()), "{body}");
        let headers = [(Bytes::from("Content-Type"), Bytes::from(content_type))];
        assert_eq!(rule.key(&headers, body.as_bytes()), Some(Bytes::from("token")), "{body}");
    }
}

#[test]
fn a_test_hook_is_signed_in_its_body() {
    let verifier = preset("mailgun", KEY);
    let hook = TestHook::new("POST", "/".to_owned(), "token", None).sign(&verifier, 5_000).unwrap();
    assert_eq!(hook.body["signature"], proof(KEY, 5));
    assert_eq!(verifier.verify(&hook.headers, hook.body.to_string().as_bytes(), 5), Ok(()));
}
