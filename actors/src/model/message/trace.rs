//! The W3C trace context of a hook, from its stored headers.

use crate::model::envelope::Envelope;

/// A longer `tracestate` is dropped.
const MAX_STATE_BYTES: usize = 512;

/// Returns `traceparent` and `tracestate`. A context needs exactly one valid `traceparent`.
pub(super) fn context(envelope: &Envelope) -> (Option<String>, Option<String>) {
    let values = |name: &'static str| {
        let named = envelope
            .headers
            .iter()
            .filter(move |(key, _)| key.eq_ignore_ascii_case(name.as_bytes()));
        named.map(|(_, value)| str::from_utf8(value).unwrap_or_default().trim())
    };
    let mut parents = values("traceparent");
    let (Some(parent), None) = (parents.next().and_then(normalized), parents.next()) else {
        return (None, None);
    };
    let state =
        values("tracestate").filter(|value| !value.is_empty()).collect::<Vec<_>>().join(",");
    let is_valid = (1..=MAX_STATE_BYTES).contains(&state.len())
        && state.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    (Some(parent), is_valid.then_some(state))
}

/// Returns a valid header as version `00`, with only the sampled flag.
fn normalized(header: &str) -> Option<String> {
    let mut parts = header.split('-');
    let mut field = |digits: usize| {
        let is_hex =
            |part: &&str| part.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        parts.next().filter(|part| part.len() == digits).filter(is_hex)
    };
    let (version, trace, span, flags) = (field(2)?, field(32)?, field(16)?, field(2)?);
    let is_zero = |id: &str| id.bytes().all(|byte| byte == b'0');
    // Only a later version may have more fields.
    if version == "ff"
        || is_zero(trace)
        || is_zero(span)
        || (version == "00" && parts.next().is_some())
    {
        return None;
    }
    Some(format!("00-{trace}-{span}-0{}", u8::from_str_radix(flags, 16).ok()? & 1))
}
