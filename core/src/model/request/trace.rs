//! The W3C trace context of a hook, from its stored headers.

use bytes::Bytes;

pub const PARENT: &str = "traceparent";
pub const STATE: &str = "tracestate";

/// The header that a node with tracing appends to a hook: the context of its ingest span. The provider's headers stay as
/// they were received, and no release forwards a header with this prefix.
pub const OWN_PARENT: &str = "x-ankusa-traceparent";

/// A longer `tracestate` is dropped.
const MAX_STATE_BYTES: usize = 512;

/// Returns the provider's `traceparent` and `tracestate`. A context needs exactly one valid `traceparent`.
pub fn context(headers: &[(Bytes, Bytes)]) -> (Option<String>, Option<String>) {
    let mut parents = values(headers, PARENT);
    let (Some(parent), None) = (parents.next().and_then(normalized), parents.next()) else {
        return (None, None);
    };
    let state =
        values(headers, STATE).filter(|value| !value.is_empty()).collect::<Vec<_>>().join(",");
    let is_valid = (1..=MAX_STATE_BYTES).contains(&state.len())
        && state.bytes().all(|byte| matches!(byte, b' '..=b'~'));
    (Some(parent), is_valid.then_some(state))
}

/// Returns the value of [`OWN_PARENT`]. The node's is the last; an earlier one came from the provider.
pub fn own_parent(headers: &[(Bytes, Bytes)]) -> Option<String> {
    values(headers, OWN_PARENT).next_back().and_then(normalized)
}

fn values<'a>(
    headers: &'a [(Bytes, Bytes)],
    name: &'static str,
) -> impl DoubleEndedIterator<Item = &'a str> {
    let named = headers.iter().filter(move |(key, _)| key.eq_ignore_ascii_case(name.as_bytes()));
    named.map(|(_, value)| str::from_utf8(value).unwrap_or_default().trim())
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
    let is_sampled = u8::from_str_radix(flags, 16).ok()? & 1 == 1;
    Some(["00-", trace, "-", span, if is_sampled { "-01" } else { "-00" }].concat())
}
