//! Replaces the credentials in a body. The body is edited as text and never serialized again, so every other byte stays.

use std::ops::Range;

use ankusa_actors::model::hook_secrets::{HookSecrets, PLACEHOLDER, UrlSecret, may_be_token};
use ankusa_actors::model::verify::VerifyType;
use percent_encoding::percent_decode;
use url::form_urlencoded::byte_serialize;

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

/// The most encodings within each other that are read, such as a URL in JSON in a form.
const MAX_DEPTH: usize = 4;

type Places = Vec<Range<usize>>;

/// The credentials that the body of one hook may have.
pub(super) struct BodyCredentials<'a> {
    /// The scheme of the hook's source.
    pub(super) kind: VerifyType,
    pub(super) secrets: HookSecrets<'a>,
    /// The body may quote the hook's URL.
    pub(super) of_url: Vec<UrlSecret<'a>>,
}

impl BodyCredentials<'_> {
    pub(super) fn removed_from(&self, body: &str) -> String {
        let mut places = self.places(body.as_bytes(), MAX_DEPTH);
        places.extend(self.of_url.iter().flat_map(|secret| quotes(secret, body)));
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

    fn is_field(&self, name: &[u8]) -> bool {
        CREDENTIAL_FIELDS.iter().any(|field| field.as_bytes() == name)
            || (name == b"token" && SENDS_TOKEN.contains(&self.kind))
    }

    /// Returns the values of the named credentials in `text`.
    fn places(&self, text: &[u8], depth: usize) -> Places {
        if is_json(text) { self.in_json(text, depth) } else { self.in_parameters(text, depth) }
    }

    fn in_json(&self, json: &[u8], depth: usize) -> Places {
        let mut places = Vec::new();
        let mut follows_name = false;
        let mut at = 0;
        while let Some(&byte) = json.get(at) {
            at += 1;
            if byte == b'"' {
                let string = at..at + string_length(&json[at..]);
                if follows_name {
                    places.push(string.clone());
                } else {
                    places.extend(self.in_encoded(json, string.clone(), unescape, depth));
                }
                follows_name = self.is_field(&json[string.clone()]);
                at = string.end + 1;
            } else if byte != b':' && !byte.is_ascii_whitespace() {
                follows_name = false;
            }
        }
        places
    }

    /// Reads a form, or any text that quotes a URL.
    fn in_parameters(&self, text: &[u8], depth: usize) -> Places {
        let mut places = Vec::new();
        let mut field_start = 0;
        for field in text.split(|byte| *byte == b'&') {
            let field_end = field_start + field.len();

            // Around a quoted URL, a field can have further equals signs.
            let mut name_start = field_start;
            while let Some(length) =
                text[name_start..field_end].iter().position(|byte| *byte == b'=')
            {
                let name = last_name(&text[name_start..name_start + length]);
                name_start += length + 1;
                if self.is_field(&name) || self.secrets.drops_parameter(&name) {
                    let value = name_start..name_start + value_length(&text[name_start..field_end]);
                    name_start = value.end;
                    places.push(value);
                }
            }

            if let Some(length) = field.iter().position(|byte| *byte == b'=') {
                let value = field_start + length + 1..field_end;
                if text[value.clone()].contains(&b'%') || is_json(&text[value.clone()]) {
                    places.extend(self.in_encoded(text, value, decode_form, depth));
                }
            }
            field_start = field_end + 1;
        }
        places
    }

    /// Decodes a `part` of `text`, and returns the places in `text` of the credentials in the result.
    fn in_encoded(&self, text: &[u8], part: Range<usize>, decode: Decoder, depth: usize) -> Places {
        let Some(depth) = depth.checked_sub(1) else { return Vec::new() };
        let bytes = || {
            let mut next = part.start;
            std::iter::from_fn(move || {
                let offset = next;
                let (byte, length) = decode(&text[offset..part.end])?;
                next += length;
                Some((offset, byte))
            })
        };

        let decoded: Vec<u8> = bytes().map(|(_, byte)| byte).collect();
        let places = self.places(&decoded, depth);
        if places.is_empty() {
            return places;
        }
        let offsets: Vec<usize> = bytes().map(|(offset, _)| offset).chain([part.end]).collect();
        places.into_iter().map(|place| offsets[place.start]..offsets[place.end]).collect()
    }
}

/// Returns the first byte of an encoded text, and the length of its encoding.
type Decoder = fn(&[u8]) -> Option<(u8, usize)>;

fn decode_form(text: &[u8]) -> Option<(u8, usize)> {
    match *text.first()? {
        b'%' => Some(hex_at(text, 1).map_or((b'%', 1), |byte| (byte, 3))),
        b'+' => Some((b' ', 1)),
        byte => Some((byte, 1)),
    }
}

