//! Rate limit settings. The configuration, the API and the store all use the same mapping.

use std::fmt;

use schemars::JsonSchema;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::gcra::{Gcra, MAX_FILL_NS, Rate};

/// The maximum rate (per second) and burst size, in hooks.
pub const MAX_HOOKS: u64 = 1_000_000_000;
/// The maximum rate in body bytes per second.
pub const MAX_BYTES_RATE: u64 = 1_000_000_000;
/// The maximum burst size in body bytes.
pub const MAX_BYTES_BURST: u64 = 1 << 40;

const DAY_NS: u64 = 86_400_000_000_000;

/// Limits on hooks and on body bytes. Each has a rate and a burst size, which must be set together or not at all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RateLimit {
    /// Hooks per second, with a resolution of one millionth.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<f64>", range(max = MAX_HOOKS))]
    #[schemars(extend("type" = ["number", "string", "null"], "exclusiveMinimum" = 0))]
    pub rate: Option<Rate>,
    /// The burst size, in hooks.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_HOOKS), extend("type" = ["integer", "string", "null"]))]
    pub burst: Option<u64>,
    /// Body bytes per second.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_BYTES_RATE), extend("type" = ["integer", "string", "null"]))]
    pub bytes_rate: Option<u64>,
    /// The burst size in body bytes, at least the maximum body size.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_BYTES_BURST), extend("type" = ["integer", "string", "null"]))]
    pub bytes_burst: Option<u64>,
}

/// A tenant's own rate limit and its share of batcher capacity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(deny_unknown_fields)]
pub struct TenantLimit {
    #[serde(flatten)]
    pub limit: RateLimit,
    /// The percentage that this tenant may use of the batcher capacity that others leave free. Default:
    /// `batcher.tenant_share_percent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100), extend("type" = ["integer", "string", "null"]))]
    pub overload_share_percent: Option<u32>,
}

/// The validated limiters of a [`RateLimit`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    pub hooks: Option<Gcra>,
    pub bytes: Option<Gcra>,
}

impl Limits {
    pub const fn is_none(&self) -> bool {
        self.hooks.is_none() && self.bytes.is_none()
    }
}

impl RateLimit {
    pub const fn is_none(&self) -> bool {
        let Self { rate, burst, bytes_rate, bytes_burst } = self;
        rate.is_none() && burst.is_none() && bytes_rate.is_none() && bytes_burst.is_none()
    }

    /// Validates the settings and builds the limiters. A body of `max_body_bytes` must fit in a full bucket, or it would
    /// always be rejected with a response that invites a retry.
    ///
    /// # Errors
    /// The invalid field, and a message worded to follow the field's name.
    pub fn limits(&self, max_body_bytes: u64) -> Result<Limits, LimitError> {
        let Self { rate, burst, bytes_rate, bytes_burst } = *self;

        let hooks = match (rate, burst) {
            (Some(rate), Some(burst)) => Some(hook_limiter(rate, burst)?),
            (None, None) => None,
            (None, Some(_)) => return Err(LimitError::new("rate", "is required with burst")),
            (Some(_), None) => return Err(LimitError::new("burst", "is required with rate")),
        };

        let bytes = match (bytes_rate, bytes_burst) {
            (Some(rate), Some(burst)) => Some(byte_limiter(rate, burst, max_body_bytes)?),
            (None, None) => None,
            (None, Some(_)) => {
                return Err(LimitError::new("bytes_rate", "is required with bytes_burst"));
            }
            (Some(_), None) => {
                return Err(LimitError::new("bytes_burst", "is required with bytes_rate"));
            }
        };

        Ok(Limits { hooks, bytes })
    }
}

fn hook_limiter(rate: Rate, burst: u64) -> Result<Gcra, LimitError> {
    if Rate::whole(MAX_HOOKS).is_none_or(|most| rate > most) {
        return Err(LimitError::new("rate", format!("must be <= {MAX_HOOKS}")));
    }
    check_range("burst", burst, 1, MAX_HOOKS)?;
    Gcra::of_ones(rate, burst).ok_or_else(|| refill_too_slow("burst"))
}

fn byte_limiter(rate: u64, burst: u64, max_body_bytes: u64) -> Result<Gcra, LimitError> {
    check_range("bytes_rate", rate, 1, MAX_BYTES_RATE)?;
    check_range("bytes_burst", burst, 1, MAX_BYTES_BURST)?;
    if burst < max_body_bytes {
        let text = format!("must be >= http.max_body_bytes ({max_body_bytes}), got {burst}");
        return Err(LimitError::new("bytes_burst", text));
    }

    let rate = Rate::whole(rate).ok_or_else(|| refill_too_slow("bytes_rate"))?;
    Gcra::of_many(rate, burst).ok_or_else(|| refill_too_slow("bytes_burst"))
}

