//! The selection of a search job: the criteria of `GET /v1/history`, and the sink that gets the matches.
//!
//! [`JobKind`] is released and cannot grow, so a search job is stored as an archive job with a [search](ReplayJob::search).
//! Like an archive job, it keeps the segments of its range from being deleted.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::history::{HistoryEntry, HistoryQuery, Outcome, parse_statuses};
use crate::model::filter::HookFilter;
use crate::model::ids::{HookId, is_name};
use crate::model::replay::{InvalidField, JobKind, JobSpec, ReplayJob};

/// The fields of a request that other kinds have too.
const COMMON_FIELDS: [&str; 6] = ["kind", "source_id", "since", "until", "rate", "max_lag_ms"];

/// The longest criterion, in bytes, and the most ids. Both are rewritten with every step of the job.
const MAX_TEXT_BYTES: usize = 1_024;
const MAX_IDS: usize = 100;

/// The node's search, which the admin API implements.
#[async_trait]
pub(crate) trait HookSearch: Send + Sync {
    /// Passes every match to `visit`, in any order and possibly twice. Returns false if hooks that may match were left out.
    async fn each_match(
        &self,
        query: HistoryQuery,
        filter: Option<HookFilter>,
        visit: &mut (dyn FnMut(HistoryEntry) + Send),
    ) -> Result<bool, String>;

    /// Returns `None` if history is off, or does not have the hook.
    async fn current_entry(&self, id: HookId) -> Result<Option<HistoryEntry>, String>;
}

/// The part of the selection that the job's filter has no fields for.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchCriteria {
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    event_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    sink: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    text: Option<String>,
    /// Restricts the job to these matches. Ascending.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    ids: Vec<String>,
    /// Restricts the job to the matches that are still meant for `to_sink`, and that it has never received.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) undelivered_only: bool,
    /// The id of the sink, in each hook's own source, that gets the hook.
    pub(super) to_sink: String,
    /// The node's time of the search whose result the caller has confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) searched_at: Option<u64>,
}

impl SearchCriteria {
    /// Parses a request of the kind `search`, from which the payload filter has been removed.
    pub(crate) fn parse(
        mut request: Map<String, Value>,
        now_ms: u64,
    ) -> Result<(JobSpec, Self), InvalidField> {
        let fields = &mut request;
        let sink = take_text(fields, "sink")?;
        let to_sink = take_text(fields, "to_sink")?.or_else(|| sink.clone());
        let criteria = Self {
            tenant_id: take_text(fields, "tenant_id")?,
            event_type: take_text(fields, "event_type")?,
            key: take_text(fields, "key")?,
            outcome: take_text(fields, "outcome")?,
            status: take_text(fields, "status")?,
            text: take_text(fields, "text")?,
            ids: take_ids(fields)?,
            undelivered_only: take_as(fields, "undelivered_only", "a boolean", Value::as_bool)?
                .unwrap_or(false),
            searched_at: take_as(fields, "searched_at", "a non-negative integer", Value::as_u64)?
                .map(|at_ms| at_ms.min(now_ms)),
            to_sink: to_sink
                .ok_or_else(|| InvalidField::new("to_sink", "is required, unless sink is given"))?,
            sink,
        };
        criteria.query()?;

        if let Some(name) = request.keys().find(|name| !COMMON_FIELDS.contains(&name.as_str())) {
            return Err(InvalidField::new(name, "is not a field of the kind search"));
        }

        // The rest has the form of a request for dead letters, whose range is optional too.
        request.insert("kind".to_owned(), json!(JobKind::Dlq));
        let mut spec = JobSpec::parse(&Value::Object(request), now_ms, 0)?;
        spec.kind = JobKind::Archive;
        spec.filter.from = spec.filter.since.take();
        spec.filter.to = spec.filter.until.take();
        Ok((spec, criteria))
    }

    /// Returns `None` for a job of another kind, or if the stored search is invalid.
    pub(super) fn of(job: &ReplayJob) -> Option<Self> {
        serde_json::from_value(job.search()?).ok()
    }

