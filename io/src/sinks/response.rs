//! Converts the start of a worker's response to text for operators.
//!
//! Error pages often quote the request's path or headers. Those parts of a sink are secrets, so they are removed.

use std::cmp::Reverse;

use http::HeaderMap;
use percent_encoding::percent_decode_str;
use url::Url;

use super::html;
use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::sink_spec::HttpSinkSpec;

/// The bytes read of a response. It is more than is stored, so that a secret at the end of the stored part is recognized.
pub(super) const READ_BYTES: usize = 4 << 10;

/// The same for a page, whose words can follow a long style sheet.
const READ_PAGE_BYTES: usize = 64 << 10;

/// The most words in an ordinary segment of a path.
const MAX_SEGMENT_WORDS: usize = 3;

/// The length from which a path segment, a query value or a word of a header is taken for a secret, in bytes.
const SECRET_MIN_BYTES: usize = 12;

/// The length of the start of a token by which it is recognized, in bytes.
const TOKEN_START_BYTES: usize = 48;

/// The punctuation of tokens, and of their escapes in JSON, URLs and HTML.
const TOKEN_PUNCTUATION: &str = "-._~+/=\\%&#;";

/// The delimiters of a template's tags and strings. The text between them is sent without them.
const DELIMITERS: [&str; 8] = ["{{", "}}", "{%", "%}", "{#", "#}", "\"", "'"];

/// Whether a sink has any key that can identify the node to its worker.
pub(super) fn may_have_credentials(spec: &HttpSinkSpec, url: &Url) -> bool {
    let has_certificate = spec.tls.as_ref().is_some_and(|tls| tls.cert_file.is_some());
    let has_headers = !spec.headers.is_empty() || spec.transform.is_some();
    let has_secret_url = url.authority().contains('@')
        || url.query().is_some()
        || !url.path().split('/').all(is_ordinary);
    spec.secret.is_some() || spec.auth.is_some() || has_certificate || has_headers || has_secret_url
}

/// The secrets that a sink's requests contain, longest first.
pub(super) struct SinkSecrets(Vec<String>);

impl SinkSecrets {
    pub(super) fn of(spec: &HttpSinkSpec, url: &Url, authorization: Option<&str>) -> Self {
        // A template's text is sent without its delimiters, so look for it in that form too.
        let templates = spec.transform.iter().flat_map(|transform| transform.headers.values());
        let literals: Vec<String> =
            templates.clone().map(|text| without_delimiters(text)).collect();
        let header_values = spec.headers.values().chain(templates).chain(&literals);
        let header_values = header_values.map(String::as_str).chain(authorization);

        // Each part of the URL is a secret as a whole, except an ordinary path. A piece of it, or a word of a header, is one only if it is long.
        let path = Some(url.path()).filter(|path| !path.split('/').all(is_ordinary));
        let url_parts = [path, url.query(), url.password()].into_iter().flatten();
        let segments = url_parts.clone().flat_map(|part| part.split(['/', '&', '=']));
        let words = segments.chain(header_values.flat_map(str::split_whitespace));
        let mut secrets: Vec<String> = url_parts
            .filter(|part| part.len() > 1)
            .chain(words.filter(|word| word.len() >= SECRET_MIN_BYTES))
            .flat_map(spellings)
            .collect();

        // Replacing a short secret first could break up a longer one that contains it.
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        secrets.dedup();
        Self(secrets)
    }

    /// Returns `None` for an empty body. `of_request` are the secrets that only this request had.
    pub(super) fn text(&self, start: &[u8], of_request: &[&str]) -> Option<String> {
        if start.is_empty() {
            return None;
        }

        let mut text = String::from_utf8_lossy(start).into_owned();
        if html::is_page(&text) {
            text = html::words(&text, READ_BYTES);
        }
        text.truncate(text.floor_char_boundary(READ_BYTES));

        for token in of_request {
            text = without_token(&text, token);
        }
        for secret in &self.0 {
            text = text.replace(secret.as_str(), REDACTED);
        }
        for secret in &self.0 {
            text = without_cut_secret(text, secret);
        }
        Some(text)
    }
}

/// Returns the number of bytes to read of a response with these headers.
pub(super) fn wanted_bytes(headers: &HeaderMap) -> usize {
    if html::is_declared(headers) { READ_PAGE_BYTES } else { READ_BYTES }
}

/// Whether a segment of a path consists of a few short words, such as `stripe-events`, `v2` or `hook.php`. "Cannot POST" with
/// such a path is the reason of a failure, whereas a random segment is a credential.
fn is_ordinary(segment: &str) -> bool {
    let is_word = |word: &str| {
        let letters = word.trim_end_matches(|c: char| c.is_ascii_digit());
        let is_short =
            letters.len() < SECRET_MIN_BYTES || letters.trim_end_matches('s').ends_with("tion");
        is_short
            && word.len() - letters.len() <= 2
            && letters.bytes().all(|byte| byte.is_ascii_lowercase())
    };
    let words: Vec<&str> = segment.split(['-', '_', '.']).collect();
    words.len() <= MAX_SEGMENT_WORDS && words.into_iter().all(is_word)
}

