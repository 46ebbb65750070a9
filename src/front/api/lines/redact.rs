//! Removes the credentials from an exported hook, so that the line can be committed as a fixture.
//!
//! The source's settings identify only the credential that the node verifies. A request can have others, such as GitHub's
//! SHA-1 signature or a token that only the handler checks, and those are recognized by their names.

mod body;

use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::forward::TEST_HOOK_HEADER;
use ankusa_actors::model::secret_fields::REDACTED;
use ankusa_actors::model::subpath::{SUBPATH_HEADER, Subpath, may_be_token};
use ankusa_actors::model::verify::VerifyType;
use serde_json::{Value, json};

use self::body::UrlSecret;
use super::LineSource;

/// Replaces a credential in a URL, where brackets are not allowed, and in a body, where it needs no escaping.
const PLACEHOLDER: &str = "redacted";

/// The parts of a header's or a parameter's name that mark its value as a signature, and as a token.
const SIGNATURE_WORDS: [&str; 2] = ["signature", "hmac"];
const TOKEN_WORDS: [&str; 7] =
    ["token", "secret", "password", "jwt", "apikey", "api-key", "api_key"];

/// The complete names of further parameters with a credential.
const TOKEN_PARAMETERS: [&str; 4] = ["auth", "code", "key", "sig"];

/// The parts of the names of headers into which proxies copy the URL.
const URL_WORDS: [&str; 3] = ["x-original-", "-original-path", "x-forwarded-uri"];

/// Twilio's parameter with the digest of the body, which only looks like a token.
const DIGEST_PARAMETER: &str = "bodysha256";

/// The length from which a word in a signature's header is a signature, in bytes. A timestamp is shorter.
const SIGNATURE_MIN_BYTES: usize = 20;

/// The most credentials of one URL that are also removed from the body.
const MAX_URL_SECRETS: usize = 16;

/// `scheme` names the headers that a new signature covers. `source` is `None` if it no longer exists.
pub(super) fn remove_credentials(
    line: &mut Value,
    hook: &Envelope,
    source: Option<&LineSource>,
    scheme: &Value,
) {
    for header in line["headers"].as_array_mut().into_iter().flatten() {
        let name = header["name"].as_str().unwrap_or_default().to_ascii_lowercase();
        let value = header["value"].as_str().unwrap_or_default();
        if let Some(shown) = header_value(&name, value, hook, source, scheme) {
            header["value"] = json!(shown);
        }
    }

    if let Some(query) = line["query"].as_str() {
        line["query"] = json!(without_tokens(query, !hook.body.is_empty()));
    }
    if let Some(subpath) = Subpath::of_hook(hook) {
        let source_path = hook.path.strip_suffix(subpath.as_str()).unwrap_or_default();
        line["path"] = json!(format!("{source_path}{}", subpath.redacted()));
    }

    if has_secret_id(source) {
        line["source_id"] = json!(PLACEHOLDER);
        for (member, separator) in [("path", '/'), ("idempotency_key", ':')] {
            let parts = line[member].as_str().unwrap_or_default().split(separator);
            let parts = parts.map(|part| if part == hook.source_id { PLACEHOLDER } else { part });
            line[member] = json!(parts.collect::<Vec<_>>().join(&separator.to_string()));
        }
    }

    if let Some(Value::String(text)) = line.get_mut("body") {
        let kind = source.map_or(VerifyType::None, |source| source.spec.verify.kind);
        *text = body::without_credentials(text, kind, &url_secrets(hook, source));
    }

    // A worker's response can quote any part of its request.
    line["deliveries"] = json!([]);
}

/// The id of a source that verifies nothing is its only credential.
fn has_secret_id(source: Option<&LineSource>) -> bool {
    source.is_none_or(|source| !source.signer.verifies_hooks())
}

/// Returns the parts of the hook's URL that a redacted line lacks.
fn url_secrets<'a>(hook: &'a Envelope, source: Option<&LineSource>) -> Vec<UrlSecret<'a>> {
    let mut secrets = Vec::new();
    let subpath = Subpath::of_hook(hook).map_or("", Subpath::as_str);
    if has_secret_id(source) {
        let source_path = hook.path.strip_suffix(subpath).unwrap_or_default();
        let before = source_path.strip_suffix(&hook.source_id).unwrap_or_default();
        secrets.push(UrlSecret { before, value: &hook.source_id });
    }

    let segments = subpath.split('/').filter(|segment| may_be_token(segment));
    secrets.extend(segments.map(|value| UrlSecret { before: "/", value }));

    let pairs = hook.query.as_deref().unwrap_or_default().split('&');
    secrets.extend(pairs.filter_map(|pair| secret_in_parameter(pair, !hook.body.is_empty())));

    // Each costs a pass over the body, and the hook's sender has chosen their number.
    secrets.truncate(MAX_URL_SECRETS);
    secrets
}

/// Describes the signature that the redacted `line` keeps, because no other could replace it.
pub(super) fn warning(source: &LineSource, hook: &Envelope, line: &Value) -> Option<String> {
    let is_edited = line["body"].as_str().is_some_and(|body| body.as_bytes() != hook.body);
    if is_edited && has_provider_signature(source) {
        return Some(format!(
            "some hooks of {} keep a signature that may no longer match, because a token was removed from their body",
            hook.source_id
        ));
    }

    let is_in_body = matches!(source.spec.verify.kind, VerifyType::Adyen | VerifyType::Mailgun);
    let cause = if is_in_body {
        "it is a part of the body"
    } else if has_provider_signature(source) {
        "only the provider can create one"
    } else {
        return None;
    };
    Some(format!("the hooks of {} keep their signature, because {cause}", hook.source_id))
}

