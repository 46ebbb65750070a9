//! The JSON requests that create and change a job. An unknown field is an error, and `null` is the same as no field.

use std::ops::RangeInclusive;

use serde_json::{Map, Value};

use super::{JobFilter, JobKind, JobStatus};
use crate::model::ids::{HookId, is_name};
use crate::model::input::{duration_ms, format_instant, instant_ms};

const RATE: RangeInclusive<u64> = 1..=100_000;
const DEFAULT_RATE: u64 = 1_000;

const MAX_LAG_MS: RangeInclusive<u64> = 100..=600_000;
const DEFAULT_MAX_LAG_MS: u64 = 2_000;

const MAX_SINKS: usize = 64;

/// The longest `source_id` or `id`, in bytes. The filter is rewritten with every step of the job.
const MAX_TEXT_BYTES: usize = 1_024;

/// A field of a request that is unknown, missing or invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct InvalidField {
    pub field: String,
    pub message: String,
}

impl InvalidField {
    pub fn new(field: &str, message: impl Into<String>) -> Self {
        Self { field: field.to_owned(), message: message.into() }
    }
}

/// A request for a new job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobSpec {
    pub kind: JobKind,
    pub filter: JobFilter,
    pub rate: u64,
    pub max_lag_ms: u64,
}

/// A change to a live job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobPatch {
    /// `Running`, `Paused` or `Cancelled`.
    pub state: Option<JobStatus>,
    pub rate: Option<u64>,
    pub max_lag_ms: Option<u64>,
}

impl JobSpec {
    /// Parses a request. An archive job must end at least `archive_delay_ms` before `now_ms`. The end `now` is left
    /// open: every job ends at the newest hook, and a repeated request then has the same filter.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn parse(body: &Value, now_ms: u64, archive_delay_ms: u64) -> Result<Self, InvalidField> {
        let fields = Fields::of(body)?;
        let kind = fields.0.get("kind").and_then(Value::as_str).and_then(JobKind::parse);
        let kinds = JobKind::ALL.map(JobKind::as_str).join(", ");
        let kind =
            kind.ok_or_else(|| InvalidField::new("kind", format!("must be one of {kinds}")))?;
        fields.allow(&[&["kind", "rate", "max_lag_ms"][..], kind.filter_fields()].concat())?;
        let time = |name| fields.read(name, |value| time(value, now_ms));
        let is_now = |name: &str| {
            body[name].as_str().is_some_and(|text| text.trim().eq_ignore_ascii_case("now"))
        };
        let id = fields.read("id", text)?;
        let mut filter = JobFilter {
            source_id: fields.read("source_id", text)?,
            id: id.map(|id| HookId::parse_typed(&id).map_or(id, |id| id.to_string())),
            tenant: fields.read("tenant", tenant)?,
            since: time("since")?,
            until: time("until")?.filter(|_| !is_now("until")),
            from: time("from")?,
            to: time("to")?,
            sinks: fields.read("sinks", sinks)?,
            force: fields.read("force", flag)?.unwrap_or(false),
        };
        if filter.since.zip(filter.until).is_some_and(|(since, until)| until < since) {
            return Err(InvalidField::new("until", "must not be before since"));
        }
        if filter.force && filter.source_id.is_none() && filter.id.is_none() {
            return Err(InvalidField::new("force", "requires source_id or id"));
        }
        let (rate, max_lag_ms) = fields.pace()?;
        if kind == JobKind::Archive {
            check_range(&filter, now_ms, now_ms.saturating_sub(archive_delay_ms))?;
            filter.to = filter.to.filter(|_| !is_now("to"));
        }
        Ok(Self {
            kind,
            filter,
            rate: rate.unwrap_or(DEFAULT_RATE),
            max_lag_ms: max_lag_ms.unwrap_or(DEFAULT_MAX_LAG_MS),
        })
    }
}

impl JobPatch {
    /// # Errors
    /// The first invalid field.
    pub fn parse(body: &Value) -> Result<Self, InvalidField> {
        let fields = Fields::of(body)?;
        fields.allow(&["state", "rate", "max_lag_ms"])?;
        let state = fields.read("state", |state| {
            let state = state.as_str().and_then(JobStatus::parse);
            let state = state.filter(|state| state.is_live() || *state == JobStatus::Cancelled);
            state.ok_or_else(|| "must be running, paused or cancelled".to_owned())
        })?;
        let (rate, max_lag_ms) = fields.pace()?;
        Ok(Self { state, rate, max_lag_ms })
    }
}

