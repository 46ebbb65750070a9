//! The parameters that several operations share.

use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ApiError;
use crate::model::ids::{HookId, is_name};
use crate::model::input::{format_instant, instant_ms};

pub(super) const NAME_PATTERN: &str = "^[A-Za-z0-9_-]{1,64}$";

/// Default and maximum number of entries in a listing.
const LIMIT: usize = 100;
const MAX_LIMIT: usize = 1_000;

/// Parses the text of the parameter `field`, if it is present.
///
/// # Errors
/// `invalid_filter`.
pub fn parse_field<T: FromStr>(field: &str, text: Option<&str>) -> Result<Option<T>, ApiError> {
    text.map(|text| text.parse().map_err(|_| ApiError::invalid(field))).transpose()
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TenantPath {
    /// The tenant's name.
    #[schemars(pattern(NAME_PATTERN))]
    tenant: String,
}

impl TenantPath {
    pub fn new(tenant: &str) -> Self {
        Self { tenant: tenant.to_owned() }
    }

    /// # Errors
    /// `invalid_tenant`.
    pub fn tenant(&self) -> Result<&str, ApiError> {
        if is_name(&self.tenant) { Ok(&self.tenant) } else { Err(ApiError::InvalidTenant) }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct HookPath {
    /// The id returned when the hook was accepted.
    #[schemars(with = "HookId")]
    id: String,
}

impl HookPath {
    pub fn new(id: &str) -> Self {
        Self { id: id.to_owned() }
    }

    /// # Errors
    /// `invalid_id`.
    pub fn id(&self) -> Result<HookId, ApiError> {
        let message = "a hook id is the UUIDv7 returned when the hook was accepted";
        HookId::parse_typed(&self.id).ok_or_else(|| ApiError::InvalidId { message: message.into() })
    }
}

/// The name of a tenant in a query. The node checks it as it reads it, so a client can send any text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(inline, description = "")]
pub struct TenantName(#[schemars(pattern(NAME_PATTERN))] pub String);

impl<'de> Deserialize<'de> for TenantName {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let name = String::deserialize(from)?;
        let rule = "must have 1 to 64 letters, digits, hyphens and underscores";
        if is_name(&name) { Ok(Self(name)) } else { Err(Error::custom(rule)) }
    }
}

/// An RFC 3339 time, a UTC date, `now`, an age such as `1h`, Unix milliseconds, or `@` and Unix seconds. A number that looks like
/// Unix seconds or like a date is rejected. An age is relative to each request, so use an absolute time with a cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Time", extend("examples" = ["2026-12-25T10:00:00Z", "2026-12-25", "1h"]))]
pub struct TimeText(String);

impl From<TimeText> for String {
    fn from(time: TimeText) -> Self {
        time.0
    }
}

impl TimeText {
    pub fn of_ms(ms: u64) -> Self {
        Self(ms.to_string())
    }

    /// Returns Unix milliseconds.
    ///
    /// # Errors
    /// `invalid_filter`, for the parameter `field`.
    pub fn resolve(&self, field: &str, now_ms: u64) -> Result<u64, ApiError> {
        instant_ms(&self.0, now_ms).map_err(|why| ApiError::invalid_because(field, why))
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TimeRange {
    /// At or after this time.
    pub since: Option<TimeText>,
    /// At or before this time.
    pub until: Option<TimeText>,
}

impl TimeRange {
    /// Returns `since` and `until` in Unix milliseconds.
    ///
    /// # Errors
    /// One of them is not a time, or they are not in this order.
    pub fn resolve(&self, now_ms: u64) -> Result<(Option<u64>, Option<u64>), ApiError> {
        let since = self.since.as_ref().map(|time| time.resolve("since", now_ms)).transpose()?;
        let until = self.until.as_ref().map(|time| time.resolve("until", now_ms)).transpose()?;

        if let (Some(since), Some(until)) = (since, until)
            && until < since
        {
            let [since, until] = [since, until].map(format_instant);
            let why = format!("until ({until}) is earlier than since ({since})");
            return Err(ApiError::invalid_because("until", why));
        }
        Ok((since, until))
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Paging {
    /// The most entries to return: 100 by default, and at most 1000.
    pub limit: Option<i64>,
    /// `next_cursor` of the previous page.
    pub cursor: Option<String>,
}

impl Paging {
    pub fn limit(&self) -> usize {
        let clamped = |limit: i64| usize::try_from(limit.max(0)).unwrap_or(MAX_LIMIT);
        self.limit.map_or(LIMIT, clamped).min(MAX_LIMIT)
    }

    /// # Errors
    /// The cursor is not one of this listing.
    pub fn cursor<T: FromStr>(&self) -> Result<Option<T>, ApiError> {
        parse_field("cursor", self.cursor.as_deref())
    }
}

/// A query parameter with several values, such as `pending,dead`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommaList<T>(pub Vec<T>);

impl<T: Display> Serialize for CommaList<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&Vec::from_iter(self.0.iter().map(T::to_string)).join(","))
    }
}

impl<'de, T: FromStr> Deserialize<'de> for CommaList<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let parse = |part: &str| part.parse().map_err(|_| format!("unknown value {part:?}"));
        let values: Result<_, _> = String::deserialize(from)?.split(',').map(parse).collect();
        values.map(Self).map_err(Error::custom)
    }
}

impl<T> JsonSchema for CommaList<T> {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "CommaList".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": "string"})
    }
}