/// Whether the source verifies a signature with the provider's public key.
fn has_provider_signature(source: &LineSource) -> bool {
    let verify = &source.spec.verify;
    let is_fetched = matches!(verify.kind, VerifyType::AwsSns | VerifyType::Paypal);
    verify.secret.is_none() && (is_fetched || source.signer.header().is_some())
}

/// Returns the value that replaces a header's, or `None` if it stays.
fn header_value(
    name: &str,
    value: &str,
    hook: &Envelope,
    source: Option<&LineSource>,
    scheme: &Value,
) -> Option<String> {
    let has_word = |words: &[&str]| words.iter().any(|word| name.contains(word));
    let keeps_signature = source.is_some_and(has_provider_signature);

    // The header that the node verifies.
    if let Some(source) = source
        && source.signer.header().is_some_and(|header| header.eq_ignore_ascii_case(name))
    {
        let is_token = matches!(
            source.spec.verify.kind,
            VerifyType::Basic | VerifyType::Bearer | VerifyType::Jwt
        );
        let shown = if is_token { REDACTED.to_owned() } else { blank_signatures(value) };
        return (!keeps_signature).then_some(shown);
    }

    // The scheme has the value of each signed header, such as a timestamp, and an empty value for another name of the signature.
    if scheme["headers"][name].as_str().is_some_and(|signed| !signed.is_empty()) {
        return None;
    }
    if name == SUBPATH_HEADER {
        return Some(Subpath::of_hook(hook).map_or_else(|| REDACTED.to_owned(), Subpath::redacted));
    }

    let is_credential = has_word(&TOKEN_WORDS)
        || (has_word(&SIGNATURE_WORDS) && !keeps_signature)
        || name == TEST_HOOK_HEADER;
    let has_url = has_word(&URL_WORDS) || value.contains(&hook.path);
    (is_credential || has_url).then(|| REDACTED.to_owned())
}

/// Replaces each signature in a header's value with zeros. A new signature gets the form of this one, so the punctuation
/// stays, and the first character shows the alphabet.
fn blank_signatures(value: &str) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !"+/-_".contains(c);
    let mut blanked = value.to_owned();
    for signature in value.split(is_separator).filter(|word| word.len() >= SIGNATURE_MIN_BYTES) {
        let is_upper_hex = signature.contains(|c: char| c.is_ascii_uppercase())
            && signature.chars().all(|c| c.is_ascii_hexdigit());
        let first = match signature.chars().find(|c| !c.is_ascii_alphanumeric()) {
            Some(punctuation) => punctuation,
            None if is_upper_hex => 'A',
            None => '0',
        };
        blanked =
            blanked.replace(signature, &format!("{first}{}", "0".repeat(signature.len() - 1)));
    }
    blanked
}

/// Replaces the values of the parameters that may be credentials.
fn without_tokens(query: &str, has_body: bool) -> String {
    let shown = |pair: &str| match secret_in_parameter(pair, has_body) {
        Some(UrlSecret { before, .. }) => format!("{before}{PLACEHOLDER}"),
        None => pair.to_owned(),
    };
    query.split('&').map(shown).collect::<Vec<_>>().join("&")
}

/// Returns a parameter's value if it may be a credential. Without a body the query is the payload, so only the name counts.
fn secret_in_parameter(pair: &str, has_body: bool) -> Option<UrlSecret<'_>> {
    let (name, value) = pair.split_once('=').unwrap_or(("", pair));
    let lowercase = name.to_ascii_lowercase();
    let is_named = TOKEN_PARAMETERS.contains(&lowercase.as_str())
        || TOKEN_WORDS.iter().chain(&SIGNATURE_WORDS).any(|word| lowercase.contains(word));
    let is_random = has_body && may_be_token(value) && lowercase != DIGEST_PARAMETER;

    let before = &pair[..pair.len() - value.len()];
    (is_named || is_random).then_some(UrlSecret { before, value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blank_signature_keeps_its_form_and_its_alphabet() {
        for (sent, blank) in [
            (
                "t=1798859045000, v1=0123456789abcdef0123",
                "t=1798859045000, v1=00000000000000000000",
            ),
            ("sha256=0123456789ABCDEF0123", "sha256=A0000000000000000000"),
            ("v1,abcdefghij_lmnopqrst=", "v1,_0000000000000000000="),
        ] {
            assert_eq!(blank_signatures(sent), blank);
        }
    }

    #[test]
    fn a_parameter_is_a_credential_by_its_name_or_beside_a_body_by_its_value() {
        let query = "shop=1&Api_Key=a&code=b&t=0123456789abcdef&0123456789abcdef";
        assert_eq!(
            without_tokens(query, true),
            "shop=1&Api_Key=redacted&code=redacted&t=redacted&redacted"
        );
        assert_eq!(
            without_tokens(query, false),
            "shop=1&Api_Key=redacted&code=redacted&t=0123456789abcdef&0123456789abcdef"
        );
    }
}