    pub(crate) const fn has_text(&self) -> bool {
        self.text.is_some()
    }

    pub(super) fn names_tenant(&self, tenant: &str) -> bool {
        self.tenant_id.as_deref() == Some(tenant)
    }

    pub(super) fn admits(&self, id: HookId) -> bool {
        self.ids.is_empty() || self.ids.iter().any(|wanted| wanted == id.as_str())
    }

    /// Whether the request has the id of this match.
    pub(super) fn names(&self, id: HookId) -> bool {
        self.ids.iter().chain(&self.key).any(|named| named == id.as_str())
    }

    /// Whether the request has no other id than that of this match.
    pub(super) fn names_only(&self, id: HookId) -> bool {
        self.names(id) && self.ids.len() <= 1
    }

    /// Whether the job has a list of ids, and each of them passes `test`.
    pub(super) fn lists_only(&self, test: impl Fn(HookId) -> bool) -> bool {
        !self.ids.is_empty() && self.ids.iter().all(|id| HookId::parse(id).is_some_and(&test))
    }

    /// Returns the query, without the source and the times of the job's filter.
    pub(super) fn query(&self) -> Result<HistoryQuery, InvalidField> {
        if self.tenant_id.as_deref().is_some_and(|tenant| !is_name(tenant)) {
            return Err(InvalidField::new("tenant_id", "must be 1 to 64 of A-Z a-z 0-9 _ -"));
        }
        let outcome = self.outcome.as_deref().map(|name| {
            let all = Outcome::ALL.map(Outcome::as_str).join(", ");
            Outcome::parse(name)
                .ok_or_else(|| InvalidField::new("outcome", format!("must be one of {all}")))
        });
        let statuses = self.status.as_deref().map(parse_statuses).transpose();

        // The ids contain their times, which spare the search the rest of history.
        let time_of = |id: &String| Some(HookId::parse(id)?.at_ms());
        Ok(HistoryQuery {
            since_ms: self.ids.first().and_then(time_of),
            until_ms: self.ids.last().and_then(time_of),
            tenant_id: self.tenant_id.clone(),
            event_type: self.event_type.clone(),
            key: self.key.clone(),
            outcome: outcome.transpose()?,
            sink: self.sink.clone(),
            statuses: statuses.map_err(|why| InvalidField::new("status", why))?,
            text: self.text.clone(),
            ..HistoryQuery::default()
        })
    }
}

fn take_as<T>(
    request: &mut Map<String, Value>,
    name: &str,
    expected: &str,
    read: fn(&Value) -> Option<T>,
) -> Result<Option<T>, InvalidField> {
    let value = request.shift_remove(name).filter(|value| !value.is_null());
    let invalid = || InvalidField::new(name, format!("must be {expected}"));
    value.map(|value| read(&value).ok_or_else(invalid)).transpose()
}

fn take_text(request: &mut Map<String, Value>, name: &str) -> Result<Option<String>, InvalidField> {
    match request.shift_remove(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::String(text)) if !text.trim().is_empty() && text.len() <= MAX_TEXT_BYTES => {
            Ok(Some(text))
        }
        Some(_) => {
            Err(InvalidField::new(name, format!("must be a string of 1 to {MAX_TEXT_BYTES} bytes")))
        }
    }
}

/// Rejects an empty list, which would select every match.
fn take_ids(request: &mut Map<String, Value>) -> Result<Vec<String>, InvalidField> {
    let Some(value) = request.shift_remove("ids").filter(|value| !value.is_null()) else {
        return Ok(Vec::new());
    };
    let list = value.as_array().filter(|list| (1..=MAX_IDS).contains(&list.len()));
    let hook_id = |id: &Value| Some(HookId::parse_typed(id.as_str()?)?.to_string());
    let ids: Option<Vec<String>> = list.and_then(|list| list.iter().map(hook_id).collect());
    let mut ids = ids.ok_or_else(|| {
        InvalidField::new("ids", format!("must be a list of 1 to {MAX_IDS} hook ids"))
    })?;
    ids.sort_unstable();
    ids.dedup();
    Ok(ids)
}
