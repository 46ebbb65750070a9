//! The selection of a job of the kind `resend` or `search`: the criteria of `GET /v1/history`, and the sink that gets the matches.

use std::ops::{ControlFlow, Range};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use crate::archive::FoundHook;
use crate::history::queued::QueuedPage;
use crate::history::{HistoryEntry, HistoryQuery, Outcome, parse_statuses};
use crate::model::bulk::{Criterion, SearchTerms, Selection};
use crate::model::filter::HookFilter;
use crate::model::ids::{HookId, Seq};
use crate::model::replay::{InvalidField, JobKind, JobRequest, ReplayJob};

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
    ) -> Result<bool, SearchFailed>;

    /// Returns up to `limit` matches that have a waiting delivery or a dead letter, among the hooks with these seqs.
    async fn queued_matches(
        &self,
        query: HistoryQuery,
        seqs: Range<Seq>,
        limit: usize,
    ) -> Result<QueuedPage, SearchFailed>;

    /// Returns the current deliveries of a hook, from history or else from the queue.
    async fn state_of(&self, hook: &FoundHook) -> Result<HistoryEntry, SearchFailed>;

    /// Whether a hook has more than `known` deliveries in history. Without history, whether it has an unfinished one.
    async fn exceeds_deliveries(
        &self,
        hook: &FoundHook,
        known: usize,
    ) -> Result<bool, SearchFailed>;

    /// Returns the entry of each hook, or `None` if history is off or does not have it.
    async fn current_entries(
        &self,
        ids: Vec<HookId>,
    ) -> Result<Vec<Option<HistoryEntry>>, SearchFailed>;
}

/// A search could not read the store or the archive. A job shows the cause, and tries again.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
pub(crate) struct SearchFailed {
    pub(crate) cause: String,
}

/// The stored form of a job's search and options, for which the job's filter has no fields.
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

/// Everything that a job selects by.
pub(super) struct JobSearch {
    pub(super) criteria: SearchCriteria,
    pub(super) selection: Selection,
    /// The selection as a search. Only `ids` remains to be applied to its matches.
    pub(super) query: HistoryQuery,
    pub(super) filter: Option<HookFilter>,
}

impl JobSearch {
    pub(super) fn of(job: &ReplayJob) -> Result<Self, InvalidField> {
        let criteria = SearchCriteria::of(job);
        let criteria =
            criteria.ok_or_else(|| InvalidField::new("search", "is stored in an invalid form"))?;
        let selection = criteria.selection(job)?;
        let query = query_of(&selection)?;

        let filter = selection.filter.as_ref().map(HookFilter::parse).transpose();
        let filter = filter.map_err(|why| InvalidField::new("filter", why.to_string()))?;
        Ok(Self { criteria, selection, query, filter })
    }

    pub(super) fn admits(&self, id: HookId) -> bool {
        self.selection.admits_id(id.as_str())
    }

    pub(super) const fn has_ids(&self) -> bool {
        !self.selection.ids.is_empty()
    }

    /// Whether the request has the id of this match.
    pub(super) fn names(&self, id: HookId) -> bool {
        (self.has_ids() && self.admits(id)) || self.query.names(id)
    }

    /// Whether the job has a list of ids, and each of them passes `test`.
    pub(super) fn lists_only(&self, test: impl Fn(HookId) -> bool) -> bool {
        self.has_ids() && self.selection.ids.iter().all(|id| HookId::parse(id).is_some_and(&test))
    }
}

fn query_of(selection: &Selection) -> Result<HistoryQuery, InvalidField> {
    let SearchTerms { event_type, key, outcome, statuses, text } = selection.search.clone();
    let outcome = outcome.map(|name| {
        let all = Outcome::ALL.map(Outcome::as_str).join(", ");
        Outcome::parse(&name)
            .ok_or_else(|| InvalidField::new("outcome", format!("must be one of {all}")))
    });

    // The ids contain their times, which spare the search the rest of history.
    let time_of = |id: &String| Some(HookId::parse(id)?.at_ms());
    let ends = [selection.until_ms, selection.ids.last().and_then(time_of)];
    Ok(HistoryQuery {
        since_ms: selection.since_ms.max(selection.ids.first().and_then(time_of)),
        until_ms: ends.into_iter().flatten().min(),
        source_id: selection.source_id.clone(),
        tenant_id: selection.tenant_id.clone(),
        event_type,
        key,
        outcome: outcome.transpose()?,
        sink: selection.sinks.first().cloned(),
        statuses,
        text,
        ..HistoryQuery::default()
    })
}

