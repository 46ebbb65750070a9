//! Checks the requests that create and change a job, and normalizes them, so that the same selection is always the same filter.

use std::ops::RangeInclusive;

use serde_json::json;

use super::request::{MAX_IDS, MAX_RATE, MAX_SINKS, MAX_TEXT_BYTES};
use super::{
    InvalidField, JobChange, JobFilter, JobKind, JobRequest, JobStatus, NumberOrText,
    RequestedState,
};
use crate::model::ids::{HookId, is_name};
use crate::model::input::{duration_ms, format_instant, instant_ms};

const DEFAULT_RATE: u64 = 1_000;

const MAX_LAG_MS: RangeInclusive<u64> = 100..=600_000;
const DEFAULT_MAX_LAG_MS: u64 = 2_000;

/// The fields that every kind has.
const COMMON_FIELDS: &str = "kind rate max_lag_ms";

const SEARCH_FIELDS: &str = "source_id since until filter tenant_id event_type key outcome sink status text ids to_sink \
                             searched_at undelivered_only keep_dead_letters";

/// The part of a checked request that every kind has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobSpec {
    pub kind: JobKind,
    pub filter: JobFilter,
    pub rate: u64,
    pub max_lag_ms: u64,
}

/// A checked change to a live job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobPatch {
    /// `Running`, `Paused` or `Cancelled`.
    pub state: Option<JobStatus>,
    pub rate: Option<u64>,
    pub max_lag_ms: Option<u64>,
}

impl JobRequest {
    /// Checks the request. An archive job must end at least `archive_delay_ms` before `now_ms`. The end `now` is left open: every
    /// job ends at the newest hook, and a repeated request then has the same filter.
    ///
    /// # Errors
    /// The first invalid field.
    pub fn spec(&self, now_ms: u64, archive_delay_ms: u64) -> Result<JobSpec, InvalidField> {
        self.check_fields_of_kind()?;
        self.check_texts()?;

        let time = |field, time: &Option<NumberOrText>| {
            let ms = time.as_ref().map(|time| time.instant_ms(now_ms)).transpose();
            ms.map_err(|why| InvalidField::new(field, why))
        };
        let mut filter = JobFilter {
            source_id: self.source_id.clone(),
            id: self.id.as_deref().map(stored_spelling),
            tenant: self.tenant.clone(),
            since: time("since", &self.since)?,
            until: time("until", &self.until)?.filter(|_| !is_now(self.until.as_ref())),
            from: time("from", &self.from)?,
            to: time("to", &self.to)?,
            sinks: self.sink_indexes()?,
            force: self.force.unwrap_or(false),
        };
        check_filter(&filter)?;

        if self.kind == JobKind::Archive {
            // An archive job requires `to`, so it is checked before it is left open.
            check_archive_range(&filter, now_ms, now_ms.saturating_sub(archive_delay_ms))?;
            filter.to.take_if(|_| is_now(self.to.as_ref()));
        } else if self.kind.has_search() {
            // It is stored as an archive job.
            filter.from = filter.since.take();
            filter.to = filter.until.take();
        }

        Ok(JobSpec {
            kind: self.kind,
            filter,
            rate: checked_rate(self.rate)?.unwrap_or(DEFAULT_RATE),
            max_lag_ms: checked_lag_ms(self.max_lag_ms.as_ref())?.unwrap_or(DEFAULT_MAX_LAG_MS),
        })
    }

    /// Returns `ids` in their stored spelling, ascending.
    ///
    /// # Errors
    /// An id is invalid, or the list is empty, which would select every match.
    pub fn hook_ids(&self) -> Result<Vec<String>, InvalidField> {
        let Some(typed) = &self.ids else { return Ok(Vec::new()) };
        let ids: Option<Vec<String>> =
            typed.iter().map(|id| Some(HookId::parse_typed(id)?.to_string())).collect();
        let mut ids = ids.filter(|ids| (1..=MAX_IDS).contains(&ids.len())).ok_or_else(|| {
            InvalidField::new("ids", format!("must be a list of 1 to {MAX_IDS} hook ids"))
        })?;
        ids.sort_unstable();
        ids.dedup();
        Ok(ids)
    }