fn without_delimiters(template: &str) -> String {
    DELIMITERS.iter().fold(template.to_owned(), |text, delimiter| text.replace(*delimiter, " "))
}

/// Returns the forms in which a response may quote `secret`: as sent or percent-decoded, with or without JSON's `\/`.
fn spellings(secret: &str) -> [String; 4] {
    let decoded = percent_decode_str(secret).decode_utf8_lossy().into_owned();
    [secret.replace('/', "\\/"), secret.to_owned(), decoded.replace('/', "\\/"), decoded]
}

/// Replaces each run of token characters that contains a piece of the start of `token`, which may be escaped or cut off.
fn without_token(text: &str, token: &str) -> String {
    let start = &token.as_bytes()[..token.len().min(TOKEN_START_BYTES)];
    let piece_bytes = start.len().clamp(1, SECRET_MIN_BYTES);
    let has_piece = |bytes: &[u8]| {
        bytes.windows(piece_bytes).any(|piece| start.windows(piece_bytes).any(|own| own == piece))
    };
    let ends_run = |c: char| {
        !(c.is_ascii_alphanumeric() || TOKEN_PUNCTUATION.contains(c) || token.contains(c))
    };

    let mut kept = String::with_capacity(text.len());
    for part in text.split_inclusive(ends_run) {
        let run = part.trim_end_matches(ends_run);
        let is_token = has_piece(run.as_bytes()) || has_piece(run.replace("\\/", "/").as_bytes());
        kept.push_str(if is_token { REDACTED } else { run });
        kept.push_str(&part[run.len()..]);
    }
    kept
}

/// Replaces the start of `secret` at the end of `text`, where a limit or a pause has cut it off.
fn without_cut_secret(mut text: String, secret: &str) -> String {
    let mut starts = (SECRET_MIN_BYTES..secret.len()).rev().filter_map(|end| secret.get(..end));
    if let Some(kept) = starts.find_map(|start| text.strip_suffix(start).map(str::len)) {
        text.replace_range(kept.., REDACTED);
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_token_is_removed_even_if_it_is_escaped_or_cut_off() {
        let token = "ab/cd+ef/0123456789abcdef/gh==";
        for (text, expected) in [
            (r#"{"got": "ab\/cd+ef\/0123456789abcdef\/gh=="}"#, r#"{"got": "[REDACTED]"}"#),
            (r"ab/cd\u002Bef/0123456789abcdef/gh== é", "[REDACTED] é"),
            ("(ab%2Fcd%2Bef%2F0123456789abcdef%2Fgh%3D%3D)", "([REDACTED])"),
            (r"Bearer ab\/cd+ef\/012", "Bearer [REDACTED]"),
            ("ab/cd is unknown", "ab/cd is unknown"),
        ] {
            assert_eq!(without_token(text, token), expected);
        }
        let error = "InvalidSignatureException";
        assert_eq!(without_token(error, "Signature=0123456789abcdef"), error);
    }

    #[test]
    fn a_configured_secret_is_removed_even_if_it_is_escaped_or_cut_off() {
        let url = Url::parse("https://chat.example/").unwrap();
        let headers = json!({"x-key": "0123/456789abcdef"});
        let spec = from_value(json!({"url": url.as_str(), "headers": headers})).unwrap();
        let body = br"0123\/456789abcdef, 0123/456789abc";
        let text = SinkSecrets::of(&spec, &url, None).text(body, &[]);
        assert_eq!(text.unwrap(), "[REDACTED], [REDACTED]");
    }

    #[test]
    fn only_a_path_that_may_be_a_credential_is_removed() {
        for (path, is_shown) in [
            ("/in", true),
            ("/api/v2/stripe-webhook/", true),
            ("/notifications/hook.php", true),
            ("/hooks/9f3a7c", false),
            ("/hooks/aXbYcZ", false),
            ("/hooks/qwzkxjvbnmpl", false),
            ("/correct-horse-battery-staple", false),
        ] {
            let url = Url::parse(&format!("https://worker.example{path}")).unwrap();
            let spec = from_value(json!({"url": url.as_str()})).unwrap();
            let text = SinkSecrets::of(&spec, &url, None).text(path.as_bytes(), &[]);
            assert_eq!(text.unwrap(), if is_shown { path } else { REDACTED });
        }
    }

    #[test]
    fn a_secret_next_to_a_tag_is_removed() {
        let url = Url::parse("https://chat.example/").unwrap();
        for template in [
            "0123456789ab:{{ id }}",
            "{% if id %}0123456789ab:{% endif %}",
            "{{ '0123456789ab:'~id }}",
        ] {
            let transform = json!({"body": "1", "headers": {"x-key": template}});
            let spec = from_value(json!({"url": url.as_str(), "transform": transform})).unwrap();
            let text = SinkSecrets::of(&spec, &url, None).text(b"0123456789ab:7", &[]);
            assert_eq!(text.unwrap(), "[REDACTED]7", "{template}");
        }
    }
}