impl SearchCriteria {
    /// Reads the search of a request. `draft` has its other fields.
    pub(crate) fn of_request(
        request: &JobRequest,
        draft: &ReplayJob,
        keeps_history: bool,
    ) -> Result<Self, InvalidField> {
        let mut criteria = Self {
            tenant_id: request.tenant_id.clone(),
            event_type: request.event_type.clone(),
            key: request.key.clone(),
            outcome: request.outcome.clone(),
            sink: request.sink.clone(),
            status: request.status.clone(),
            text: request.text.clone(),
            ids: request.hook_ids()?,
            undelivered_only: request.undelivered_only.unwrap_or(false),
            skipped: request.skipped.unwrap_or(false),
            to_sink: request.to_sink.clone(),
            keep_dead_letters: request.keep_dead_letters.unwrap_or(false),
            searched_at: request.searched_at.map(|at_ms| at_ms.min(draft.created_at_ms)),
            resend: None,
        };
        let selection = criteria.selection(draft)?;
        let query = query_of(&selection)?;

        if criteria.skipped {
            criteria.complete_skipped(&selection)?;
        } else if request.kind == JobKind::Resend {
            criteria.complete_resend(&selection, &query, keeps_history)?;
        } else {
            criteria.complete_search(&selection, keeps_history)?;
        }
        Ok(criteria)
    }

    /// Returns the selection of `job`, whose search this is.
    fn selection(&self, job: &ReplayJob) -> Result<Selection, InvalidField> {
        let statuses = self.status.as_deref().map(parse_statuses).transpose();
        let search = SearchTerms {
            event_type: self.event_type.clone(),
            key: self.key.clone(),
            outcome: self.outcome.clone(),
            statuses: statuses.map_err(|why| InvalidField::new("status", why))?,
            text: self.text.clone(),
        };
        Ok(Selection {
            ids: self.ids.clone(),
            tenant_id: self.tenant_id.clone(),
            source_id: job.filter.source_id.clone(),
            sinks: Vec::from_iter(self.sink.clone()),
            since_ms: job.filter.from,
            until_ms: [job.filter.to, job.upto_ms].into_iter().flatten().min(),
            search,
            filter: job.payload_filter.clone(),
            ..Selection::default()
        })
    }

    fn complete_search(
        &mut self,
        selection: &Selection,
        keeps_history: bool,
    ) -> Result<(), InvalidField> {
        self.to_sink = self.to_sink.take().or_else(|| self.sink.clone());
        if self.to_sink.is_none() {
            return Err(InvalidField::new("to_sink", "is required, unless sink is given"));
        }
        if !keeps_history && !reads_payloads(selection) {
            return Err(InvalidField::new("kind", "search requires history, a text or a filter"));
        }
        Ok(())
    }

    fn complete_skipped(&mut self, selection: &Selection) -> Result<(), InvalidField> {
        let applies = |it| {
            matches!(it, Criterion::Source | Criterion::Sinks | Criterion::Since | Criterion::Until)
        };
        if self.undelivered_only || self.to_sink.is_some() || !selection.criteria().all(applies) {
            let why = "can be combined only with source_id, sink, since and until";
            return Err(InvalidField::new("skipped", why));
        }
        self.resend = Some(MatchOrigin::Search);
        Ok(())
    }

    fn complete_resend(
        &mut self,
        selection: &Selection,
        query: &HistoryQuery,
        keeps_history: bool,
    ) -> Result<(), InvalidField> {
        if selection.criteria().next().is_none() && !self.undelivered_only {
            let why = "resend needs a selection, such as since or outcome";
            return Err(InvalidField::new("kind", why));
        }

        // Without history, only the queue knows which hooks are undelivered.
        let needs_queue = query.wants_unfinished() || (self.undelivered_only && !keeps_history);
        if needs_queue && !reads_payloads(selection) {
            self.resend = Some(MatchOrigin::Queue);
            return Ok(());
        }

        self.resend = Some(MatchOrigin::Search);
        if !keeps_history && !query.wants_unfinished() {
            if query.outcome.is_some() || query.statuses.is_some() {
                let field = if query.outcome.is_some() { "outcome" } else { "status" };
                let why = "requires history, except for the outcomes dead, retrying and pending";
                return Err(InvalidField::new(field, why));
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

    pub(super) fn names_tenant(&self, tenant: &str) -> bool {
        self.tenant_id.as_deref() == Some(tenant)
    }
}

const fn reads_payloads(selection: &Selection) -> bool {
    selection.filter.is_some() || selection.search.text.is_some()
}
