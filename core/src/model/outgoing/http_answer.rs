//! Maps a worker's HTTP response to the outcome of a delivery attempt.

use crate::model::date::imf_date_s;

/// The default of a sink's `permanent_statuses`.
pub const PERMANENT_STATUSES: [u16; 7] = [400, 401, 403, 404, 410, 413, 422];

/// The start of the reason for a timeout. Released versions of `ankusa listen` report it too, so it must not change.
pub const NO_ANSWER: &str = "no answer from ";

/// Follows the reason for a failure if a sink with `as_provider` has not signed the hook. The cause comes after it.
pub const NOT_SIGNED: &str = "; not signed as the provider, because ";

/// The node's response to one of its own deliveries. Other servers use the status too, and a proxy may drop a header, so a
/// sink recognizes it by its body.
pub const LOOP_STATUS: u16 = 508;
pub const LOOP_BODY: &str = r#"{"error":"loop_detected"}"#;

/// Returns the reason for a failure with this status.
pub fn status_reason(status: u16) -> String {
    match status {
        300..=399 => format!("worker answered {status}, and redirects are not followed"),
        _other => format!("worker answered {status}"),
    }
}

/// The outcome of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Delivered,
    /// The same request can never succeed.
    Permanent,
    /// The worker sent `Retry-After`: retry no sooner than this many milliseconds from now, > 0.
    RetryAfter {
        ms: u64,
    },
    Retry,
}

impl Verdict {
    /// Classifies a status and the response's first `Retry-After`. Redirects are never followed, so they are retried like
    /// any other failure, as is every unlisted status.
    pub fn new(status: u16, retry_after: Option<&[u8]>, now_ms: u64) -> Self {
        Self::with_permanent(&PERMANENT_STATUSES, status, retry_after, now_ms)
    }

    /// Like [`Verdict::new`], with a sink's own list of permanent statuses.
    pub fn with_permanent(
        permanent: &[u16],
        status: u16,
        retry_after: Option<&[u8]>,
        now_ms: u64,
    ) -> Self {
        match status {
            200..=299 => Self::Delivered,
            _ if permanent.contains(&status) => Self::Permanent,
            408 | 429 | 500..=599 => {
                match retry_after.and_then(|value| retry_after_ms(value, now_ms)) {
                    Some(ms) => Self::RetryAfter { ms },
                    None => Self::Retry,
                }
            }
            _other => Self::Retry,
        }
    }
}

/// Parses a `Retry-After` into milliseconds from now. Accepts a positive number of seconds or a future IMF date, and
/// returns `None` for anything else.
pub fn retry_after_ms(value: &[u8], now_ms: u64) -> Option<u64> {
    let text = std::str::from_utf8(value).ok()?.trim_matches([' ', '\t']);
    let ms = if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        // A number too large for a u64 saturates; the retry policy caps it.
        text.parse::<u64>().unwrap_or(u64::MAX).saturating_mul(1_000)
    } else {
        imf_date_s(text)?.saturating_mul(1_000).saturating_sub(now_ms)
    };
    if ms > 0 { Some(ms) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sun, 06 Nov 1994 08:49:37 GMT.
    const NOVEMBER_MS: u64 = 784_111_777_000;

    #[test]
    fn every_status_has_its_verdict() {
        let all =
            |verdict| (100..=599).filter(move |status| Verdict::new(*status, None, 0) == verdict);
        assert_eq!(all(Verdict::Delivered).collect::<Vec<_>>(), (200..=299).collect::<Vec<_>>());
        assert_eq!(
            all(Verdict::Permanent).collect::<Vec<_>>(),
            [400, 401, 403, 404, 410, 413, 422]
        );
        assert_eq!(all(Verdict::Retry).count(), 500 - 100 - 7);
    }

    #[test]
    fn retry_after_counts_for_408_429_and_5xx_alone() {
        let waits = |status: &u16| {
            Verdict::new(*status, Some(b"7"), 0) == Verdict::RetryAfter { ms: 7_000 }
        };
        let expected: Vec<u16> = [408, 429].into_iter().chain(500..=599).collect();
        assert_eq!((100..=599).filter(waits).collect::<Vec<_>>(), expected);
        assert_eq!(Verdict::new(503, Some(b"soon"), 0), Verdict::Retry);
        assert_eq!(Verdict::new(404, Some(b"7"), 0), Verdict::Permanent);
    }

    #[test]
    fn seconds_are_positive_decimal_digits() {
        assert_eq!(retry_after_ms(b"1", 0), Some(1_000));
        assert_eq!(retry_after_ms(b" 0120 ", 0), Some(120_000));
        assert_eq!(retry_after_ms(b"99999999999999999999999", 0), Some(u64::MAX));
        for nothing in [&b"0"[..], b"", b"-1", b"+1", b"1.5", b"1s", b"1 2", b"0x10", b"\xff"] {
            assert_eq!(retry_after_ms(nothing, 0), None, "{nothing:?}");
        }
    }

    #[test]
    fn a_date_counts_while_it_is_still_to_come() {
        let date = b"Sun, 06 Nov 1994 08:49:37 GMT";
        assert_eq!(retry_after_ms(date, 0), Some(NOVEMBER_MS));
        assert_eq!(retry_after_ms(date, NOVEMBER_MS - 1), Some(1));
        assert_eq!(retry_after_ms(date, NOVEMBER_MS), None);
        assert_eq!(retry_after_ms(date, NOVEMBER_MS + 1), None);
    }

    #[test]
    fn dates_follow_the_calendar() {
        for (date, unix_s) in [
            ("Thu, 01 Jan 1970 00:00:00 GMT", 0),
            ("Tue, 29 Feb 2000 23:59:59 GMT", 951_868_799),
            ("Thu, 01 Mar 2100 00:00:00 GMT", 4_107_542_400),
            ("Wed, 31 Dec 2025 23:59:60 GMT", 1_767_225_600),
            ("Tue, 01 Jul 2025 12:00:00 GMT", 1_751_371_200),
            ("Fri, 31 Dec 9999 23:59:59 GMT", 253_402_300_799),
        ] {
            assert_eq!(imf_date_s(date), Some(unix_s), "{date}");
        }
    }

    #[test]
    fn what_is_no_imf_date_says_nothing() {
        for wrong in [
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
            "Sun, 6 Nov 1994 08:49:37 GMT",
            "Sun, 06 nov 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 08:49:37 UTC",
            "Sun, 06 Nov 1994 08:49:37",
            "Sun, 06 Nov 1994 24:00:00 GMT",
            "Sun, 06 Nov 1994 08:60:37 GMT",
            "Sun, 06 Nov 1994 08:49:61 GMT",
            "Sun, 06 Nov 1994 08:4937: GMT",
            "Sun, 00 Nov 1994 08:49:37 GMT",
            "Sun, 31 Nov 1994 08:49:37 GMT",
            "Wed, 29 Feb 2100 00:00:00 GMT",
            "Wed, 31 Dec 1969 23:59:59 GMT",
            "Sxx, 06 Nov 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 +8:49:37 GMT",
            "Sun,\u{a0}06 Nov 1994 08:49:37 GM",
        ] {
            assert_eq!(imf_date_s(wrong), None, "{wrong}");
        }
    }
}