/// Only the escapes of punctuation matter, such as Go's `\u0026` for the ampersand.
fn unescape(text: &[u8]) -> Option<(u8, usize)> {
    match *text {
        [b'\\', b'u', b'0', b'0', ..] if let Some(byte) = hex_at(text, 4) => Some((byte, 6)),
        [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => Some((byte, 2)),
        [b'\\', b'n' | b'r' | b't', ..] => Some((b' ', 2)),
        _ => Some((*text.first()?, 1)),
    }
}

fn hex_at(text: &[u8], at: usize) -> Option<u8> {
    let mut byte = [0];
    hex::decode_to_slice(text.get(at..at + 2)?, &mut byte).ok().map(|()| byte[0])
}

fn is_json(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start().first(), Some(b'{' | b'['))
}

/// Returns the length of `text` up to its first quote that is not escaped.
fn string_length(text: &[u8]) -> usize {
    let mut is_escaped = false;
    let is_end = |byte: &u8| {
        let is_end = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    };
    text.iter().position(is_end).unwrap_or(text.len())
}

/// A URL in a text ends with a space, a tag or a quote.
fn value_length(text: &[u8]) -> usize {
    let end = text.iter().position(|byte| byte.is_ascii_whitespace() || *byte == b'<');
    string_length(&text[..end.unwrap_or(text.len())])
}

/// Returns the name at the end of `text`. That of a nested field, as in `auth[access_token]`, is its last part.
fn last_name(text: &[u8]) -> Vec<u8> {
    let decoded: Vec<u8> = percent_decode(text).collect();
    let is_separator = |byte: &u8| !byte.is_ascii_alphanumeric() && !b"_-.".contains(byte);
    decoded.trim_suffix(b"]").rsplit(is_separator).next().unwrap_or_default().to_vec()
}

/// Returns the places at which `body` quotes a secret of the URL. A word or a number could be there by chance, so it counts only
/// as a part of the URL.
fn quotes(secret: &UrlSecret<'_>, body: &str) -> Places {
    let is_unique = may_be_token(secret.value) && secret.value.contains(char::is_alphabetic);
    if !is_unique && (secret.before.is_empty() || secret.value.is_empty()) {
        return Vec::new();
    }

    let mut places = Vec::new();
    let before = if is_unique { "" } else { secret.before };
    for (before, value) in spellings(before).into_iter().zip(spellings(secret.value)) {
        for (at, quote) in body.match_indices(&format!("{before}{value}")) {
            let end = at + quote.len();
            if is_unique || !body[end..].starts_with(char::is_alphanumeric) {
                places.push(at + before.len()..end);
            }
        }
    }
    places
}

/// Returns `text` as it is, in JSON that escapes slashes, and each of those in a form.
fn spellings(text: &str) -> [String; 4] {
    let in_form = |text: &str| byte_serialize(text.as_bytes()).collect();
    let escaped = text.replace('/', r"\/");
    [text.to_owned(), in_form(text), in_form(&escaped), escaped]
}

#[cfg(test)]
mod tests {
    use ankusa_actors::model::hook_secrets::SecretRules;
    use ankusa_actors::model::source::SourceSpec;
    use ankusa_actors::model::stored_headers::{StoreHeadersConfig, StoredHeaders};
    use ankusa_actors::model::verify::Verifier;
    use proptest::proptest;

    use super::*;

    fn without_credentials(body: &str, kind: VerifyType, of_url: &[UrlSecret<'_>]) -> String {
        let source = SourceSpec::open(Vec::new());
        let stored = StoredHeaders::new(&StoreHeadersConfig::default(), &source, &Verifier::None);
        let rules = SecretRules::default();
        let secrets = HookSecrets::new(&rules, &stored);
        BodyCredentials { kind, secrets, of_url: of_url.to_vec() }.removed_from(body)
    }

    #[test]
    fn a_credential_is_replaced_in_a_nested_form_in_a_strings_json_and_in_a_quoted_url() {
        for body in [
            "auth%5Baccess_token%5D=SECRET&a[b][refresh_token]=SECRET&a[access_token][]=1",
            r#"{"Message": "{\"a\": \"é\", \"client_secret\":\"SECRET\"}"}"#,
            r#"{"url": "https:\/\/a.example\/?b=1\u0026hub.verify_token=SECRET\nand so on"}"#,
            "payload=%7B%22url%22%3A%22%2Fa%3Faccess_token%3DSECRET%26b%3D1%22%7D",
            r#"<a id="1" href="/?b=1&amp;access_token=SECRET">/?access_token=SECRET</a>"#,
        ] {
            let redacted = without_credentials(body, VerifyType::None, &[]);
            assert_eq!(redacted, body.replace("SECRET", PLACEHOLDER));
        }
    }

    proptest! {
        #[test]
        fn any_text_can_be_read_and_changes_only_if_it_names_a_credential(
            body in r#"(access_token|[{}":=&%\\é ]|%22|%3D|%C3|\\u0026|a){0,24}"#,
        ) {
            let redacted = without_credentials(&body, VerifyType::None, &[]);
            assert!(body.contains("access_token") || redacted == body);
        }
    }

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
