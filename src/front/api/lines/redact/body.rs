//! Replaces the credentials in a body. The body is edited as text and never serialized again, so every other byte stays.

use std::ops::Range;

use ankusa_actors::model::subpath::may_be_token;
use ankusa_actors::model::verify::VerifyType;
use url::form_urlencoded::byte_serialize;

use super::PLACEHOLDER;

/// The JSON members and form fields that are a credential in any body.
const CREDENTIAL_FIELDS: [&str; 10] = [
    // OAuth. Stripe's payment intents have a client secret too.
    "access_token",
    "client_secret",
    "refresh_token",
    // Slack
    "bot_access_token",
    "response_url",
    // Amazon SNS
    "UnsubscribeURL",
    // Microsoft Graph sends the source's secret itself.
    "clientState",
    // Notion
    "verification_token",
    // Twilio
    "CallToken",
    // Zoom
    "download_token",
];

/// The providers whose field `token` is a credential. For others it is an id, or a part of the signature.
const SENDS_TOKEN: [VerifyType; 2] = [VerifyType::Discord, VerifyType::Slack];

/// A credential in the hook's URL, which the body may quote.
pub(super) struct UrlSecret<'a> {
    /// The text that precedes it in the URL, such as `token=`.
    pub(super) before: &'a str,
    pub(super) value: &'a str,
}

impl UrlSecret<'_> {
    /// Returns the places at which `body` quotes the value. A word or a number could be there by chance, so it counts only
    /// as a part of the URL.
    fn places_in(&self, body: &str) -> Vec<Range<usize>> {
        let is_unique = may_be_token(self.value) && self.value.contains(char::is_alphabetic);
        if !is_unique && (self.before.is_empty() || self.value.is_empty()) {
            return Vec::new();
        }

        let mut places = Vec::new();
        let before = if is_unique { "" } else { self.before };
        for (before, value) in spellings(before).into_iter().zip(spellings(self.value)) {
            for (at, quote) in body.match_indices(&format!("{before}{value}")) {
                let end = at + quote.len();
                if is_unique || !body[end..].starts_with(char::is_alphanumeric) {
                    places.push(at + before.len()..end);
                }
            }
        }
        places
    }
}

/// Returns `text` as it is, in JSON that escapes slashes, and each of those in a form.
fn spellings(text: &str) -> [String; 4] {
    let in_form = |text: &str| byte_serialize(text.as_bytes()).collect();
    let escaped = text.replace('/', r"\/");
    [text.to_owned(), in_form(text), in_form(&escaped), escaped]
}

