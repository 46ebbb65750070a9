//! Converts between a delivery and the message that the consumer of a pull sink receives.

use super::Delivery;
use crate::model::message::DeliveryContent;
use crate::model::message::pulled::{self, DecodedDelivery};
use crate::model::ordering::OrderBy;

/// The system attribute with which `ankusa listen` signs a hook as its provider. `All` does not include it.
pub const SIGNING_ATTRIBUTE: &str = "Ankusa.Signing";

/// The system attribute with which `ankusa listen` spells header names as the provider did. `All` does not include it.
pub const NAMES_ATTRIBUTE: &str = "Ankusa.HeaderNames";

/// Returns the body and the attributes of the message. `instance` is `node.instance`, and `ordered` is the sink's rule.
pub fn encode(
    delivery: &Delivery,
    instance: &str,
    ordered: Option<&OrderBy>,
) -> (String, Vec<(&'static str, String)>) {
    let lane = ordered.map(|order| order.delivered_key(&delivery.envelope));
    pulled::encode(DeliveryContent {
        envelope: &delivery.envelope,
        replay_id: delivery.replay_id.as_deref(),
        forwarded: &delivery.forwarded,
        instance,
        ordering_key: lane.as_deref(),
    })
}

/// Returns a delivery for which an unordered HTTP sink sends the same body and headers as for the encoded one. The ordering
/// key is among its forwarded headers. The hook's path and stored headers are not restored.
///
/// # Errors
/// `body` is not a valid message, or the hook does not match its digest.
pub fn decode(body: &str, attempt: u32) -> Result<Delivery, String> {
    let DecodedDelivery { envelope, replay_id, forwarded } = pulled::decode(body)?;
    Ok(Delivery { envelope: envelope.into(), attempt, replay_id, forwarded })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::{Value, json};

    use super::*;
    use crate::model::envelope::{Envelope, VerificationStatus, VerificationTerm};
    use crate::model::ids::HookId;

    fn pair(name: &'static str, value: &'static [u8]) -> (Bytes, Bytes) {
        (Bytes::from(name), Bytes::from(value))
    }

    fn hook() -> Envelope {
        Envelope::new(HookId::v7(1_688_169_000_086, 7), "demo", &b"\x00\xff"[..])
    }

    #[test]
    fn text_values_need_only_the_method_and_the_query() {
        let verification = VerificationTerm {
            status: VerificationStatus::Failed,
            provider: None,
            scheme: None,
            reason_text: None,
            flagged: true,
        };
        let mut delivery = Delivery::new(Envelope {
            tenant_id: Some("acme".to_owned()),
            method: "PUT".to_owned(),
            query: Some("a=1".to_owned()),
            content_type: Some("text/plain".into()),
            dedupe_key: Some("é".into()),
            verification: Some(verification.encode().into()),
            ..hook()
        });
        delivery.replay_id = Some("job".to_owned());
        delivery.forwarded = vec![pair("a", "é".as_bytes()), pair("x-ankusa-event-type", b"push")];
        let (body, attributes) = encode(&delivery, "default", None);
        let members: Value = serde_json::from_str(&body).unwrap();
        let added = json!(["method", "query", "exact_headers"].map(|name| &members[name]));
        assert_eq!(added, json!(["PUT", "a=1", null]));
        assert!(attributes.contains(&("ankusa_idempotency_key", "acme:demo:é".to_owned())));

        let decoded = decode(&body, 3).unwrap();
        assert_eq!((decoded.envelope, decoded.attempt), (delivery.envelope, 3));
        assert_eq!(decoded.replay_id, delivery.replay_id);
        assert_eq!(decoded.forwarded, delivery.forwarded);
    }

    #[test]
    fn values_that_are_not_text_keep_their_bytes() {
        let mut delivery = Delivery::new(Envelope {
            headers: vec![pair("lane", b"\xe9")],
            content_type: Some(Bytes::from_static(b"text/\xe9")),
            dedupe_key: Some("a\tb".into()),
            ..hook()
        });
        delivery.forwarded = delivery.envelope.headers.clone();
        let (body, _) = encode(&delivery, "default", Some(&OrderBy::Header("lane".to_owned())));
        let decoded = decode(&body, 1).unwrap();
        let expected = Envelope { headers: Vec::new(), ..Envelope::clone(&delivery.envelope) };
        assert_eq!(*decoded.envelope, expected);
        let forwarded = [pair("lane", b"\xe9"), pair("x-ankusa-ordering-key", b"\xe9")];
        assert_eq!(decoded.forwarded, forwarded);
    }

    #[test]
    fn an_invalid_message_is_rejected() {
        let (body, _) = encode(&Delivery::new(hook()), "default", None);
        for (member, value, error) in [
            ("v", json!(2), "version 2 is not known"),
            ("id", json!("1"), "id is not a UUIDv7"),
            ("body_base64", json!("AAAA"), "the body does not match sha256"),
            ("body_base64", json!("!"), "body_base64: "),
            ("exact_headers", json!({"a": "!"}), "exact_headers: "),
            ("method", json!(null), "invalid type"),
        ] {
            let mut members: Value = serde_json::from_str(&body).unwrap();
            members[member] = value;
            let actual = decode(&members.to_string(), 1).unwrap_err();
            assert!(actual.starts_with(error), "{member}: {actual}");
        }
    }
}
