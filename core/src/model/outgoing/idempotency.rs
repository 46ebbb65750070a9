//! The idempotency key, which lets a receiver detect a hook that it has already received.

use std::borrow::Cow;

use crate::model::digest::sha256_hex;
use crate::model::envelope::Envelope;

/// Returns `tenant:source:dedupe key`, or the hook id without a dedupe key. Identical for every attempt, replay and sink.
pub(crate) fn idempotency_key(envelope: &Envelope) -> Vec<u8> {
    idempotency_key_parts(envelope, dedupe_key(envelope)).concat()
}

/// Returns the idempotency key in a form that is safe in an HTTP header. See [`header_form`].
pub fn idempotency_key_header(envelope: &Envelope) -> Vec<u8> {
    let key = dedupe_key(envelope).map(header_form);
    idempotency_key_parts(envelope, key.as_deref()).concat()
}

/// Returns the parts of the idempotency key, for a caller that joins them in its own buffer. `key` is the hook's
/// [`dedupe_key`], or its [`header_form`].
pub fn idempotency_key_parts<'a>(envelope: &'a Envelope, key: Option<&'a [u8]>) -> [&'a [u8]; 5] {
    match key {
        Some(key) => [envelope.tenant().as_bytes(), b":", envelope.source_id.as_bytes(), b":", key],
        None => [envelope.id.as_str().as_bytes(), b"", b"", b"", b""],
    }
}

/// Returns the hook's dedupe key, unless it is missing or empty.
pub fn dedupe_key(envelope: &Envelope) -> Option<&[u8]> {
    envelope.dedupe_key.as_deref().filter(|key| !key.is_empty())
}

/// Returns a dedupe key in a form that is safe in a header. A control character or leading or trailing whitespace would be
/// lost in transit and could make two keys equal, so such a key is replaced by its digest, as an overlong key is.
pub fn header_form(dedupe_key: &[u8]) -> Cow<'_, [u8]> {
    let is_blank = |byte: Option<&u8>| matches!(byte, None | Some(b' ' | b'\t'));
    let is_legal = |byte: &u8| *byte == b'\t' || !byte.is_ascii_control();
    let is_trimmed = !is_blank(dedupe_key.first()) && !is_blank(dedupe_key.last());
    if is_trimmed && dedupe_key.iter().all(is_legal) {
        return Cow::Borrowed(dedupe_key);
    }
    Cow::Owned(format!("sha256:{}", sha256_hex(dedupe_key)).into_bytes())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::model::ids::HookId;

    fn hook(tenant: Option<&str>, dedupe_key: Option<&'static [u8]>) -> Envelope {
        Envelope {
            id: HookId::v7(1_688_169_000_086, 0),
            source_id: "acme.github".into(),
            tenant_id: tenant.map(Into::into),
            received_at_ms: 1_688_169_000_086,
            method: "POST".into(),
            path: "/in/github".into(),
            query: None,
            headers: Vec::new(),
            content_type: None,
            body: Bytes::new(),
            dedupe_key: dedupe_key.map(Bytes::from_static),
            verification: None,
        }
    }

    #[test]
    fn a_hook_without_a_dedupe_key_is_known_by_its_id() {
        let id = b"01890eb6-ac96-7000-8000-000000000000";
        assert_eq!(idempotency_key(&hook(Some("acme"), None)), id);
        assert_eq!(idempotency_key(&hook(None, Some(b""))), id);
        assert_eq!(idempotency_key_header(&hook(None, None)), id);
    }

    #[test]
    fn a_dedupe_key_is_scoped_to_tenant_and_source() {
        assert_eq!(idempotency_key(&hook(Some("acme"), Some(b"evt:1"))), b"acme:acme.github:evt:1");
        assert_eq!(idempotency_key(&hook(None, Some(b"evt:1"))), b"default:acme.github:evt:1");
        assert_eq!(
            idempotency_key_header(&hook(None, Some(b"evt:1"))),
            b"default:acme.github:evt:1"
        );
    }

    #[test]
    fn a_key_that_a_header_would_change_travels_as_its_digest() {
        for kept in [&b"a b\tc"[..], b"\xff\xc3\xa9"] {
            assert_eq!(header_form(kept), kept);
        }
        for changed in [&b"a\nb"[..], b"a\0", b"\x7f", b"a ", b"\ta", b""] {
            let digest = format!("sha256:{}", sha256_hex(changed)).into_bytes();
            assert_eq!(header_form(changed), digest, "{changed:?}");
        }
        let key = idempotency_key_header(&hook(None, Some(b"a\nb")));
        let digest = sha256_hex(b"a\nb");
        assert_eq!(String::from_utf8(key).unwrap(), format!("default:acme.github:sha256:{digest}"));
        assert_eq!(idempotency_key(&hook(None, Some(b"a\nb"))), b"default:acme.github:a\nb");
    }
}
