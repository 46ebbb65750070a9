//! Writes another time in the form of one that a provider has signed. A handler may parse only its provider's form.

use std::time::{Duration, UNIX_EPOCH};

use time::format_description::well_known::{Iso8601, Rfc2822};
use time::macros::format_description;
use time::{OffsetDateTime, UtcOffset};

use super::descriptor::TimestampFormat;
use super::sign::timestamp_text;

/// The digits of the whole seconds in a Unix time, from 2001 to 2286.
const SECONDS_DIGITS: usize = 10;

/// The words by which the name of a header shows that its value is a time, and not an id that resembles one.
const TIME_WORDS: [&str; 5] = ["at", "date", "time", "timestamp", "ts"];

/// A time as a provider has written it.
pub(super) struct SignedTime<'a> {
    time: OffsetDateTime,
    notation: Notation,
    /// The text between the whole seconds and the digits of their fraction.
    point: &'a str,
    fraction_digits: usize,
    /// The text after the seconds and their fraction.
    zone: &'a str,
}

/// The way of writing a time up to its whole seconds.
#[derive(Clone, Copy)]
enum Notation {
    /// `1616648967`. Further digits, as in milliseconds, count as a fraction.
    Unix,
    /// `2021-03-25T05:09:27`, with this character in place of the `T`.
    Extended(char),
    /// `20210325T050927`.
    Basic,
    /// `Thu, 25 Mar 2021 05:09:27`.
    Http,
}

pub(super) fn names_a_time(header: &str) -> bool {
    let is_time_word = |word: &str| TIME_WORDS.iter().any(|known| known.eq_ignore_ascii_case(word));
    header.split(['-', '_']).any(is_time_word)
}

/// Returns the usual value of a header that [names a time](names_a_time).
pub(super) fn usual_text(header: &str, now_ms: u64) -> String {
    if header.eq_ignore_ascii_case("date") {
        httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(now_ms))
    } else {
        timestamp_text(TimestampFormat::Seconds, now_ms)
    }
}

impl<'a> SignedTime<'a> {
    /// Returns `None` if the text is no time, or lacks the zone that a date needs.
    pub(super) fn parse(text: &'a [u8]) -> Option<Self> {
        let text = str::from_utf8(text).ok()?;
        if let Ok(time) = OffsetDateTime::parse(text, &Rfc2822) {
            return Self::new(time, Notation::Http, &text[text.rfind(' ')?..]);
        }

        let (seconds, rest) = text.split_at_checked(SECONDS_DIGITS)?;
        if seconds.bytes().all(|byte| byte.is_ascii_digit()) {
            let time = OffsetDateTime::from_unix_timestamp(seconds.parse().ok()?).ok()?;
            return Self::new(time, Notation::Unix, rest).filter(|time| time.zone.is_empty());
        }

        let (notation, rest) = match rest.chars().next()? {
            separator @ ('T' | ' ') => {
                (Notation::Extended(separator), text.get("2021-03-25T05:09:27".len()..)?)
            }
            _digit => (Notation::Basic, text.get("20210325T050927".len()..)?),
        };
        let time = OffsetDateTime::parse(&text.replacen(' ', "T", 1), &Iso8601::DEFAULT).ok()?;
        Self::new(time, notation, rest)
    }

    /// `rest` is the text after the whole seconds.
    fn new(time: OffsetDateTime, notation: Notation, rest: &'a str) -> Option<Self> {
        let (point, rest) = rest.split_at(usize::from(rest.starts_with('.')));
        let fraction_digits = rest.bytes().take_while(u8::is_ascii_digit).count();
        let (fraction, zone) = rest.split_at(fraction_digits);

        let time = time.replace_millisecond(format!("{fraction:0<3.3}").parse().ok()?).ok()?;
        Some(Self { time, notation, point, fraction_digits, zone })
    }

    pub(super) fn unix_ms(&self) -> Option<u64> {
        u64::try_from(self.time.unix_timestamp_nanos() / 1_000_000).ok()
    }

    /// Writes `unix_ms` with the notation, the precision and the zone of this time.
    pub(super) fn written_at(&self, unix_ms: u64) -> Option<String> {
        let time = OffsetDateTime::from_unix_timestamp_nanos(i128::from(unix_ms) * 1_000_000);
        let seconds = self.notation.write(time.ok()?, self.time.offset())?;

        let Self { point, fraction_digits: digits, zone, .. } = *self;
        let milliseconds = format!("{:03}", unix_ms % 1_000);
        Some(format!("{seconds}{point}{milliseconds:0<digits$.digits$}{zone}"))
    }
}

impl Notation {
    fn write(self, time: OffsetDateTime, offset: UtcOffset) -> Option<String> {
        let local = time.checked_to_offset(offset)?;
        match self {
            Self::Unix => Some(time.unix_timestamp().to_string()),
            Self::Extended(separator) => {
                let clock = local.format(format_description!("[hour]:[minute]:[second]")).ok()?;
                Some(format!("{}{separator}{clock}", local.date()))
            }
            Self::Basic => {
                local.format(format_description!("[year][month][day]T[hour][minute][second]")).ok()
            }
            Self::Http => local
                .format(format_description!(
                    "[weekday repr:short], [day] [month repr:short] [year] [hour]:[minute]:[second]"
                ))
                .ok(),
        }
    }
}

#[cfg(test)]
#[test]
fn a_later_time_keeps_the_form() {
    let later = |text: &str| {
        let sent = SignedTime::parse(text.as_bytes())?;
        sent.written_at(sent.unix_ms()? + 86_401_250)
    };
    for (sent, expected) in [
        ("1616648967", "1616735368"),
        ("1616648967100", "1616735368350"),
        ("1616648967100200", "1616735368350000"),
        ("1616648967.5", "1616735368.7"),
        ("2021-03-25T05:09:27Z", "2021-03-26T05:09:28Z"),
        ("2021-03-25T05:09:27.634234626Z", "2021-03-26T05:09:28.884000000Z"),
        ("2021-03-31 23:59:59.000-05:00", "2021-04-02 00:00:00.250-05:00"),
        ("2021-03-25T05:09:27+0100", "2021-03-26T05:09:28+0100"),
        ("20210325T050927Z", "20210326T050928Z"),
        ("Thu, 25 Mar 2021 05:09:27 GMT", "Fri, 26 Mar 2021 05:09:28 GMT"),
        ("Thu, 25 Mar 2021 23:09:27 +0200", "Fri, 26 Mar 2021 23:09:28 +0200"),
    ] {
        assert_eq!(later(sent).as_deref(), Some(expected), "{sent}");
    }
    for other in ["", "0", "1616648967-a1", "2021-03-25", "2021-03-25T05:09:27", "ééééééééééé"]
    {
        assert_eq!(later(other), None, "{other}");
    }
}