fn check_range(field: &'static str, got: u64, min: u64, max: u64) -> Result<(), LimitError> {
    if (min..=max).contains(&got) {
        return Ok(());
    }
    Err(LimitError::new(field, format!("must be {min} to {max}, got {got}")))
}

fn refill_too_slow(field: &'static str) -> LimitError {
    let days = MAX_FILL_NS / DAY_NS;
    LimitError::new(field, format!("takes longer than {days} days to refill at this rate"))
}

impl TenantLimit {
    const FIELDS: [&str; 5] =
        ["rate", "burst", "bytes_rate", "bytes_burst", "overload_share_percent"];

    pub const fn is_none(&self) -> bool {
        self.limit.is_none() && self.overload_share_percent.is_none()
    }

    /// Decodes a stored row. Unknown fields are skipped, because a newer release may have written them.
    pub fn stored(value: &[u8]) -> Option<Self> {
        let serde_json::Value::Object(mut fields) = serde_json::from_slice(value).ok()? else {
            return None;
        };
        fields.retain(|name, _| Self::FIELDS.contains(&name.as_str()));
        serde_json::from_value(fields.into()).ok()
    }

    /// Describes each setting of a stored row that is invalid or has no effect.
    pub fn stored_problems(row: &[u8]) -> Vec<String> {
        let Ok(serde_json::Value::Object(fields)) = serde_json::from_slice(row) else {
            return vec!["its value is not a JSON object".to_owned()];
        };

        // Decode each field on its own, so that an error can name it.
        let mut problems = Vec::new();
        for (name, value) in fields {
            let alone = serde_json::Map::from_iter([(name.clone(), value)]);
            if !Self::FIELDS.contains(&name.as_str()) {
                problems.push(format!("{}: unknown key, which is ignored", name.escape_debug()));
            } else if let Err(error) = serde_json::from_value::<Self>(alone.into()) {
                problems.push(format!("{name}: {error}"));
            }
        }

        // A row that decodes can still be no valid limit, such as a rate without a burst.
        if let Some(limit) = Self::stored(row)
            && let Err(error) = limit.limits(0)
        {
            problems.push(format!("{error}, so the limit is not enforced"));
        }
        problems
    }

    /// See [`RateLimit::limits`].
    ///
    /// # Errors
    /// The invalid field and the reason.
    pub fn limits(&self, max_body_bytes: u64) -> Result<Limits, LimitError> {
        if let Some(percent) = self.overload_share_percent {
            check_range("overload_share_percent", u64::from(percent), 1, 100)?;
        }
        self.limit.limits(max_body_bytes)
    }
}

impl<'de> Deserialize<'de> for TenantLimit {
    /// Handwritten because serde cannot reject unknown fields together with `flatten`.
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Fields {
            rate: Option<Rate>,
            burst: Option<u64>,
            bytes_rate: Option<u64>,
            bytes_burst: Option<u64>,
            overload_share_percent: Option<u32>,
        }

        let Fields { rate, burst, bytes_rate, bytes_burst, overload_share_percent } =
            Fields::deserialize(deserializer)?;
        let limit = RateLimit { rate, burst, bytes_rate, bytes_burst };
        Ok(Self { limit, overload_share_percent })
    }
}

/// An invalid field of a rate limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field} {text}")]
pub struct LimitError {
    pub field: &'static str,
    pub text: String,
}

impl LimitError {
    fn new(field: &'static str, text: impl Into<String>) -> Self {
        Self { field, text: text.into() }
    }
}

impl Serialize for Rate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.as_whole() {
            Some(whole) => serializer.serialize_u64(whole),
            None => serializer.serialize_f64(self.as_f64()),
        }
    }
}

impl<'de> Deserialize<'de> for Rate {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(RateVisitor)
    }
}

struct RateVisitor;

