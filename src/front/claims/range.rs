//! The `Range` header. One byte range is supported. RFC 9110 lets a server ignore any other form.

use std::ops::Range;

use axum::http::HeaderMap;
use axum::http::header::{IF_RANGE, RANGE};

/// The bytes that a request selects.
pub(super) enum Selection {
    All,
    /// A range that is not empty and is within the claim.
    Part(Range<u64>),
    Unsatisfiable,
}

pub(super) fn select(headers: &HeaderMap, length: u64) -> Selection {
    let mut values = headers.get_all(RANGE).iter();
    // A claim has no validator, so `If-Range` never matches.
    let only = values.next().filter(|_| values.next().is_none() && !headers.contains_key(IF_RANGE));
    match only.and_then(|value| parse(value.to_str().ok()?, length)) {
        None => Selection::All,
        Some(range) if range.is_empty() => Selection::Unsatisfiable,
        Some(range) => Selection::Part(range),
    }
}

/// Returns the range, with its end limited to `length`; `None` if the value is not one valid byte range.
fn parse(value: &str, length: u64) -> Option<Range<u64>> {
    let (_, range) =
        value.split_once('=').filter(|(unit, _)| unit.eq_ignore_ascii_case("bytes"))?;
    match range.trim().split_once('-')? {
        ("", suffix) => Some(length.saturating_sub(number(suffix)?)..length),
        (first, "") => Some(number(first)?..length),
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            (first <= last).then(|| first..last.saturating_add(1).min(length))
        }
    }
}

/// Parses digits. A number that overflows is past the end of every claim.
fn number(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}
