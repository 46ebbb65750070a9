//! The selection of a job of the kind `resend` or `search`: the criteria of `GET /v1/history`, and the sink that gets the matches.

use std::ops::{ControlFlow, Range};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::archive::FoundHook;
use crate::history::queued::QueuedPage;
use crate::history::{HistoryEntry, HistoryQuery, Outcome, parse_statuses};
use crate::model::filter::HookFilter;
use crate::model::ids::{HookId, Seq, is_name};
use crate::model::replay::{InvalidField, JobFilter, JobKind, JobSpec, ReplayJob};

/// The fields of a request that other kinds have too.
const COMMON_FIELDS: [&str; 6] = ["kind", "source_id", "since", "until", "rate", "max_lag_ms"];

/// The longest criterion, in bytes, and the most ids. Both are rewritten with every step of the job.
const MAX_TEXT_BYTES: usize = 1_024;
const MAX_IDS: usize = 1_000;

/// Gets each match of a search, and can end the search.
pub(crate) type MatchVisitor<'a> = dyn FnMut(HistoryEntry) -> ControlFlow<()> + Send + 'a;

/// The node's search, which the admin API implements.
#[async_trait]
pub(crate) trait HookSearch: Send + Sync {
    /// Passes every match to `visit`, in any order and possibly twice. Returns false if hooks that may match were left out.
    async fn each_match(
        &self,
        query: HistoryQuery,
        filter: Option<HookFilter>,
        visit: &mut MatchVisitor<'_>,
    ) -> Result<bool, String>;

    /// Returns up to `limit` matches that have a waiting delivery or a dead letter, among the hooks with these seqs.
    async fn queued_matches(
        &self,
        query: HistoryQuery,
        seqs: Range<Seq>,
        limit: usize,
    ) -> Result<QueuedPage, String>;

    /// Returns the current deliveries of a hook, from history or else from the queue.
    async fn state_of(&self, hook: &FoundHook) -> Result<HistoryEntry, String>;

    /// Whether a hook has more than `known` deliveries in history. Without history, whether it has an unfinished one.
    async fn exceeds_deliveries(&self, hook: &FoundHook, known: usize) -> Result<bool, String>;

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
    /// No sink gets a copy of a hook that it may have received.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) undelivered_only: bool,
    /// The job sends the [skipped deliveries](crate::store::skipped), instead of the matches of a search.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) skipped: bool,
    /// The id of the sink, in each hook's own source, that gets the hook.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) to_sink: Option<String>,
    /// `to_sink` gets copies, and takes over the dead letters of `sink` only if that sink has been removed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) keep_dead_letters: bool,
    /// The node's time of the search whose result the caller has confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) searched_at: Option<u64>,
    /// `None` for the kind `search`. Release 0.5.0 rejects this field, and so never runs such a job by its own rules.
    #[serde(skip_serializing_if = "Option::is_none")]
    resend: Option<MatchOrigin>,
}

/// The place in which a job of the kind `resend` finds its hooks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum MatchOrigin {
    Search,
    Queue,
}

/// The facts outside of its fields that decide how a request is read.
#[derive(Clone, Copy)]
pub(crate) struct SearchContext {
    pub(crate) now_ms: u64,
    pub(crate) keeps_history: bool,
    /// The request had a payload filter.
    pub(crate) has_filter: bool,
}

/// Everything that a job selects by.
pub(super) struct JobSearch {
    pub(super) criteria: SearchCriteria,
    /// With the source and the times of the job's filter.
    pub(super) query: HistoryQuery,
    pub(super) filter: Option<HookFilter>,
}

impl JobSearch {
    pub(super) fn of(job: &ReplayJob) -> Result<Self, String> {
        let criteria = SearchCriteria::of(job).ok_or("the stored search is invalid")?;
        let mut query = criteria.query().map_err(|error| error.to_string())?;
        query.source_id.clone_from(&job.filter.source_id);
        query.since_ms = query.since_ms.max(job.filter.from);
        query.until_ms = [query.until_ms, job.filter.to, job.upto_ms].into_iter().flatten().min();

        let filter = job.payload_filter.as_ref().map(HookFilter::parse);
        Ok(Self { criteria, query, filter: filter.transpose().map_err(|error| error.to_string())? })
    }
}