/// `kind` is the scheme of the hook's source.
pub(super) fn without_credentials(
    body: &str,
    kind: VerifyType,
    of_url: &[UrlSecret<'_>],
) -> String {
    let is_credential = |name: &[u8]| {
        CREDENTIAL_FIELDS.iter().any(|field| field.as_bytes() == name)
            || (name == b"token" && SENDS_TOKEN.contains(&kind))
    };
    let mut places = if body.trim_start().starts_with(['{', '[']) {
        places_in_json(body.bytes().enumerate(), is_credential)
    } else {
        places_in_form(body, is_credential)
    };
    places.extend(of_url.iter().flat_map(|secret| secret.places_in(body)));
    places.retain(|place| !place.is_empty());
    places.sort_by_key(|place| place.start);

    // Places that overlap get one placeholder.
    let mut redacted = String::with_capacity(body.len());
    let mut copied = 0;
    for place in places {
        if place.start >= copied {
            redacted.push_str(&body[copied..place.start]);
            redacted.push_str(PLACEHOLDER);
        }
        copied = copied.max(place.end);
    }
    redacted + &body[copied..]
}

/// Returns the values of the fields that are credentials, and the credentials in a field with JSON, such as Slack's `payload`.
fn places_in_form(body: &str, is_credential: impl Fn(&[u8]) -> bool + Copy) -> Vec<Range<usize>> {
    let mut places = Vec::new();
    let mut field_start = 0;
    for field in body.split('&') {
        let (name, value) = field.split_once('=').unwrap_or((field, ""));
        let end = field_start + field.len();
        let start = end - value.len();
        if is_credential(name.as_bytes()) {
            places.push(start..end);
        } else {
            let json = decoded(value).map(|(offset, byte)| (start + offset, byte));
            places.extend(places_in_json(json, is_credential));
        }
        field_start = end + 1;
    }
    places
}

/// Decodes the value of a form's field. Each byte comes with the offset of its encoding.
fn decoded(value: &str) -> impl Iterator<Item = (usize, u8)> {
    let mut next = 0;
    std::iter::from_fn(move || {
        let offset = next;
        let escaped = || u8::from_str_radix(value.get(offset + 1..offset + 3)?, 16).ok();
        let (byte, length) = match *value.as_bytes().get(offset)? {
            b'%' => escaped().map_or((b'%', 1), |byte| (byte, 3)),
            b'+' => (b' ', 1),
            byte => (byte, 1),
        };
        next += length;
        Some((offset, byte))
    })
}

/// Returns the strings of the members that are credentials, at any depth. `json` has each byte with its offset in the body.
fn places_in_json(
    mut json: impl Iterator<Item = (usize, u8)>,
    is_credential: impl Fn(&[u8]) -> bool,
) -> Vec<Range<usize>> {
    let mut places = Vec::new();
    let mut follows_name = false;
    while let Some((_, byte)) = json.next() {
        if byte == b'"' {
            let Some(JsonString { place, text }) = JsonString::read(&mut json) else { break };
            places.extend(follows_name.then_some(place));
            follows_name = is_credential(&text);
        } else if byte != b':' && !byte.is_ascii_whitespace() {
            follows_name = false;
        }
    }
    places
}

/// The part of a string between its quotes.
struct JsonString {
    place: Range<usize>,
    /// It lacks the escaped characters, which no credential's name has.
    text: Vec<u8>,
}

impl JsonString {
    /// Starts after the opening quote. Returns `None` if the string does not end.
    fn read(json: &mut impl Iterator<Item = (usize, u8)>) -> Option<Self> {
        let mut text = Vec::new();
        let mut first_offset = None;
        loop {
            let (offset, byte) = json.next()?;
            let start = *first_offset.get_or_insert(offset);
            match byte {
                b'"' => return Some(Self { place: start..offset, text }),
                b'\\' => _ = json.next(),
                _ => text.push(byte),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_credential_is_replaced_in_json_in_a_form_and_in_a_forms_json() {
        for body in [
            r#"{ "token" : "SECRET", "n": 1.0, "a": [{"response_url":"SECRET"}], "b": ["token", "é"] }"#,
            r#"{"text": "\"token\": \"a\"", "type": "token", "token": null, "c": "d", "token": ""}"#,
            "token=SECRET&text=a+%22b%2a%&my_token=c&response_url=SECRET&token",
            "text=%22&payload=%7B%22token%22%3a+%22SECRET%22%2C%22a%22%3A%22%C3%A9%22%7D",
        ] {
            for secret in ["a", r"https:\/\/é", r#"a\"b"#, "https%3A%5C%2F"] {
                let sent = body.replace("SECRET", secret);
                let redacted = without_credentials(&sent, VerifyType::Slack, &[]);
                assert_eq!(redacted, body.replace("SECRET", PLACEHOLDER));
            }
        }

        let signed = r#"{"signature": {"token": "a"}}"#;
        assert_eq!(without_credentials(signed, VerifyType::Mailgun, &[]), signed);
    }

    #[test]
    fn a_short_secret_of_the_url_is_replaced_only_within_the_url() {
        let of_url = [
            UrlSecret { before: "/webhooks/", value: "shop" },
            UrlSecret { before: "code=", value: "1" },
            UrlSecret { before: "t=", value: "0123456789/abcdef" },
        ];
        for (body, redacted) in [
            (r#"["\/webhooks\/shop?code=1", 1]"#, r#"["\/webhooks\/redacted?code=redacted", 1]"#),
            ("url=%2Fwebhooks%2Fshop&a=shop&code=12", "url=%2Fwebhooks%2Fredacted&a=shop&code=12"),
            ("0123456789/abcdef 0123456789%2Fabcdef", "redacted redacted"),
            (r#"{"response_url": "a0123456789/abcdefg"}"#, r#"{"response_url": "redacted"}"#),
        ] {
            assert_eq!(without_credentials(body, VerifyType::None, &of_url), redacted);
        }
    }
}
