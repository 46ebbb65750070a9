//! Mailgun: the body contains a timestamp, a random token and the hex HMAC-SHA256 of both. The rest of the body is not
//! authenticated.
//!
//! Events are JSON, with these members under `signature`. Routes post them as fields of a form.
//!
//! <https://documentation.mailgun.com/docs/mailgun/user-manual/webhooks/securing-webhooks>

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::descriptor::Encoding;
use super::form::{fields, is_form_type};
use super::secrets::HmacKey;
use super::signature::matches_any;
use super::{Judge, Keys, Reason, Request, SignatureVerifier};

// Deserialization rejects a repeated member, so a worker cannot read another token than the one that was verified.
#[derive(Deserialize)]
struct MailgunEvent<'a> {
    #[serde(borrow)]
    signature: &'a RawValue,
}

#[derive(Deserialize)]
struct MailgunProof {
    /// A string or an integer.
    timestamp: Value,
    token: String,
    signature: String,
    /// For an event of a subaccount, the signature with the key of its primary account.
    #[serde(rename = "parent-signature")]
    parent: Option<String>,
}

pub(super) fn check<N: AsRef<[u8]>, V: AsRef<[u8]>>(
    verifier: &SignatureVerifier,
    request: &Request<'_, N, V>,
    judge: &Judge,
) -> Result<(), Reason> {
    let Keys::Hmac(secrets) = &verifier.keys else { return Err(Reason::BadScheme) };
    // Callers may check the headers before the body arrives, and treat a missing signature as final.
    if request.body.is_empty() {
        return Err(Reason::MalformedBody);
    }

    let content_type = request.value("content-type").unwrap_or_default();
    let MailgunProof { timestamp, token, signature, parent } =
        read_proof(content_type, request.body).ok_or(Reason::MissingSignature)?;

    let timestamp = timestamp.as_str().map_or_else(|| timestamp.to_string(), str::to_owned);
    // Nothing separates the two in the signed text, so trailing text here would give a replay a new token.
    let at_unix_s: i64 = timestamp.parse().map_err(|_| Reason::MalformedSignature)?;

    let is_signer = |key: &HmacKey| {
        let expected = key.sign(&[timestamp.as_bytes(), token.as_bytes()], Encoding::Hex);
        let matches =
            |sent: &String| matches_any(expected.as_bytes(), &[sent.as_bytes()], Encoding::Hex);
        matches(&signature) || parent.as_ref().is_some_and(matches)
    };
    if !secrets.keys().iter().any(is_signer) {
        return Err(Reason::NoMatch);
    }

    if judge.now_unix_s.abs_diff(at_unix_s) > verifier.tolerance_seconds {
        return Err(Reason::TimestampOutOfTolerance);
    }
    Ok(())
}

/// Returns the token that [`check`] verifies, in any encoding of the body.
pub(in crate::model) fn token(content_type: &[u8], body: &[u8]) -> Option<String> {
    read_proof(content_type, body).map(|proof| proof.token)
}

fn read_proof(content_type: &[u8], body: &[u8]) -> Option<MailgunProof> {
    if body.trim_ascii_start().starts_with(b"{") {
        json_proof(body)
    } else {
        form_proof(content_type, body)
    }
}

fn json_proof(body: &[u8]) -> Option<MailgunProof> {
    let proof = serde_json::from_slice::<MailgunEvent<'_>>(body).ok()?.signature.get();
    // Serde would also read the members from an array.
    if !proof.starts_with('{') {
        return None;
    }
    serde_json::from_str(proof).ok()
}

/// Reads a URL-encoded or a multipart form.
fn form_proof(content_type: &[u8], body: &[u8]) -> Option<MailgunProof> {
    let field = |name: &str| {
        let value = if is_form_type(content_type) {
            let (_, value) = fields(body).find(|(key, _)| key.as_ref() == name.as_bytes())?;
            value.into_owned()
        } else {
            multipart_field(content_type, body, name)?.to_vec()
        };
        String::from_utf8(value).ok()
    };

    Some(MailgunProof {
        timestamp: Value::from(field("timestamp")?),
        token: field("token")?,
        signature: field("signature")?,
        parent: None,
    })
}

/// Returns the first line of a field of `multipart/form-data` (RFC 7578).
fn multipart_field<'a>(content_type: &[u8], body: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let boundary = parameter(content_type, b"boundary=")?;
    let mut lines = body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    loop {
        // Skip to the next part. Its headers end at an empty line.
        lines.find(|line| line.strip_prefix(b"--") == Some(boundary))?;
        let mut is_named = false;
        for header in lines.by_ref().take_while(|line| !line.is_empty()) {
            let is_disposition = header.to_ascii_lowercase().starts_with(b"content-disposition:");
            is_named |= is_disposition && parameter(header, b"name=") == Some(name.as_bytes());
        }

        if is_named {
            return lines.next();
        }
    }
}

/// Returns the unquoted value of the header parameter that starts with `prefix`.
fn parameter<'a>(header: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let mut parts = header.split(|byte| *byte == b';');
    let value = parts.find_map(|part| part.trim_ascii().strip_prefix(prefix))?;
    Some(value.strip_circumfix(b"\"", b"\"").unwrap_or(value))
}
