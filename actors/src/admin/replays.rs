//! `/v1/replays`: creates, lists and changes replay jobs.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use serde::Deserialize;
use serde_json::{Value, json};

use super::Admin;
use super::resend::excluded;
use crate::api::ApiError;
use crate::api::replays::{Replay, ReplayFilter, ReplayList};
use crate::dispatch::{Pauses, SinkRef};
use crate::history::SearchScope;
use crate::model::filter::HookFilter;
use crate::model::ids::HookId;
use crate::model::pause::PauseKey;
use crate::model::replay::{
    InvalidField, JobChange, JobKind, JobRequest, MAX_LIVE_JOBS, NumberOrText, ReplayJob,
};
use crate::replay::{
    Created, Exclusion, JobDeliveries, JobView, ReplayError, ResendInputs, ResendPlan,
    SearchCriteria, StillWaiting, draft_job, plan_resend, take_retried,
};
use crate::sources::Found;

/// The longest payload filter, in bytes of JSON. It is rewritten with every step of the job.
const MAX_FILTER_BYTES: usize = 8_192;

impl From<InvalidField> for ApiError {
    fn from(InvalidField { field, message }: InvalidField) -> Self {
        Self::invalid_because(field, message)
    }
}

impl From<ReplayError> for ApiError {
    fn from(error: ReplayError) -> Self {
        let message = error.to_string();
        match error {
            ReplayError::NotFound => Self::ReplayNotFound,
            ReplayError::Finished(state) => Self::ReplayFinished { state: state.as_str().into() },
            ReplayError::TooMany => Self::TooManyReplays { max: MAX_LIVE_JOBS, message },
            ReplayError::Unavailable(_) => Self::StoreUnavailable { message },
        }
    }
}

#[derive(Debug)]
pub struct StartedReplay {
    pub job: Replay,
    /// False if a live job already had this kind and filter.
    pub is_new: bool,
}

impl Admin {
    /// Creates a job, unless a live one has the same kind and filter. The request's `filter` must not be YAML text.
    ///
    /// # Errors
    /// The request is invalid, the node lacks a role, too many jobs are live, or the store is failing.
    pub async fn create_replay(&self, request: &JobRequest) -> Result<StartedReplay, ApiError> {
        let draft = self.draft(request)?;

        let mut missing = Vec::new();
        let mut fleet = None;
        if draft.kind == JobKind::Archive {
            let coverage = self.health.coverage();
            missing = coverage.gaps(SearchScope::Archive, received(&draft)).await?;
            fleet = coverage.of_fleet(SearchScope::Archive, received(&draft), &mut missing).await?;
        }

        let Created { job, is_new } = self.replays.create_like(draft).await?;
        let job = Replay { missing, fleet, ..describe(JobView { job, waiting: None }) };
        Ok(StartedReplay { job, is_new })
    }

    /// Checks a request, and creates nothing.
    ///
    /// # Errors
    /// Those of [`Self::create_replay`].
    pub fn check_replay(&self, request: &JobRequest) -> Result<(), ApiError> {
        self.replays.check_room(&self.draft(request)?)?;
        Ok(())
    }

    /// Checks the request for a job of the kind `resend`, and counts what the job would do.
    ///
    /// # Errors
    /// Those of [`Self::create_replay`].
    pub async fn plan_resend(&self, request: &JobRequest) -> Result<ResendPlan, ApiError> {
        let draft = self.draft(request)?;
        let jobs = self.replays.check_room(&draft)?;
        let times = received(&draft);

        let node = ResendInputs { search: self, store: &self.store, archive: &self.archive };
        let plan = plan_resend(node, &self.sources.table().now(), draft, &jobs).await?;

        let coverage = self.health.coverage();
        let fleet = coverage.of_fleet(SearchScope::Unfinished, times, &mut Vec::new()).await?;
        Ok(ResendPlan { fleet, ..plan })
    }

    /// Checks a request, and returns its job without an id.
    fn draft(&self, request: &JobRequest) -> Result<ReplayJob, ApiError> {
        self.must_dispatch()?;
        let now_ms = self.clock.now_ms();
        let mut draft = ReplayJob {
            created_at_ms: now_ms,
            clock_error_ms: request.clock_error_ms,
            ..draft_job(request.spec(now_ms, self.archive_delay_ms())?)
        };
        draft.payload_filter = request.filter.as_ref().map(checked_payload_filter).transpose()?;
        draft.sink_ids = self.sink_ids(request)?;

        match request.kind {
            JobKind::Lifecycle if !self.audit.publishes() => {
                let why = "lifecycle requires lifecycle.sinks in the node's configuration";
                return Err(ApiError::invalid_because("kind", why));
            }
            JobKind::Dlq | JobKind::Lifecycle => {}
            JobKind::Search | JobKind::Resend => {
                let criteria = SearchCriteria::of_request(request, &draft, self.keeps_history())?;
                draft.search = Some(json!(criteria));
            }
            JobKind::Quarantine => self.must_be_edge()?,
            JobKind::Archive => {
                self.must_be_edge()?;
                self.archive()?;
            }
        }
        Ok(draft)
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

    /// Returns the sorted ids of the sinks in the field `sinks`, unless it has only indexes.
    fn sink_ids(&self, request: &JobRequest) -> Result<Option<Vec<String>>, ApiError> {
        let sinks = request.sinks.as_deref().unwrap_or_default();
        if sinks.iter().all(|sink| sink.number().is_some()) {
            return Ok(None);
        }
        let source_id = request.source_id.as_deref().ok_or_else(|| {
            ApiError::invalid_because("sinks", "a sink's name requires source_id (ctl: --source)")
        })?;

        let ids: Result<BTreeSet<_>, _> =
            sinks.iter().map(|sink| self.find_sink("sinks", source_id, sink)).collect();
        Ok(Some(Vec::from_iter(ids?)))
    }

    /// Returns the id of a source's sink, given its id or its index. An error is reported for the request's `field`.
    pub(super) fn find_sink(
        &self,
        field: &str,
        source_id: &str,
        wanted: &NumberOrText,
    ) -> Result<String, ApiError> {
        let set = self.sources.table().now();
        let source = match set.find(source_id) {
            Found::Source(source) => source,
            Found::Unknown => {
                let why = format!("the source {source_id:?} does not exist");
                return Err(ApiError::invalid_because(field, why));
            }
            Found::Unreadable => {
                return Err(excluded(Exclusion::SourceUnreadable(source_id.to_owned())));
            }
        };

        let is_wanted = |sink: &SinkRef<'_>| match wanted {
            NumberOrText::Text(id) => !id.is_empty() && sink.matches(id),
            NumberOrText::Number(index) => *index == sink.index as u64,
        };
        SinkRef::all(source).find(is_wanted).map(|sink| sink.id()).ok_or_else(|| {
            let ids = Vec::from_iter(SinkRef::all(source).map(|sink| sink.id())).join(", ");
            let why =
                format!("the source {source_id:?} has no sink {}, only: {ids}", json!(wanted));
            ApiError::invalid_because(field, why)
        })
    }