impl Visitor<'_> for RateVisitor {
    type Value = Rate;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number of at least 0.000001")
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<Rate, E> {
        Rate::whole(number).ok_or_else(|| E::custom(format!("invalid rate {number}")))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<Rate, E> {
        let whole = u64::try_from(number).ok().and_then(Rate::whole);
        whole.ok_or_else(|| E::custom(format!("invalid rate {number}")))
    }

    fn visit_f64<E: Error>(self, number: f64) -> Result<Rate, E> {
        Rate::from_f64(number).ok_or_else(|| E::custom(format!("invalid rate {number}")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json, to_value};

    use super::*;

    fn refusal(limit: serde_json::Value) -> String {
        let limit: TenantLimit = from_value(limit).unwrap();
        limit.limits(1_000).unwrap_err().to_string()
    }

    #[test]
    fn every_field_is_read_and_written_as_it_was() {
        let all = json!({"rate": 0.5, "burst": 2, "bytes_rate": 3, "bytes_burst": 4000,
            "overload_share_percent": 50});
        let read: TenantLimit = from_value(all.clone()).unwrap();
        assert_eq!(to_value(read).unwrap(), all);
        let documented: TenantLimit = from_value(json!({"rate": 50, "burst": 100})).unwrap();
        assert_eq!(serde_json::to_string(&documented).unwrap(), r#"{"rate":50,"burst":100}"#);
        assert_eq!(to_value(TenantLimit::default()).unwrap(), json!({}));
        let error = from_value::<TenantLimit>(json!({"rte": 1})).unwrap_err().to_string();
        assert!(error.starts_with("unknown field `rte`"), "{error}");
    }

    #[test]
    fn a_stored_row_may_hold_what_this_release_does_not_know_and_must_be_a_limit() {
        let newer = br#"{"rate":2.5,"burst":7,"fleet":true}"#;
        let read = TenantLimit::stored(newer).unwrap();
        assert_eq!(to_value(read).unwrap(), json!({"rate": 2.5, "burst": 7}));
        for damaged in [&b""[..], b"[]", b"{", br#"{"rate":"x"}"#, br#"{"burst":-1}"#, b"\xff"] {
            assert_eq!(TenantLimit::stored(damaged), None, "{damaged:?}");
        }
    }

    #[test]
    fn every_stored_setting_without_effect_is_named() {
        let problems = |row: &str| TenantLimit::stored_problems(row.as_bytes()).join("; ");
        assert_eq!(problems(r#"{"rate":2.5,"burst":7}"#), "");
        assert_eq!(problems("[]"), "its value is not a JSON object");
        assert_eq!(
            problems(r#"{"rate":1,"scope":"fleet"}"#),
            "scope: unknown key, which is ignored; burst is required with rate, so the limit is not enforced"
        );
        assert!(problems(r#"{"rate":1,"burst":-1}"#).starts_with("burst: invalid "));
    }

    #[test]
    fn a_limit_comes_to_what_it_says() {
        let limit: RateLimit = from_value(json!({"rate": 2, "burst": 3})).unwrap();
        let hooks = Gcra::of_ones(Rate::whole(2).unwrap(), 3);
        assert_eq!(limit.limits(1_000), Ok(Limits { hooks, bytes: None }));
        let limit: RateLimit = from_value(json!({"bytes_rate": 2, "bytes_burst": 1000})).unwrap();
        let bytes = Gcra::of_many(Rate::whole(2).unwrap(), 1_000);
        assert_eq!(limit.limits(1_000), Ok(Limits { hooks: None, bytes }));
        assert_eq!(RateLimit::default().limits(1_000), Ok(Limits::default()));
        assert!(Limits::default().is_none() && RateLimit::default().is_none());
    }

    #[test]
    fn what_is_wrong_is_named_with_its_field() {
        let table = [
            (json!({"rate": 1}), "burst is required with rate"),
            (json!({"burst": 1}), "rate is required with burst"),
            (json!({"bytes_rate": 1}), "bytes_burst is required with bytes_rate"),
            (json!({"bytes_burst": 1}), "bytes_rate is required with bytes_burst"),
            (json!({"rate": 1, "burst": 0}), "burst must be 1 to 1000000000, got 0"),
            (json!({"rate": 1_000_000_001, "burst": 1}), "rate must be <= 1000000000"),
            (
                json!({"rate": 0.000001, "burst": 1000}),
                "burst takes longer than 366 days to refill at this rate",
            ),
            (
                json!({"bytes_rate": 1, "bytes_burst": 999}),
                "bytes_burst must be >= http.max_body_bytes (1000), got 999",
            ),
            (
                json!({"bytes_rate": 0, "bytes_burst": 1000}),
                "bytes_rate must be 1 to 1000000000, got 0",
            ),
            (
                json!({"overload_share_percent": 101}),
                "overload_share_percent must be 1 to 100, got 101",
            ),
            (
                json!({"overload_share_percent": 0}),
                "overload_share_percent must be 1 to 100, got 0",
            ),
        ];
        for (limit, expected) in table {
            assert_eq!(refusal(limit), expected);
        }
        for rate in [json!(0), json!(-1), json!(0.0), json!("1"), json!(1e300)] {
            assert!(from_value::<RateLimit>(json!({"rate": rate, "burst": 1})).is_err(), "{rate}");
        }
    }
}