    /// A job would ignore a field of another kind, and send more than was requested.
    fn check_fields_of_kind(&self) -> Result<(), InvalidField> {
        let own: &[&str] = match self.kind {
            JobKind::Dlq => &["source_id id since until sinks"],
            JobKind::Archive => &["source_id from to sinks filter"],
            JobKind::Quarantine => &["source_id id since until force clock_error_ms"],
            JobKind::Lifecycle => &["since until tenant"],
            JobKind::Search => &[SEARCH_FIELDS],
            JobKind::Resend => &[SEARCH_FIELDS, "skipped"],
        };
        let lists = [COMMON_FIELDS].into_iter().chain(own.iter().copied());
        let allowed = Vec::from_iter(lists.flat_map(str::split_whitespace));

        let given = json!(self);
        let mut names = given.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        let Some(name) = names.find(|name| !allowed.contains(name)) else { return Ok(()) };
        let (kind, allowed) = (self.kind.as_str(), allowed.join(", "));
        Err(InvalidField::new(
            name,
            format!("is not a field of the kind {kind}, which has {allowed}"),
        ))
    }

    fn check_texts(&self) -> Result<(), InvalidField> {
        for (field, text) in [
            ("source_id", &self.source_id),
            ("id", &self.id),
            ("sink", &self.sink),
            ("to_sink", &self.to_sink),
            ("event_type", &self.event_type),
            ("key", &self.key),
            ("outcome", &self.outcome),
            ("status", &self.status),
            ("text", &self.text),
        ] {
            if text
                .as_ref()
                .is_some_and(|text| text.trim().is_empty() || text.len() > MAX_TEXT_BYTES)
            {
                let why = format!("must be a string of 1 to {MAX_TEXT_BYTES} bytes");
                return Err(InvalidField::new(field, why));
            }
        }

        for (field, name) in [("tenant", &self.tenant), ("tenant_id", &self.tenant_id)] {
            if name.as_deref().is_some_and(|name| !is_name(name)) {
                return Err(InvalidField::new(field, "must be 1 to 64 of A-Z a-z 0-9 _ -"));
            }
        }
        Ok(())
    }

    /// Returns `None` if `sinks` has an id, which only the job's source can resolve.
    fn sink_indexes(&self) -> Result<Option<Vec<u64>>, InvalidField> {
        let Some(sinks) = &self.sinks else { return Ok(None) };
        if !(1..=MAX_SINKS).contains(&sinks.len()) {
            let why = format!("must be a list of 1 to {MAX_SINKS} sink names or indexes");
            return Err(InvalidField::new("sinks", why));
        }

        let mut indexes: Option<Vec<u64>> = sinks.iter().map(NumberOrText::number).collect();
        if let Some(indexes) = &mut indexes {
            indexes.sort_unstable();
            indexes.dedup();
        }
        Ok(indexes)
    }
}

impl JobChange {
    /// # Errors
    /// The first invalid field.
    pub fn patch(&self) -> Result<JobPatch, InvalidField> {
        let state = self.state.map(|state| match state {
            RequestedState::Running => JobStatus::Running,
            RequestedState::Paused => JobStatus::Paused,
            RequestedState::Cancelled => JobStatus::Cancelled,
        });
        let max_lag_ms = checked_lag_ms(self.max_lag_ms.as_ref())?;
        Ok(JobPatch { state, rate: checked_rate(self.rate)?, max_lag_ms })
    }
}

impl NumberOrText {
    pub const fn number(&self) -> Option<u64> {
        if let Self::Number(number) = self { Some(*number) } else { None }
    }

    fn instant_ms(&self, now_ms: u64) -> Result<u64, String> {
        match self {
            Self::Number(ms) => instant_ms(&ms.to_string(), now_ms),
            Self::Text(text) => instant_ms(text, now_ms),
        }
    }
}

fn is_now(time: Option<&NumberOrText>) -> bool {
    matches!(time, Some(NumberOrText::Text(text)) if text.trim().eq_ignore_ascii_case("now"))
}

/// A text that is not a hook id is kept as it is.
fn stored_spelling(typed_id: &str) -> String {
    HookId::parse_typed(typed_id).map_or_else(|| typed_id.to_owned(), |id| id.to_string())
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

fn checked_rate(rate: Option<u64>) -> Result<Option<u64>, InvalidField> {
    rate.map(|rate| within("rate", rate, 1..=MAX_RATE)).transpose()
}

fn checked_lag_ms(lag: Option<&NumberOrText>) -> Result<Option<u64>, InvalidField> {
    let field = "max_lag_ms";
    let ms = match lag {
        None => return Ok(None),
        Some(NumberOrText::Number(ms)) => *ms,
        Some(NumberOrText::Text(text)) => {
            duration_ms(text).map_err(|why| InvalidField::new(field, why))?
        }
    };
    within(field, ms, MAX_LAG_MS).map(Some)
}

fn within(field: &str, number: u64, range: RangeInclusive<u64>) -> Result<u64, InvalidField> {
    if range.contains(&number) {
        return Ok(number);
    }
    let (least, most) = range.into_inner();
    Err(InvalidField::new(field, format!("must be an integer from {least} to {most}")))
}