fn check_range(filter: &JobFilter, now_ms: u64, latest_ms: u64) -> Result<(), InvalidField> {
    let missing = |field| InvalidField::new(field, "is required for an archive replay");
    let from = filter.from.ok_or_else(|| missing("from"))?;
    let to = filter.to.ok_or_else(|| missing("to"))?.min(now_ms);
    if to <= from {
        return Err(InvalidField::new("to", "must be after from, and from must be in the past"));
    }
    if to > latest_ms {
        let latest = format_instant(latest_ms);
        let message = format!(
            "must be {latest} or earlier: hooks newer than storage.roll_ms + storage.interval_ms may not be archived yet"
        );
        return Err(InvalidField::new("to", message));
    }
    Ok(())
}

struct Fields<'a>(&'a Map<String, Value>);

impl<'a> Fields<'a> {
    fn of(body: &'a Value) -> Result<Self, InvalidField> {
        body.as_object().map(Self).ok_or_else(|| InvalidField::new("body", "must be a JSON object"))
    }

    fn allow(&self, names: &[&str]) -> Result<(), InvalidField> {
        let Some(name) = self.0.keys().find(|name| !names.contains(&name.as_str())) else {
            return Ok(());
        };
        Err(InvalidField::new(name, format!("unknown field; the fields are {}", names.join(", "))))
    }

    fn read<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<Option<T>, InvalidField> {
        let value = self.0.get(name).filter(|value| !value.is_null());
        value.map(read).transpose().map_err(|message| InvalidField::new(name, message))
    }

    /// Reads `rate` and `max_lag_ms`.
    fn pace(&self) -> Result<(Option<u64>, Option<u64>), InvalidField> {
        let rate = self.read("rate", |rate| within(rate.as_u64(), RATE))?;
        let max_lag_ms = self.read("max_lag_ms", |lag| match lag.as_str() {
            Some(text) => within(Some(duration_ms(text)?), MAX_LAG_MS),
            None => within(lag.as_u64(), MAX_LAG_MS),
        })?;
        Ok((rate, max_lag_ms))
    }
}

fn within(number: Option<u64>, range: RangeInclusive<u64>) -> Result<u64, String> {
    let number = number.filter(|number| range.contains(number));
    number.ok_or_else(|| format!("must be an integer from {} to {}", range.start(), range.end()))
}

fn text(value: &Value) -> Result<String, String> {
    let text = value.as_str().filter(|text| (1..=MAX_TEXT_BYTES).contains(&text.len()));
    let text = text.ok_or_else(|| format!("must be a string of 1 to {MAX_TEXT_BYTES} bytes"))?;
    Ok(text.to_owned())
}

fn tenant(value: &Value) -> Result<String, String> {
    let name = value.as_str().filter(|name| is_name(name));
    Ok(name.ok_or("must be 1 to 64 of A-Z a-z 0-9 _ -")?.to_owned())
}

fn flag(value: &Value) -> Result<bool, String> {
    value.as_bool().ok_or_else(|| "must be true or false".to_owned())
}

fn time(value: &Value, now_ms: u64) -> Result<u64, String> {
    let text = value.as_u64().map(|ms| ms.to_string());
    let text = text.as_deref().or(value.as_str());
    instant_ms(text.ok_or("must be Unix milliseconds, or a time as a string")?, now_ms)
}

/// Sorts the indexes, so that the same selection is always the same filter.
fn sinks(value: &Value) -> Result<Vec<u64>, String> {
    let list = value.as_array().filter(|list| (1..=MAX_SINKS).contains(&list.len()));
    let sinks: Option<Vec<u64>> = list.and_then(|list| list.iter().map(Value::as_u64).collect());
    let mut sinks =
        sinks.ok_or_else(|| format!("must be a list of 1 to {MAX_SINKS} sink names or indexes"))?;
    sinks.sort_unstable();
    sinks.dedup();
    Ok(sinks)
}
