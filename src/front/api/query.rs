//! Query string parsing for the admin API. Only known fields are accepted, each at most once. A misspelled field is
//! rejected, because ignoring it would make a listing return, or a purge delete, more than was requested.

use std::collections::BTreeMap;
use std::str::FromStr;

use ankusa_actors::model::ids::is_name;
use ankusa_actors::model::input::{format_instant, instant_ms};
use ankusa_actors::ports::Clock;
use ankusa_actors::secret_ids;
use axum::body::{Body, HttpBody};
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::json;
use url::form_urlencoded;

use super::router::refuse;
use crate::host::HostClock;

/// A field that is unknown, is repeated or has an invalid value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidFilter {
    pub(super) field: String,
    /// The cause, where the field's name does not make it evident.
    message: Option<String>,
}

impl InvalidFilter {
    pub(super) fn of(field: impl Into<String>) -> Self {
        Self { field: field.into(), message: None }
    }

    pub(super) fn because(self, message: impl Into<String>) -> Self {
        Self { message: Some(message.into()), ..self }
    }
}

impl From<InvalidFilter> for ankusa_actors::api::ApiError {
    fn from(InvalidFilter { field, message }: InvalidFilter) -> Self {
        Self::InvalidFilter { field, message }
    }
}

impl From<InvalidFilter> for Response {
    fn from(InvalidFilter { field, message }: InvalidFilter) -> Self {
        let mut body = json!({"error": "invalid_filter", "field": field});
        if let Some(message) = message {
            body["message"] = json!(message);
        }
        refuse(StatusCode::BAD_REQUEST, &body)
    }
}

/// Parses a text that must not be empty. An empty value, such as an unset shell variable, must not select everything or nothing.
pub(super) fn not_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

pub(super) fn tenant_name(text: &str) -> Option<String> {
    is_name(text).then(|| text.to_owned())
}

pub(super) use super::request::prefers;

/// The fields of a query string.
#[derive(Debug)]
pub(super) struct Fields {
    values: BTreeMap<String, String>,
    /// The moment that every age in the query refers to.
    now_ms: u64,
}

impl Fields {
    /// Parses `query`, allowing only the fields in `names`.
    pub(super) fn read(query: Option<&str>, names: &[&str]) -> Result<Self, InvalidFilter> {
        let mut fields = BTreeMap::new();
        for (name, value) in form_urlencoded::parse(query.unwrap_or_default().as_bytes()) {
            let is_known = names.contains(&name.as_ref());
            // A message shows a secret id in its hidden form, also within the id of an item.
            let value = match name.as_ref() {
                "source_id" | "id" => secret_ids::reveal(&value).into_owned(),
                _other => value.into_owned(),
            };
            if !is_known || fields.insert(name.to_string(), value).is_some() {
                return Err(InvalidFilter::of(name));
            }
        }
        Ok(Self { values: fields, now_ms: HostClock.now_ms() })
    }

    /// Like [`Self::read`], for a POST. A `sink` or `id` in the body would be ignored, and the request applied to more.
    pub(super) fn read_without_body(
        query: Option<&str>,
        body: &Body,
        names: &[&str],
    ) -> Result<Self, InvalidFilter> {
        if !body.is_end_stream() {
            return Err(
                InvalidFilter::of("body").because("use query parameters; a body is not read")
            );
        }
        Self::read(query, names)
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.values.get(name).map(String::as_str)
    }

    /// Parses the field with `parse`, if it is present.
    pub(super) fn parsed<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<Option<T>, InvalidFilter> {
        let Some(text) = self.text(name) else { return Ok(None) };
        parse(text).map(Some).ok_or_else(|| InvalidFilter::of(name))
    }

    /// Parses the field with `FromStr`, if it is present.
    pub(super) fn read_as<T: FromStr>(&self, name: &str) -> Result<Option<T>, InvalidFilter> {
        self.parsed(name, |text| text.parse().ok())
    }

    /// Parses the field as a boolean, which is false if it is absent.
    pub(super) fn flag(&self, name: &str) -> Result<bool, InvalidFilter> {
        Ok(self.read_as(name)?.unwrap_or(false))
    }

    /// Parses the field as a point in time, if it is present, and returns Unix milliseconds.
    pub(super) fn instant(&self, name: &str) -> Result<Option<u64>, InvalidFilter> {
        let parsed = self.text(name).map(|text| instant_ms(text, self.now_ms)).transpose();
        parsed.map_err(|message| InvalidFilter::of(name).because(message))
    }

    /// Returns the fields `since` and `until`, which must be in this order.
    pub(super) fn time_range(&self) -> Result<(Option<u64>, Option<u64>), InvalidFilter> {
        match (self.instant("since")?, self.instant("until")?) {
            (Some(since), Some(until)) if until < since => {
                let [since, until] = [since, until].map(format_instant);
                let message = format!("until ({until}) is earlier than since ({since})");
                Err(InvalidFilter::of("until").because(message))
            }
            range => Ok(range),
        }
    }

    /// Returns the `limit` field clamped to `0..=max`, or `default` if it is absent.
    pub(super) fn limit(&self, default: usize, max: usize) -> Result<usize, InvalidFilter> {
        let requested: Option<i64> = self.read_as("limit")?;
        let clamped = |limit: i64| usize::try_from(limit.max(0)).unwrap_or(max).min(max);
        Ok(requested.map_or(default, clamped))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn read(query: &str) -> Result<Fields, InvalidFilter> {
        Fields::read(Some(query), &["a", "limit"])
    }

    #[test]
    fn fields_are_read_once_each_and_no_others() {
        let fields = read("a=x%20y&limit=7").unwrap();
        assert_eq!((fields.text("a"), fields.read_as::<u64>("limit")), (Some("x y"), Ok(Some(7))));
        assert_eq!(Fields::read(None, &["a"]).unwrap().text("a"), None);
        for (query, field) in [("b=1", "b"), ("a=1&a=2", "a"), ("a=1&limit=1&A=1", "A"), ("=", "")]
        {
            assert_eq!(read(query).unwrap_err(), InvalidFilter::of(field), "{query}");
        }
    }

    #[test]
    fn what_a_field_says_must_make_sense() {
        let fields = read("a=7x").unwrap();
        assert_eq!(fields.read_as::<u64>("a"), Err(InvalidFilter::of("a")));
        assert_eq!(fields.parsed("a", |text| Some(text.len())), Ok(Some(2)));
        for (query, limit) in [("", 100), ("limit=-1", 0), ("limit=5", 5), ("limit=5000", 1_000)] {
            assert_eq!(read(query).unwrap().limit(100, 1_000), Ok(limit), "{query}");
        }
    }
}
