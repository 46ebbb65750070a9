//! Numbers. The name of a key determines its unit, and so which other units its value may be written in.

use std::ops::RangeInclusive;

use ankusa_actors::model::gcra::Rate;
use ankusa_actors::model::input::{duration_ms, size_bytes, trimmed};
use ankusa_actors::model::units::DAY_MS;
use figment::value::{Num, Value};

use super::Shaper;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::config) enum Unit {
    Count,
    Percent,
    Bytes,
    BytesPerSecond,
    Time { name: &'static str, unit_ms: u64 },
}

impl Unit {
    /// Returns the unit of the key at `pattern`.
    pub(in crate::config) fn of(pattern: &str) -> Self {
        let name = pattern.rsplit('.').next().unwrap_or(pattern);
        if name.ends_with("_ms") || name.ends_with("_timeout") {
            Self::Time { name: "milliseconds", unit_ms: 1 }
        } else if name.ends_with("_seconds") {
            Self::Time { name: "seconds", unit_ms: 1_000 }
        } else if name.ends_with("_days") {
            Self::Time { name: "days", unit_ms: DAY_MS }
        } else if name.ends_with("_percent") {
            Self::Percent
        } else if name.ends_with("bytes_per_s") || name.ends_with("bytes_rate") {
            Self::BytesPerSecond
        } else if name.contains("bytes") {
            Self::Bytes
        } else {
            Self::Count
        }
    }

    /// Returns the unit's name in error messages.
    const fn name(self) -> &'static str {
        match self {
            Self::Count => "",
            Self::Percent => "percent",
            Self::Bytes | Self::BytesPerSecond => "bytes",
            Self::Time { name, .. } => name,
        }
    }

    /// Converts a number with a unit. `Ok(None)` if the key takes no such unit.
    fn convert(self, text: &str) -> Result<Option<u64>, String> {
        match self {
            Self::Count => Ok(None),
            Self::Percent => Ok(text.strip_suffix('%').and_then(|text| text.trim().parse().ok())),
            Self::Bytes => size_bytes(text).map(Some),
            Self::BytesPerSecond => size_bytes(text.trim_suffix("/s")).map(Some),
            Self::Time { name, unit_ms } => match duration_ms(text)? {
                ms if ms.is_multiple_of(unit_ms) => Ok(Some(ms / unit_ms)),
                ms => Err(format!(
                    "{text:?} is not a whole number of {name}; write a number of {name}, such as {}",
                    (ms / unit_ms).max(1)
                )),
            },
        }
    }
}

impl Shaper<'_> {
    /// Accepts an integer within `bounds`, or a number with a unit that converts to one, such as `5s`.
    pub(super) fn whole(
        &mut self,
        value: &Value,
        key: &str,
        unit: Unit,
        bounds: RangeInclusive<u64>,
    ) -> Option<Value> {
        let mut number = integer(value);
        // A bound is shown with its unit only if the value was written with one.
        let mut unit_name = String::new();
        if number.is_none()
            && let Some(text) = value.as_str().map(trimmed)
        {
            if has_thousands_separator(text) {
                return self.must(key, "written without thousands separators", value);
            }
            if text.starts_with(|c: char| c.is_ascii_digit()) {
                match unit.convert(text) {
                    Ok(converted) => number = converted.map(i128::from),
                    Err(cause) => return self.error(key, cause),
                }
                unit_name = format!(" {}", unit.name());
            }
        }

        let (min, max) = bounds.into_inner();
        let above = if min == 1 { "> 0".to_owned() } else { format!(">= {min}") };
        match number {
            Some(n) if n < i128::from(min) => self.must(key, &format!("{above}{unit_name}"), value),
            Some(n) if n > i128::from(max) => {
                self.must(key, &format!("<= {max}{unit_name}"), value)
            }
            Some(n) => u64::try_from(n).ok().map(Value::from),
            None => self.must(key, &format!("a whole number {above}"), value),
        }
    }

    pub(super) fn rate(&mut self, value: &Value, key: &str, max: u64) -> Option<Value> {
        let written = match value.as_str() {
            Some(text) => per_second(trimmed(text)),
            None => value.to_f64().or_else(|| integer(value).map(|whole| whole as f64)),
        };
        match written {
            Some(rate) if rate <= 0.0 => self.must(key, "> 0", value),
            Some(rate) if rate > max as f64 => self.must(key, &format!("<= {max}"), value),
            Some(rate) if Rate::from_f64(rate).is_some() => Some(Value::from(rate)),
            Some(_) | None => self.must(key, "a number >= 0.000001", value),
        }
    }

    /// Accepts `0.01` and `1%`.
    pub(super) fn ratio(&mut self, value: &Value, key: &str) -> Option<Value> {
        let written = match value.as_str().map(trimmed) {
            Some(text) => match text.strip_suffix('%') {
                Some(percent) => percent.trim().parse::<f64>().ok().map(|percent| percent / 100.0),
                None => text.parse().ok(),
            },
            None => value.to_f64().or_else(|| integer(value).map(|whole| whole as f64)),
        };
        match written.filter(|ratio| (0.0..=1.0).contains(ratio)) {
            Some(ratio) => Some(Value::from(ratio)),
            None => self.must(key, "a number from 0 to 1, or a percentage such as 1%", value),
        }
    }

    pub(super) fn port(&mut self, value: &Value, key: &str) -> Option<Value> {
        match integer(value).map(u16::try_from) {
            Some(Ok(port)) => Some(Value::from(port)),
            Some(Err(_)) | None => self.must(key, "in 0..65535", value),
        }
    }
}

/// Parses `50`, `50/s`, `100/min` or `10/5m`.
pub(crate) fn per_second(text: &str) -> Option<f64> {
    let Some((count, period)) = text.split_once('/') else { return text.parse().ok() };
    // A period without a number, such as `min`, means one of that unit.
    let ms = duration_ms(period).or_else(|_| duration_ms(&format!("1{period}"))).ok()?;
    Some(count.trim().parse::<f64>().ok()? * 1_000.0 / ms as f64)
}

/// Returns the value as an integer, if it is one in any notation: `10000`, `1e4`, `10000.0` or `"10_000"`.
fn integer(value: &Value) -> Option<i128> {
    if let Value::Num(_, number) = value {
        return match number.to_f64() {
            Some(float) => of_float(float),
            None => exact(number),
        };
    }
    let text = value.as_str().map(trimmed).filter(|text| !has_thousands_separator(text))?;
    let text = text.replace('_', "");
    text.parse().ok().or_else(|| of_float(text.parse().ok()?))
}

/// Returns a number that is not a float.
pub(super) fn exact(number: &Num) -> Option<i128> {
    number.to_i128().or_else(|| i128::try_from(number.to_u128()?).ok())
}

/// The YAML parser turns an integer that is too large into a float. Such a value still exceeds every bound.
fn of_float(float: f64) -> Option<i128> {
    if float.fract() != 0.0 {
        return None;
    }
    format!("{:.0}", float.clamp(-1e30, 1e30)).parse().ok()
}

/// Matches `5,000`, `5.000` and `5 000 000`.
fn has_thousands_separator(text: &str) -> bool {
    let is_separator = |c: char| matches!(c, ',' | '.' | '\'') || c.is_whitespace();
    let is_digits = |group: &str| !group.is_empty() && group.bytes().all(|b| b.is_ascii_digit());
    text.contains(is_separator)
        && text.split(is_separator).all(is_digits)
        && text.split(is_separator).skip(1).all(|group| group.len() == 3)
}
