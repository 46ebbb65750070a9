//! `/v1/replays`: creates, lists and changes replay jobs. `POST /v1/hooks/{id}/redeliver` replays one hook.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::Admin;
use crate::api::ApiError;
use crate::archive::{FoundHook, HookLocation};
use crate::dispatch::{SinkChoice, SinkRef};
use crate::history::{CoveredNodes, SearchScope, Unreadable};
use crate::model::filter::HookFilter;
use crate::model::ids::HookId;
use crate::model::reason::INTERACTIVE;
use crate::model::replay::{
    InvalidField, JobCounts, JobKind, JobPatch, JobSpec, JobStatus, ReplayJob,
};
use crate::model::reply::ONLY_BY_ID;
use crate::queue::ReplayEncoder;
use crate::replay::{
    CheckedCopy, CopyError, CopyRequest, CopySender, Created, Exclusion, JobView, KnownDeliveries,
    RETRIED, ReplayError, SearchContext, SearchCriteria, StillWaiting, draft_job,
};
use crate::sources::Found;

/// The reason that a replay request failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayRequestError {
    #[error(transparent)]
    Admin(#[from] ApiError),
    #[error(transparent)]
    Invalid(#[from] InvalidField),
    #[error(transparent)]
    Job(#[from] ReplayError),
    /// The hook cannot be redelivered: the reason's code, and an explanation.
    #[error("{1}")]
    NotRedeliverable(&'static str, &'static str),
}

/// The longest payload filter, in bytes of JSON. It is rewritten with every step of the job.
const MAX_FILTER_BYTES: usize = 8_192;

pub(super) type ReplayResult<T = Value> = Result<T, ReplayRequestError>;

impl Admin {
    /// Creates a job from a JSON request. Returns it, and whether it is new: a live job with the same kind and filter is
    /// returned instead of a second one. If the archive lacks part of its range, the job has the member `missing`.
    ///
    /// # Errors
    /// See [`ReplayRequestError`].
    pub async fn create_replay(&self, request: &Value) -> ReplayResult<(Value, bool)> {
        let draft = self.parse_job_request(request)?;

        let mut missing = Vec::new();
        let mut fleet = None;
        if draft.kind == JobKind::Archive {
            let times = draft.filter.from.unwrap_or(0)..=draft.filter.to.unwrap_or(u64::MAX);
            let coverage = self.health.coverage();
            let gaps = coverage.gaps(SearchScope::Archive, times.clone()).await;
            missing = gaps.map_err(ApiError::from)?;
            let nodes = coverage.of_fleet(SearchScope::Archive, times, &mut missing).await;
            fleet = nodes.map_err(ApiError::from)?;
        }

        let Created { job, is_new } = self.replays.create_like(draft).await?;
        let reply = JobReply { missing, fleet, ..describe(JobView { job, waiting: None }) };
        Ok((json!(reply), is_new))
    }

    /// Checks a request like [`Self::create_replay`], and creates nothing.
    ///
    /// # Errors
    /// See [`ReplayRequestError`].
    pub fn check_replay(&self, request: &Value) -> ReplayResult<()> {
        Ok(self.replays.check_room(&self.parse_job_request(request)?)?)
    }

    pub(super) fn parse_job_request(&self, request: &Value) -> ReplayResult<ReplayJob> {
        self.must_dispatch()?;
        let is_search = JobKind::of_request(request).is_some_and(JobKind::has_search);
        if let Some(fields) = request.as_object().filter(|_| is_search) {
            return self.parse_search_request(fields.clone());
        }
        let delay_ms = self.archive_delay_ms();

        // Remove or rewrite the fields that `JobSpec` does not know, and then parse the rest.
        let mut request = request.clone();
        let option = take_payload_filter(&mut request)?.or(take_clock_error(&mut request)?);
        let sink_ids = self.resolve_sinks(&mut request)?;
        let mut spec = JobSpec::parse(&request, self.clock.now_ms(), delay_ms)?;
        if sink_ids.is_some() {
            spec.filter.sinks = None;
        }

        match spec.kind {
            JobKind::Lifecycle if !self.audit.publishes() => {
                let message = "lifecycle requires lifecycle.sinks in the node's configuration";
                return Err(InvalidField::new("kind", message).into());
            }
            JobKind::Dlq | JobKind::Lifecycle | JobKind::Search | JobKind::Resend => {}
            JobKind::Quarantine => self.must_be_edge()?,
            JobKind::Archive => {
                self.must_be_edge()?;
                self.archive()?;
            }
        }
        Ok(draft_job(spec, option, sink_ids))
    }

    fn parse_search_request(&self, mut request: Map<String, Value>) -> ReplayResult<ReplayJob> {
        let filter = request.shift_remove("filter").filter(|filter| !filter.is_null());
        let filter = filter.map(checked_payload_filter).transpose()?;
        let context = SearchContext {
            now_ms: self.clock.now_ms(),
            keeps_history: self.keeps_history(),
            has_filter: filter.is_some(),
        };
        let (spec, criteria) = SearchCriteria::parse(request, context)?;

        Ok(ReplayJob { search: Some(json!(criteria)), ..draft_job(spec, filter, None) })
    }

    /// The least time by which the range of an archive job must end before now, so that its hooks are archived.
    fn archive_delay_ms(&self) -> u64 {
        // With the role storage, the job's first step archives the backlog, so its range can end now.
        if self.settings.roles.storage {
            return 0;
        }
        let Ok(archive) = self.archive() else { return 0 };
        let config = archive.config();
        config.roll_ms.saturating_add(config.interval_ms)
    }

    /// Returns the sorted ids of the sinks in the field `sinks`, unless it has only indexes. Leaves their indexes in the
    /// field, so that it is validated like any other.
    fn resolve_sinks(&self, request: &mut Value) -> ReplayResult<Option<Vec<String>>> {
        let source_id = request["source_id"].as_str().map(str::to_owned);
        let Some(sinks) = request.get_mut("sinks").and_then(Value::as_array_mut) else {
            return Ok(None);
        };
        if !sinks.iter().any(Value::is_string) {
            return Ok(None);
        }
        let source_id = source_id.ok_or_else(|| {
            InvalidField::new("sinks", "a sink's name requires source_id (ctl: --source)")
        })?;

        let mut ids = BTreeSet::new();
        for sink in sinks {
            let (index, id) = self.find_sink("sinks", &source_id, sink)?;
            *sink = json!(index);
            ids.insert(id);
        }
        Ok(Some(ids.into_iter().collect()))
    }

    /// Returns the index and the id of a source's sink, given either. An error is reported for the request's `field`.
    pub(super) fn find_sink(
        &self,
        field: &str,
        source_id: &str,
        wanted: &Value,
    ) -> ReplayResult<(usize, String)> {
        let set = self.sources.table().now();
        let source = match set.find(source_id) {
            Found::Source(source) => source,
            Found::Unknown => {
                let why = format!("the source {source_id:?} does not exist");
                return Err(InvalidField::new(field, why).into());
            }
            Found::Unreadable => {
                return Err(excluded(Exclusion::SourceUnreadable(source_id.to_owned())));
            }
        };

        let is_wanted = |sink: &SinkRef<'_>| match wanted.as_str() {
            Some(id) => !id.is_empty() && sink.matches(id),
            None => wanted.as_u64() == Some(sink.index as u64),
        };
        if let Some(sink) = SinkRef::all(source).find(is_wanted) {
            return Ok((sink.index, sink.id()));
        }

        let ids: Vec<String> = SinkRef::all(source).map(|sink| sink.id()).collect();
        let why =
            format!("the source {source_id:?} has no sink {wanted}, only: {}", ids.join(", "));
        Err(InvalidField::new(field, why).into())
    }

    /// Lists the jobs, newest first.
    ///
    /// # Errors
    /// See [`ReplayRequestError`].
    pub fn replays(&self) -> ReplayResult {
        self.must_dispatch()?;
        let jobs: Vec<_> = self.replays.list()?.into_iter().map(describe).collect();
        Ok(json!({"replays": jobs}))
    }

    /// # Errors
    /// See [`ReplayRequestError`].
    pub fn replay_job(&self, id: &str) -> ReplayResult {
        self.must_dispatch()?;
        Ok(json!(describe(self.replays.get(job_id(id)?)?)))
    }

    /// Pauses, resumes or cancels a job, or changes its pace.
    ///
    /// # Errors
    /// See [`ReplayRequestError`].
    pub async fn update_replay(&self, id: &str, request: &Value) -> ReplayResult {
        self.must_dispatch()?;
        let patch = JobPatch::parse(request)?;
        let job = self.replays.update(job_id(id)?, patch).await?;
        Ok(json!(describe(JobView { job, waiting: None })))
    }

    /// Durably queues a copy of an accepted hook for the current sinks of its source.
    ///
    /// # Errors
    /// See [`ReplayRequestError`].
    pub async fn redeliver(&self, hook: &FoundHook) -> ReplayResult {
        self.redeliver_to(hook, None).await
    }

    /// Like [`Self::redeliver`], and only to the sink `sink_id`, if it is given.
    ///
    /// # Errors
    /// See [`ReplayRequestError`].
    pub async fn redeliver_to(&self, hook: &FoundHook, sink_id: Option<&str>) -> ReplayResult {
        self.redeliver_as(hook, sink_id, true).await
    }

    /// Like [`Self::redeliver_to`]. Without `is_by_hand`, the hook is one of many, and is left out if it is interactive.
    pub async fn redeliver_as(
        &self,
        hook: &FoundHook,
        sink_id: Option<&str>,
        is_by_hand: bool,
    ) -> ReplayResult {
        let copy = self.copy_request(hook, sink_id, is_by_hand)?;
        let replay_id = copy.encoder.replay_id;

        // This request is not safe to repeat, so it must not time out behind a step of the Replayer.
        let sender = CopySender {
            cpu: &self.cpu,
            sources: self.sources.table(),
            committer: &self.committer.clone(),
            audit: Some(&self.audit),
        };
        redelivery_response(hook, replay_id, sender.send(copy).await)
    }

    /// Like [`Self::redeliver_as`], unless the hook [has more deliveries](Self::has_more_deliveries) than `known_deliveries`.
    pub async fn redeliver_once(
        &self,
        hook: &FoundHook,
        sink_id: Option<&str>,
        is_by_hand: bool,
        known_deliveries: usize,
    ) -> ReplayResult {
        let copy = self.copy_request(hook, sink_id, is_by_hand)?;
        let replay_id = copy.encoder.replay_id;

        let known = KnownDeliveries { hook: hook.clone(), count: known_deliveries };
        match self.replays.redeliver(known, copy, self.audit.clone()).await? {
            CheckedCopy::Attempted(sent) => redelivery_response(hook, replay_id, sent),
            CheckedCopy::AlreadyResent => {
                let message = "the hook has a delivery that known_deliveries does not count";
                Err(ReplayRequestError::NotRedeliverable("already_resent", message))
            }
        }
    }

    /// Validates a redelivery, and assigns its replay id.
    fn copy_request(
        &self,
        hook: &FoundHook,
        sink_id: Option<&str>,
        is_by_hand: bool,
    ) -> ReplayResult<CopyRequest> {
        self.must_dispatch()?;
        if hook.location == HookLocation::Quarantine {
            let message = "the hook is quarantined; release it with a replay job of kind quarantine \
                           (ctl: quarantine release --id)";
            return Err(ReplayRequestError::NotRedeliverable("quarantined", message));
        }

        let hook = hook.envelope.clone();
        let replay_id = HookId::v7(self.clock.now_ms(), self.entropy.bits());
        let encoder = ReplayEncoder { replay_id, version: self.settings.value_version, is_by_hand };
        let sinks = match sink_id {
            Some(wanted) => {
                let (_, id) = self.find_sink("sink", &hook.source_id, &json!(wanted))?;
                Some(SinkChoice::one(&id))
            }
            None => None,
        };
        Ok(CopyRequest { hook, encoder, sinks })
    }
}

/// Logs a redelivery that is queued, and returns its response. `sent` has the number of its deliveries.
fn redelivery_response(
    hook: &FoundHook,
    replay_id: HookId,
    sent: Result<u64, CopyError>,
) -> ReplayResult {
    let deliveries = sent.map_err(not_copied)?;
    let id = hook.envelope.id;
    tracing::info!(replay = %replay_id, hook = %id, deliveries, "hook queued for redelivery");
    Ok(json!({"id": id.as_str(), "replay_id": replay_id.as_str(), "deliveries": deliveries}))
}

fn not_copied(error: CopyError) -> ReplayRequestError {
    let message = match error {
        CopyError::Excluded(why) => return excluded(why),
        CopyError::NotEncoded => "a background task failed; nothing was queued",
        CopyError::NotAudited => "the audit trail cannot be written; nothing was queued",
        CopyError::NotConfirmed => {
            "the store did not confirm the commit; it may be failing or full"
        }
    };
    ReplayError::Unavailable(message.to_owned()).into()
}

/// Removes a field that only jobs of this kind have. Returns `None` if it is null or absent, or for another kind.
fn take_field(request: &mut Value, kind: JobKind, name: &str) -> Option<Value> {
    if request["kind"] != kind.as_str() {
        return None;
    }
    request.as_object_mut()?.shift_remove(name).filter(|value| !value.is_null())
}

/// Removes and checks the field `filter` of a request for an archive job. For other kinds it stays an unknown field.
fn take_payload_filter(request: &mut Value) -> Result<Option<Value>, InvalidField> {
    take_field(request, JobKind::Archive, "filter").map(checked_payload_filter).transpose()
}

fn checked_payload_filter(filter: Value) -> Result<Value, InvalidField> {
    HookFilter::parse(&filter).map_err(|why| InvalidField::new("filter", why.to_string()))?;
    if filter.to_string().len() > MAX_FILTER_BYTES {
        let message = format!("must be at most {MAX_FILTER_BYTES} bytes of JSON");
        return Err(InvalidField::new("filter", message));
    }
    Ok(filter)
}

/// Removes and validates the field `clock_error_ms` of a quarantine job.
fn take_clock_error(request: &mut Value) -> Result<Option<Value>, InvalidField> {
    let name = "clock_error_ms";
    match take_field(request, JobKind::Quarantine, name) {
        None => Ok(None),
        Some(error_ms) if error_ms.is_u64() => Ok(Some(error_ms)),
        Some(_) => Err(InvalidField::new(name, "must be a non-negative integer")),
    }
}

fn job_id(text: &str) -> Result<HookId, ReplayError> {
    HookId::parse_typed(text).ok_or(ReplayError::NotFound)
}

pub(super) fn excluded(why: Exclusion) -> ReplayRequestError {
    match why {
        Exclusion::Skipped(reason) => {
            ReplayRequestError::NotRedeliverable(reason.as_str(), reason.explanation())
        }
        Exclusion::Interactive => ReplayRequestError::NotRedeliverable(INTERACTIVE, ONLY_BY_ID),
        Exclusion::SourceUnreadable(id) => {
            ReplayError::Unavailable(format!("the source {id:?} cannot be read")).into()
        }
    }
}

/// A job, as the admin API returns it. Times are Unix milliseconds.
#[derive(Debug, Serialize, Deserialize)]
pub struct JobReply {
    pub id: String,
    pub kind: String,
    pub state: JobStatus,
    pub filter: Value,
    rate: u64,
    max_lag_ms: u64,
    pub created_at: u64,
    updated_at: u64,
    finished_at: Option<u64>,
    #[serde(flatten)]
    pub counts: JobCounts,
    /// The waiting deliveries that a job of the kind `resend` has made due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retried: Option<u64>,
    /// For the same kind, the matches that had to wait when the job reached them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub still_waiting: Option<StillWaiting>,
    pub waiting: Option<String>,
    pub error: Option<String>,
    /// The gaps of the archive. Only the response to the job's creation has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Unreadable>,
    /// The nodes whose hooks an archive job covers, in the same response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fleet: Option<CoveredNodes>,
}

fn describe(view: JobView) -> JobReply {
    let JobView { mut job, waiting } = view;
    let retried = job.counts.skipped_by.remove(RETRIED).unwrap_or(0);
    job.counts.skipped = job.counts.skipped.saturating_sub(retried);
    let still_waiting = StillWaiting::take_from(&mut job.counts);
    let is_resend = job.kind == JobKind::Resend;

    let waiting = waiting.map(|(wait, error)| match error {
        Some(error) => format!("{}: {error}", wait.as_str()),
        None => wait.as_str().to_owned(),
    });
    JobReply {
        id: job.id.to_string(),
        kind: job.kind.as_str().to_owned(),
        state: job.state,
        filter: job.selection(),
        rate: job.rate,
        max_lag_ms: job.max_lag_ms,
        created_at: job.created_at_ms,
        updated_at: job.updated_at_ms,
        finished_at: job.finished_at_ms,
        retried: is_resend.then_some(retried),
        still_waiting: is_resend.then_some(still_waiting),
        counts: job.counts,
        waiting,
        error: job.error,
        missing: Vec::new(),
        fleet: None,
    }
}
