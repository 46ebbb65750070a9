//! Formats the numbers, errors and arguments in the text of items.

use std::fmt::Display;

use crate::last_error::{ErrorCause, LastError};
use crate::model::input::format_instant;
use crate::ports::BlobError;

pub(crate) fn count(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", singular_or(count, "", "s"))
}

pub(super) const fn singular_or(count: u64, one: &'static str, many: &'static str) -> &'static str {
    if count == 1 { one } else { many }
}

/// The limit on the names in a sentence.
const MAX_NAMED: usize = 3;

/// Names the first nodes, and counts the others.
pub(crate) fn list_nodes(all: &[&str]) -> String {
    match all.split_at(all.len().min(MAX_NAMED)) {
        (named, []) => named.join(", "),
        (named, rest) => {
            format!("{} and {}", named.join(", "), count(rest.len() as u64, "more node"))
        }
    }
}

/// The units of durations, largest first, with their lengths in milliseconds.
const UNITS: [(u64, &str); 4] =
    [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), SECOND];
const SECOND: (u64, &str) = (1_000, "second");

/// Formats a duration in the largest unit of which it has at least two, rounded down.
pub(crate) fn about(ms: u64) -> String {
    let largest = UNITS.into_iter().find(|(unit_ms, _)| ms >= 2 * unit_ms);
    let (unit_ms, unit) = largest.unwrap_or(SECOND);
    count(ms / unit_ms, unit)
}

/// Formats a duration in the largest unit that divides it.
pub(crate) fn exactly(ms: u64) -> String {
    let largest = UNITS.into_iter().find(|(unit_ms, _)| ms.is_multiple_of(*unit_ms));
    let (unit_ms, unit) = largest.unwrap_or((1, "millisecond"));
    count(ms / unit_ms, unit)
}

/// Formats a period whose start is 0 if it is unknown.
pub(super) fn between(from_ms: u64, to_ms: u64) -> String {
    let from = format_instant(from_ms);
    let to = format_instant(to_ms);
    match from_ms {
        0 => format!("before {to}"),
        _ if from_ms == to_ms => format!("at {to}"),
        _ => format!("from {from} to {to}"),
    }
}

/// Formats a size in whole MiB, or from 1 GiB on in tenths of a GiB. Both are rounded down.
pub(super) fn size(bytes: u64) -> String {
    let mib = bytes >> 20;
    let gib = mib / 1_024;
    let tenths = mib % 1_024 * 10 / 1_024;
    match (gib, tenths) {
        (0, _) => format!("{mib} MiB"),
        (gib, 0) => format!("{gib} GiB"),
        (gib, tenths) => format!("{gib}.{tenths} GiB"),
    }
}

/// Returns an error as a title has it. If an object store has failed, that is the failure without the request that met it.
pub(super) fn short_cause(error: &LastError) -> String {
    let ErrorCause::Bucket(cause) = &error.cause else { return error.text.clone() };
    match cause {
        BlobError::Transport(detail) => detail.clone(),
        BlobError::BreakerOpen => "its latest requests have all failed".to_owned(),
        BlobError::Deadline => "it does not respond in time".to_owned(),
        BlobError::ClockSkew { ahead_s } => {
            format!("this host's clock is {ahead_s} s ahead of the store's")
        }
        BlobError::WrongRegion { region } => format!("the bucket is in {region}"),
        BlobError::Forbidden(_) | BlobError::Throttled { .. } | BlobError::Misconfigured(_) => {
            cause.to_string()
        }
        // These concern one object, so its key matters.
        BlobError::NotFound | BlobError::AlreadyExists | BlobError::Integrity(_) => {
            error.text.clone()
        }
    }
}

/// Returns `word` as one word of a shell command, for commands that the user copies.
pub fn shell_word(word: impl Display) -> String {
    // The only error is a zero byte, which no argument can have.
    shlex::try_quote(&word.to_string()).unwrap_or_default().into_owned()
}

#[cfg(test)]
#[test]
fn sizes_and_durations_are_rounded_down() {
    let sizes = [1_023, 1_024, 20_479].map(|mib| size(mib << 20));
    assert_eq!(sizes, ["1023 MiB", "1 GiB", "19.9 GiB"]);
    assert_eq!([1_999, 119_999, 7_300_000].map(about), ["1 second", "119 seconds", "2 hours"]);
    assert_eq!([1_500, 21_600_000].map(exactly), ["1500 milliseconds", "6 hours"]);
}
