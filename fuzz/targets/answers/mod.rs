//! Properties shared by the response parsers of all object stores.
// Each target uses only part of this module.
#![allow(dead_code)]

use std::fmt::{Debug, Write as _};

use ankusa_actors::ports::{BlobEntry, BlobError};
use ankusa_node::blob::answer::{Answer, Refusal};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};

/// The fixed current time: Mon, 30 Nov 2026 10:00:00 GMT.
pub const NOW_MS: u64 = 1_796_032_800_000;

/// The statuses of error responses.
pub const REFUSALS: [u16; 10] = [301, 400, 401, 403, 404, 409, 412, 429, 500, 503];

/// Returns a prefix of `whole` whose length is derived from its bytes.
fn beginning(whole: &[u8]) -> &[u8] {
    let chance = whole.iter().fold(7_usize, |sum, byte| sum.wrapping_mul(31) ^ usize::from(*byte));
    &whole[..chance % whole.len().max(1)]
}

/// Parses `body`, and checks that a prefix of it never parses to a different value and that an error is one line.
pub fn whole<T: PartialEq + Debug>(
    body: &[u8],
    read: impl Fn(&[u8]) -> Result<T, BlobError>,
) -> Option<T> {
    let found = read(body).map_err(|error| one_line(&error)).ok()?;
    if let Ok(half) = read(beginning(body)) {
        assert_eq!(half, found, "half of it is something else");
    }
    Some(found)
}

/// Like `whole`, for a parser that returns an `Option`.
pub fn whole_or_none<T: PartialEq + Debug>(
    body: &[u8],
    read: impl Fn(&[u8]) -> Option<T>,
) -> Option<T> {
    whole(body, |body| read(body).ok_or(BlobError::NotFound))
}

/// Wraps the reason in a transport error, whose message includes it.
pub fn transport(why: impl ToString) -> BlobError {
    BlobError::Transport(why.to_string())
}

/// Checks that an error message is one line, with a length limit that the server cannot exceed.
pub fn one_line(error: &BlobError) {
    let told = error.to_string();
    assert!(told.chars().count() <= 1_000, "{} characters", told.chars().count());
    assert!(!told.chars().any(char::is_control), "{told:?}");
}

/// Checks that the listed keys are no larger in total than the page that they came from.
pub fn fit(entries: &[BlobEntry], body: &[u8]) {
    let told: usize = entries.iter().map(|entry| entry.key.len()).sum();
    assert!(told <= body.len(), "{told} bytes of keys in {}", body.len());
}

/// Checks that a listing's keys are unique and sorted.
pub fn in_order(entries: &[BlobEntry]) {
    assert!(entries.windows(2).all(|two| two[0].key < two[1].key), "{entries:?}");
}

/// Checks that the parsed fields of an error response are bounded by its size.
pub fn said(refusal: &Refusal, bytes: usize) {
    // Each invalid UTF-8 byte becomes a three-byte replacement character.
    assert!(refusal.code.len() + refusal.message.len() <= 3 * bytes, "{refusal:?}");
    if let Some(region) = &refusal.region {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        assert!((1..=64).contains(&region.len()) && region.bytes().all(fits), "{region:?}");
    }
}

/// Builds a response without headers.
pub fn answer(status: u16, body: &[u8]) -> Answer {
    let status = StatusCode::from_u16(status).unwrap();
    Answer { status, headers: HeaderMap::new(), body: Bytes::copy_from_slice(body) }
}

/// Escapes text for XML. Characters that a reference cannot represent are left unchanged.
pub fn xml(text: &str) -> String {
    let mut xml = String::new();
    for character in text.chars() {
        if character.is_ascii_alphanumeric() || character == '\0' {
            xml.push(character);
        } else {
            let _ = write!(xml, "&#{};", u32::from(character));
        }
    }
    xml
}

/// Percent-encodes every byte of the text.
pub fn percent(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        let _ = write!(encoded, "%{byte:02X}");
    }
    encoded
}
