//! Checks that a `206` response contains the requested range.

use http::header::CONTENT_RANGE;

use crate::answer::Answer;

/// Whether `Content-Range` and the body are exactly the `length` bytes at `offset`, truncated at the end of the object.
pub(crate) fn is_declared(answer: &Answer, offset: u64, length: u64) -> bool {
    let Some((first, end, size)) = answer.header(CONTENT_RANGE.as_str()).and_then(parse) else {
        return false;
    };
    // If the store omits the object's size, a short range cannot be distinguished from the end of the object.
    let expected_end = size.unwrap_or(end).min(offset.saturating_add(length));
    first == offset && end == expected_end && end.checked_sub(first) == Some(body_bytes(answer))
}

/// Like [`is_declared`], but also accepts a response without `Content-Range` if it has the full length. Without the
/// header, nothing shows that a shorter body ends where the object does.
pub(crate) fn is_declared_or_full(answer: &Answer, offset: u64, length: u64) -> bool {
    if answer.headers.contains_key(CONTENT_RANGE) {
        is_declared(answer, offset, length)
    } else {
        body_bytes(answer) == length
    }
}

/// Parses `bytes 2-4/10` into the first offset, the exclusive end and the object's size, if it is known.
fn parse(header: &str) -> Option<(u64, u64, Option<u64>)> {
    let (range, size) = header.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    Some((first.parse().ok()?, last.parse::<u64>().ok()?.checked_add(1)?, size.parse().ok()))
}

fn body_bytes(answer: &Answer) -> u64 {
    u64::try_from(answer.body.len()).unwrap_or(u64::MAX)
}