impl SearchCriteria {
    /// Parses a request from which the payload filter has been removed.
    pub(crate) fn parse(
        mut request: Map<String, Value>,
        context: SearchContext,
    ) -> Result<(JobSpec, Self), InvalidField> {
        let now_ms = context.now_ms;
        let is_resend = request.get("kind").is_some_and(|kind| kind == JobKind::Resend.as_str());
        let kind = if is_resend { JobKind::Resend } else { JobKind::Search };

        let fields = &mut request;
        let mut criteria = Self {
            sink: take_text(fields, "sink")?,
            to_sink: take_text(fields, "to_sink")?,
            tenant_id: take_text(fields, "tenant_id")?,
            event_type: take_text(fields, "event_type")?,
            key: take_text(fields, "key")?,
            outcome: take_text(fields, "outcome")?,
            status: take_text(fields, "status")?,
            text: take_text(fields, "text")?,
            ids: take_ids(fields)?,
            undelivered_only: take_as(fields, "undelivered_only", "a boolean", Value::as_bool)?
                .unwrap_or(false),
            keep_dead_letters: take_as(fields, "keep_dead_letters", "a boolean", Value::as_bool)?
                .unwrap_or(false),
            skipped: is_resend
                && take_as(fields, "skipped", "a boolean", Value::as_bool)?.unwrap_or(false),
            searched_at: take_as(fields, "searched_at", "a non-negative integer", Value::as_u64)?
                .map(|at_ms| at_ms.min(now_ms)),
            resend: None,
        };
        criteria.query()?;

        if let Some(name) = request.keys().find(|name| !COMMON_FIELDS.contains(&name.as_str())) {
            return Err(InvalidField::new(
                name,
                format!("is not a field of the kind {}", kind.as_str()),
            ));
        }

        // The rest has the form of a request for dead letters, whose range is optional too.
        request.insert("kind".to_owned(), json!(JobKind::Dlq));
        let mut spec = JobSpec::parse(&Value::Object(request), now_ms, 0)?;
        spec.kind = kind;
        spec.filter.from = spec.filter.since.take();
        spec.filter.to = spec.filter.until.take();

        if criteria.skipped {
            criteria.complete_skipped(context)?;
        } else if is_resend {
            criteria.complete_resend(&spec, context)?;
        } else {
            criteria.complete_search(context)?;
        }
        Ok((spec, criteria))
    }

    fn complete_search(&mut self, context: SearchContext) -> Result<(), InvalidField> {
        self.to_sink = self.to_sink.take().or_else(|| self.sink.clone());
        if self.to_sink.is_none() {
            return Err(InvalidField::new("to_sink", "is required, unless sink is given"));
        }
        if !context.keeps_history && !context.has_filter && self.text.is_none() {
            return Err(InvalidField::new("kind", "search requires history, a text or a filter"));
        }
        Ok(())
    }

    fn complete_skipped(&mut self, context: SearchContext) -> Result<(), InvalidField> {
        let of_sink = HistoryQuery { sink: self.sink.clone(), ..HistoryQuery::default() };
        let has_other_option =
            context.has_filter || self.undelivered_only || self.to_sink.is_some();
        if has_other_option || self.query()? != of_sink {
            let why = "can be combined only with source_id, sink, since and until";
            return Err(InvalidField::new("skipped", why));
        }
        self.resend = Some(MatchOrigin::Search);
        Ok(())
    }

    fn complete_resend(
        &mut self,
        spec: &JobSpec,
        context: SearchContext,
    ) -> Result<(), InvalidField> {
        let query = self.query()?;
        let selects_all = query == HistoryQuery::default()
            && spec.filter == JobFilter::default()
            && !(context.has_filter || self.undelivered_only);
        if selects_all {
            return Err(InvalidField::new(
                "kind",
                "resend needs a selection, such as since or outcome",
            ));
        }

        // Without history, only the queue knows which hooks are undelivered.
        let needs_queue =
            query.wants_unfinished() || (self.undelivered_only && !context.keeps_history);
        if needs_queue && !context.has_filter && self.text.is_none() {
            self.resend = Some(MatchOrigin::Queue);
            return Ok(());
        }

        self.resend = Some(MatchOrigin::Search);
        if !context.keeps_history && !query.wants_unfinished() {
            if query.outcome.is_some() || query.statuses.is_some() {
                let field = if query.outcome.is_some() { "outcome" } else { "status" };
                return Err(InvalidField::new(
                    field,
                    "requires history, except for the outcomes dead and retrying",
                ));
            }
            // No record shows which sinks had a hook, so the sink's current filter decides.
            self.to_sink = self.to_sink.take().or(self.sink.take());
        }
        Ok(())
    }

    /// Returns `None` for a job of another kind, or if the stored search is invalid.
    pub(super) fn of(job: &ReplayJob) -> Option<Self> {
        serde_json::from_value(job.search.clone()?).ok()
    }

    pub(super) const fn is_resend(&self) -> bool {
        self.resend.is_some()
    }

    pub(super) fn reads_queue(&self) -> bool {
        self.resend == Some(MatchOrigin::Queue)
    }

    /// Returns the sink without which the job would skip its remaining hooks.
    pub(super) fn receiving_sink(&self) -> Option<&str> {
        self.to_sink.as_deref().or(self.sink.as_deref().filter(|_| !self.reads_queue()))
    }

    pub(super) const fn has_ids(&self) -> bool {
        !self.ids.is_empty()
    }

    pub(super) const fn has_id_count(&self, count: u64) -> bool {
        self.has_ids() && self.ids.len() as u64 == count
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

    /// Whether the job has a list of ids, and each of them passes `test`.
    pub(super) fn lists_only(&self, test: impl Fn(HookId) -> bool) -> bool {
        !self.ids.is_empty() && self.ids.iter().all(|id| HookId::parse(id).is_some_and(&test))
    }

    /// Returns the query, without the source and the times of the job's filter.
    fn query(&self) -> Result<HistoryQuery, InvalidField> {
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
