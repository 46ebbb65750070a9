//! The fields by which traffic is counted, and its hours and days in a time zone.

use std::ops::RangeInclusive;
use std::str::FromStr;

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::TimeZone;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const HOUR_MS: i64 = 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficField {
    Hour,
    Day,
    Source,
    Type,
    Tenant,
    Sink,
    Status,
}

impl TrafficField {
    pub const ALL: [Self; 7] =
        [Self::Hour, Self::Day, Self::Source, Self::Type, Self::Tenant, Self::Sink, Self::Status];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Source => "source",
            Self::Type => "type",
            Self::Tenant => "tenant",
            Self::Sink => "sink",
            Self::Status => "status",
        }
    }
}

/// Also accepts the names that the fields have in a search and in a row.
impl FromStr for TrafficField {
    type Err = String;

    fn from_str(typed: &str) -> Result<Self, String> {
        let name = typed.trim().to_ascii_lowercase();
        let name = match name.as_str() {
            "source_id" => "source",
            "event_type" => "type",
            "tenant_id" => "tenant",
            name => name,
        };
        Self::ALL.into_iter().find(|field| field.as_str() == name).ok_or_else(|| {
            let all = Self::ALL.map(Self::as_str).join(", ");
            format!("unknown field {:?}; the fields are {all}", typed.trim())
        })
    }
}

/// What the rows count: `attempts` by `status`, or else `deliveries` by `sink`, or else `hooks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CountedUnit {
    Hooks,
    Deliveries,
    Attempts,
}

#[derive(Clone, Debug)]
pub struct TrafficGrouping {
    pub fields: Vec<TrafficField>,
    pub time_zone: TimeZone,
}

/// Parses a name such as `Europe/Berlin`, an offset such as `+05:30`, or a rule of POSIX.
///
/// # Errors
/// The text is none of them.
pub fn parse_time_zone(text: &str) -> Result<TimeZone, String> {
    DateTimeParser::new().parse_time_zone(text.trim()).map_err(|_| {
        format!("unknown time zone {text:?}; write a name such as Europe/Berlin, or an offset such as +05:30")
    })
}

impl TrafficGrouping {
    pub fn has(&self, field: TrafficField) -> bool {
        self.fields.contains(&field)
    }

    pub fn unit(&self) -> CountedUnit {
        if self.has(TrafficField::Status) {
            CountedUnit::Attempts
        } else if self.has(TrafficField::Sink) {
            CountedUnit::Deliveries
        } else {
            CountedUnit::Hooks
        }
    }

    /// Returns the milliseconds of the hour or the day that contains `at_ms`. `None` without those fields, and after the year
    /// 9999.
    pub(super) fn period_of(&self, at_ms: u64) -> Option<RangeInclusive<u64>> {
        let at_ms = i64::try_from(at_ms).ok()?;
        let at = Timestamp::from_millisecond(at_ms).ok()?.to_zoned_datetime(self.time_zone.clone());

        let (start_ms, end_ms) = if self.has(TrafficField::Hour) {
            // An hour occurs twice when the clocks go back, and only the offset tells the two apart.
            let local_ms = at_ms + 1_000 * i64::from(at.offset().seconds());
            let start_ms = at_ms - local_ms.rem_euclid(HOUR_MS);
            (start_ms, start_ms + HOUR_MS)
        } else if self.has(TrafficField::Day) {
            let start = at.start_of_day().ok()?;
            let end = start.tomorrow().ok()?.start_of_day().ok()?;
            (start.timestamp().as_millisecond(), end.timestamp().as_millisecond())
        } else {
            return None;
        };
        Some(u64::try_from(start_ms).unwrap_or(0)..=u64::try_from(end_ms - 1).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hours_and_days_follow_the_clocks_of_the_zone() {
        use TrafficField::{Day, Hour};

        let ms = |text: &str| {
            format!("{text}Z").parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned()
        };
        for (field, zone, at, start, minutes) in [
            (Day, "UTC", "2026-03-29T00:00", "2026-03-29T00:00", 24 * 60),
            (Day, "Europe/Berlin", "2026-03-29T12:00", "2026-03-28T23:00", 23 * 60),
            (Day, "Europe/Berlin", "2026-10-25T22:59", "2026-10-24T22:00", 25 * 60),
            // This day has no midnight.
            (Day, "America/Santiago", "2026-09-06T12:00", "2026-09-06T04:00", 23 * 60),
            (Day, "-08:00", "2026-03-29T07:59", "2026-03-28T08:00", 24 * 60),
            (Day, "JST-9", "2026-03-29T15:00", "2026-03-29T15:00", 24 * 60),
            // Chromium reports this former name.
            (Hour, "Asia/Calcutta", "2026-03-29T10:29", "2026-03-29T09:30", 60),
            (Hour, "Europe/Berlin", "2026-10-25T00:30", "2026-10-25T00:00", 60),
            (Hour, "Europe/Berlin", "2026-10-25T01:30", "2026-10-25T01:00", 60),
        ] {
            let grouping =
                TrafficGrouping { fields: vec![field], time_zone: parse_time_zone(zone).unwrap() };
            let expected = ms(start)..=ms(start) + minutes * 60_000 - 1;
            assert_eq!(grouping.period_of(ms(at)), Some(expected), "{zone} at {at}");
        }
    }

    #[test]
    fn a_field_has_several_spellings_and_an_unknown_one_is_named() {
        assert_eq!([" Type", "event_type"].map(str::parse), [const { Ok(TrafficField::Type) }; 2]);
        let error = "week".parse::<TrafficField>().unwrap_err();
        assert!(error.starts_with(r#"unknown field "week"; the fields are hour, day,"#), "{error}");
    }
}
