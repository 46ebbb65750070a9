//! The *content* of a body: the part that a provider's retry repeats.

use serde_json::Value;

use super::super::verify::VerifyType;
use super::{DedupeRule, KeyLocation};

/// A field whose name contains one of these words may describe the attempt, and not the event.
const WORDS: [&str; 7] =
    ["attempt", "retry", "retries", "redeliver", "timestamp", "sentat", "deliveredat"];

/// So may a field with one of these names.
const NAMES: [&str; 9] = [
    "pendingwebhooks",
    "deliveryid",
    "deliverycount",
    "createdat",
    "eventtime",
    "time",
    "ts",
    "nonce",
    "signature",
];

impl KeyLocation {
    /// Whether this is the event id of a provider whose retries can differ in other fields too.
    pub(super) fn is_event_id_of(&self, kind: VerifyType) -> bool {
        let Self::Json(path) = self else { return matches!(self, Self::MailgunToken(_)) };
        matches!(
            (kind.as_str(), path.steps().join(".").as_str()),
            ("stripe" | "intercom" | "paypal", "id") | ("paddle", "event_id")
 // Trello
 | ("hmac", "action.id")
        )
    }
}

impl DedupeRule {
    /// Returns a substitute for a body that is too large to keep or to parse: its length and its CRC-32.
    #[doc(hidden)]
    pub fn abridge(body: &[u8]) -> String {
        let mut crc = flate2::Crc::new();
        crc.update(body);
        format!("{} {}", body.len(), crc.sum())
    }

    /// Returns the content of a body, which is JSON or else is read as a form. Returns `None` if the key is known to
    /// identify the event.
    #[doc(hidden)]
    pub fn content(&self, body: &[u8]) -> Option<Vec<u8>> {
        if self.is_event_id {
            return None;
        }
        let Ok(mut json) = serde_json::from_slice::<Value>(body) else {
            let is_kept = |field: &&[u8]| {
                field.iter().position(|it| *it == b'=').is_none_or(|end| !varies(&field[..end]))
            };
            let mut fields: Vec<_> = body.split(|it| *it == b'&').filter(is_kept).collect();
            fields.sort_unstable();
            return Some(fields.join(&b'&'));
        };
        strip(&mut json);
        json.sort_all_objects();
        Some(json.to_string().into_bytes())
    }
}

/// Removes only scalars: an object such as `payment_attempt` can be the event. The parser has limited the depth.
fn strip(json: &mut Value) {
    if let Value::Object(fields) = json {
        fields.retain(|name, it| it.is_object() || it.is_array() || !varies(name.as_bytes()));
        fields.values_mut().for_each(strip);
    } else if let Value::Array(items) = json {
        items.iter_mut().for_each(strip);
    }
}

fn varies(name: &[u8]) -> bool {
    // A form nests its fields as `outer[inner]`.
    let name = String::from_utf8_lossy(name).replace("%5B", "[");
    let inner = name.rsplit('[').next().unwrap_or_default().trim_end_matches("%5D");
    let letters = inner.bytes().filter(u8::is_ascii_alphanumeric);
    let name: String = letters.map(|it| char::from(it.to_ascii_lowercase())).collect();
    NAMES.contains(&name.as_str()) || WORDS.iter().any(|word| name.contains(word))
}