    /// Lists the jobs, newest first.
    ///
    /// # Errors
    /// The node does not run the role `dispatch`, or has not read the jobs yet.
    pub fn replays(&self) -> Result<ReplayList, ApiError> {
        self.must_dispatch()?;
        Ok(ReplayList { replays: self.replays.list()?.into_iter().map(describe).collect() })
    }

    /// # Errors
    /// There is no such job, or those of [`Self::replays`].
    pub fn replay_job(&self, id: &str) -> Result<Replay, ApiError> {
        self.must_dispatch()?;
        Ok(describe(self.replays.get(job_id(id)?)?))
    }

    /// Clears the counts of waits for a paused sink in each job whose sources no longer have one. A job has counted them when it
    /// queued its hooks, and they stay as they are if the store cannot be read.
    pub async fn clear_ended_pauses(&self, jobs: &mut [Replay]) {
        let Ok(pauses) = Pauses::read(&self.store).await else { return };
        for job in jobs {
            let source_id = job.filter.source_id.as_ref();
            let applies =
                |id: &String| id == PauseKey::DESTINATIONS || source_id.is_none_or(|own| own == id);
            if !pauses.sources().any(applies) {
                job.paused_deliveries = job.paused_deliveries.and(Some(0));
                job.still_waiting = job.still_waiting.map(|it| StillWaiting { pause: 0, ..it });
            }
        }
    }

    /// Pauses, resumes or cancels a job, or changes its pace.
    ///
    /// # Errors
    /// The change is invalid, the job has finished, or those of [`Self::replay_job`].
    pub async fn update_replay(&self, id: &str, change: &JobChange) -> Result<Replay, ApiError> {
        self.must_dispatch()?;
        let patch = change.patch()?;
        let job = self.replays.update(job_id(id)?, patch).await?;
        Ok(describe(JobView { job, waiting: None }))
    }
}

/// The receive times of the hooks of an archive job or a search.
fn received(job: &ReplayJob) -> RangeInclusive<u64> {
    job.filter.from.unwrap_or(0)..=job.filter.to.unwrap_or(u64::MAX)
}

fn checked_payload_filter(filter: &Value) -> Result<Value, ApiError> {
    HookFilter::parse(filter).map_err(|why| ApiError::invalid_because("filter", why))?;
    if filter.to_string().len() > MAX_FILTER_BYTES {
        let why = format!("must be at most {MAX_FILTER_BYTES} bytes of JSON");
        return Err(ApiError::invalid_because("filter", why));
    }
    Ok(filter.clone())
}

fn job_id(text: &str) -> Result<HookId, ApiError> {
    HookId::parse_typed(text).ok_or(ApiError::ReplayNotFound)
}

fn describe(view: JobView) -> Replay {
    let JobView { mut job, waiting } = view;
    let retried = take_retried(&mut job.counts);
    let deliveries = JobDeliveries::take_from(&mut job.counts);
    let still_waiting =
        StillWaiting::take_from(&mut job.counts).remaining(&job.counts, deliveries, retried);
    let is_resend = job.kind == JobKind::Resend;

    let waiting = waiting.map(|(wait, error)| match error {
        Some(error) => format!("{}: {error}", wait.as_str()),
        None => wait.as_str().to_owned(),
    });
    Replay {
        id: job.id.to_string(),
        kind: job.kind,
        state: job.state,
        // A search is stored as JSON. A job whose search is corrupt selects nothing, and reports that in `waiting`.
        filter: ReplayFilter::deserialize(job.selection()).unwrap_or_default(),
        rate: job.rate,
        max_lag_ms: job.max_lag_ms,
        created_at: job.created_at_ms,
        updated_at: job.updated_at_ms,
        finished_at: job.finished_at_ms,
        unit: job.kind.unit(),
        counts: job.counts,
        queued_deliveries: deliveries.queued,
        paused_deliveries: job.kind.has_search().then_some(deliveries.paused),
        retried: is_resend.then_some(retried),
        still_waiting: is_resend.then_some(still_waiting),
        waiting,
        error: job.error,
        missing: Vec::new(),
        fleet: None,
    }
}
