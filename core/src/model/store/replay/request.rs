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
        // The kind determines which other fields are allowed.
        let fields = RequestFields::of(body)?;
        let kind = fields.kind()?;
        fields.allow(&[&["kind", "rate", "max_lag_ms"][..], kind.filter_fields()].concat())?;

        let mut filter = fields.filter(now_ms)?;
        if fields.is_now("until") {
            filter.until = None;
        }
        check_filter(&filter)?;

        let rate = fields.rate()?;
        let max_lag_ms = fields.max_lag_ms()?;

        // An archive job requires `to`, so it is checked before it is left open.
        if kind == JobKind::Archive {
            check_archive_range(&filter, now_ms, now_ms.saturating_sub(archive_delay_ms))?;
            if fields.is_now("to") {
                filter.to = None;
            }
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
        let fields = RequestFields::of(body)?;
        fields.allow(&["state", "rate", "max_lag_ms"])?;
        Ok(Self {
            state: fields.read("state", requested_state)?,
            rate: fields.rate()?,
            max_lag_ms: fields.max_lag_ms()?,
        })
    }
}

/// Checks the rules that involve several fields.
fn check_filter(filter: &JobFilter) -> Result<(), InvalidField> {
    if let Some(since) = filter.since
        && let Some(until) = filter.until
        && until < since
    {
        return Err(InvalidField::new("until", "must not be before since"));
    }
    if filter.force && filter.source_id.is_none() && filter.id.is_none() {
        return Err(InvalidField::new("force", "requires source_id or id"));
    }
    Ok(())
}

fn check_archive_range(
    filter: &JobFilter,
    now_ms: u64,
    latest_ms: u64,
) -> Result<(), InvalidField> {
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

struct RequestFields<'a>(&'a Map<String, Value>);

impl<'a> RequestFields<'a> {
    fn of(body: &'a Value) -> Result<Self, InvalidField> {
        body.as_object().map(Self).ok_or_else(|| InvalidField::new("body", "must be a JSON object"))
    }

    /// Rejects a field that is not among `names`.
    fn allow(&self, names: &[&str]) -> Result<(), InvalidField> {
        let Some(name) = self.0.keys().find(|name| !names.contains(&name.as_str())) else {
            return Ok(());
        };
        Err(InvalidField::new(name, format!("unknown field; the fields are {}", names.join(", "))))
    }

    /// Reads an optional field. An error of `read` becomes the message for that field.
    fn read<T>(
        &self,
        name: &str,
        read: impl FnOnce(&Value) -> Result<T, String>,
    ) -> Result<Option<T>, InvalidField> {
        let value = self.0.get(name).filter(|value| !value.is_null());
        value.map(read).transpose().map_err(|message| InvalidField::new(name, message))
    }

    fn kind(&self) -> Result<JobKind, InvalidField> {
        let kind = self.0.get("kind").and_then(Value::as_str).and_then(JobKind::parse_stored);
        kind.ok_or_else(|| {
            let kinds = JobKind::STORED.map(JobKind::as_str).join(", ");
            InvalidField::new("kind", format!("must be one of {kinds}"))
        })
    }

    fn filter(&self, now_ms: u64) -> Result<JobFilter, InvalidField> {
        let read_time = |name| self.read(name, |value| time(value, now_ms));
        Ok(JobFilter {
            id: self.read("id", hook_id)?,
            source_id: self.read("source_id", text)?,
            tenant: self.read("tenant", tenant)?,
            since: read_time("since")?,
            until: read_time("until")?,
            from: read_time("from")?,
            to: read_time("to")?,
            sinks: self.read("sinks", sinks)?,
            force: self.read("force", flag)?.unwrap_or(false),
        })
    }

    /// Whether the field is the word `now`.
    fn is_now(&self, name: &str) -> bool {
        let text = self.0.get(name).and_then(Value::as_str);
        text.is_some_and(|text| text.trim().eq_ignore_ascii_case("now"))
    }

    fn rate(&self) -> Result<Option<u64>, InvalidField> {
        self.read("rate", |rate| within(rate.as_u64(), RATE))
    }

    fn max_lag_ms(&self) -> Result<Option<u64>, InvalidField> {
        self.read("max_lag_ms", |lag| match lag.as_str() {
            Some(text) => within(Some(duration_ms(text)?), MAX_LAG_MS),
            None => within(lag.as_u64(), MAX_LAG_MS),
        })
    }
}

fn requested_state(value: &Value) -> Result<JobStatus, String> {
    match value.as_str().and_then(JobStatus::parse) {
        Some(state @ (JobStatus::Running | JobStatus::Paused | JobStatus::Cancelled)) => Ok(state),
        Some(JobStatus::Done | JobStatus::Failed) | None => {
            Err("must be running, paused or cancelled".to_owned())
        }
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

/// Converts a typed hook id to its stored spelling. Any other text is kept as it is.
fn hook_id(value: &Value) -> Result<String, String> {
    let typed = text(value)?;
    match HookId::parse_typed(&typed) {
        Some(id) => Ok(id.to_string()),
        None => Ok(typed),
    }
}

fn tenant(value: &Value) -> Result<String, String> {
    let name = value.as_str().filter(|name| is_name(name));
    Ok(name.ok_or("must be 1 to 64 of A-Z a-z 0-9 _ -")?.to_owned())
}

fn flag(value: &Value) -> Result<bool, String> {
    value.as_bool().ok_or_else(|| "must be true or false".to_owned())
}

fn time(value: &Value, now_ms: u64) -> Result<u64, String> {
    if let Some(ms) = value.as_u64() {
        return instant_ms(&ms.to_string(), now_ms);
    }
    let text = value.as_str().ok_or("must be Unix milliseconds, or a time as a string")?;
    instant_ms(text, now_ms)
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
