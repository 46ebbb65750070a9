//! The health of the sinks, and the requests to pause and resume their deliveries.

use tracing::info;

use super::Admin;
use crate::api::ApiError;
use crate::api::deliveries::{PausedSinks, PullQueueReport, SinkEntry, SinkList};
pub use crate::dispatch::inspect::backlog::Backlog;
use crate::dispatch::{Pauses, SinkRef, SinkSelection};
use crate::health::{Probe, SinkFacts};
pub use crate::health::{SinkReport, SinkStatus};
use crate::sources::{Found, SourceSet};

fn sink_entry(sink: &SinkStatus, selected: Option<u64>, now_ms: u64) -> SinkEntry {
    let health = sink.health.as_ref();
    let failure = health.and_then(|health| health.last_failure.as_ref());
    let oldest_ms = sink.backlog.and_then(|backlog| backlog.oldest_ms);
    SinkEntry {
        source_id: sink.source_id.clone(),
        tenant_id: sink.tenant_id.clone(),
        sink: sink.sink_id.clone(),
        kind: sink.kind.to_owned(),
        destination: sink.destination.clone(),
        destination_name: sink.destination_name.clone(),
        state: sink.state(),
        paused_at: sink.paused_at_ms,
        breaker: health.map(|health| health.breaker.to_owned()),
        reduced_concurrency: health.and_then(|health| health.reduced_concurrency),
        backlog: sink.backlog.map(|backlog| backlog.rows),
        oldest_age_ms: oldest_ms.map(|at_ms| now_ms.saturating_sub(at_ms)),
        consecutive_failures: health.map(|health| health.consecutive_failures),
        recent: health.and_then(|health| health.recent.describe()),
        last_success_at: health.and_then(|health| health.last_success_ms),
        last_error_at: failure.map(|failure| failure.at_ms),
        last_error: failure.map(|failure| failure.error.clone()),
        last_response: failure.and_then(|failure| failure.response.clone()),
        pull: sink.queue().map(|queue| PullQueueReport {
            leases: queue.leases,
            waiting_requests: queue.waiting_requests,
            last_poll_at: queue.last_poll_ms,
            expired: queue.expired,
        }),
        selected,
        dead: sink.backlog.map(|backlog| backlog.dead),
        attention: sink.attention.iter().map(|kind| kind.name().to_owned()).collect(),
    }
}

/// The selected sinks; at least one.
pub(super) fn selected_sinks<'a>(
    set: &'a SourceSet,
    only: &SinkSelection,
) -> Result<Vec<SinkRef<'a>>, ApiError> {
    let source = match set.find(&only.source_id) {
        Found::Source(source) => source,
        Found::Unknown => return Err(ApiError::SourceNotFound { message: None }),
        Found::Unreadable => {
            return Err(ApiError::store_unavailable("the source cannot be read"));
        }
    };
    let sinks: Vec<_> = SinkRef::all(source).filter(|sink| sink.matches(&only.sink_id)).collect();
    if sinks.is_empty() {
        let sinks = SinkRef::all(source).map(|sink| sink.id()).collect();
        return Err(ApiError::SinkNotFound { sinks });
    }
    Ok(sinks)
}

impl Admin {
    /// The state of every sink, in order of source id and position.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn sink_report(&self) -> Result<SinkReport, ApiError> {
        self.report_sinks(true).await
    }

    /// The sinks of [`Self::sink_report`] without their backlogs, whose count can be slow.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn sink_states(&self) -> Result<Vec<SinkStatus>, ApiError> {
        Ok(self.report_sinks(false).await?.sinks)
    }

    async fn report_sinks(&self, with_backlogs: bool) -> Result<SinkReport, ApiError> {
        let set = self.sources()?;
        let pauses = Pauses::read(&self.store).await?;
        let facts = SinkFacts::read(&self.health, with_backlogs).await;
        Ok(facts.report(&set, &pauses, self.clock.now_ms()))
    }

    /// `GET /v1/sinks`: the sinks of one source, of the sources that one tenant owns, or of all.
    ///
    /// # Errors
    /// The source does not exist, or the store cannot be read.
    pub async fn sinks(
        &self,
        source_id: Option<&str>,
        tenant_id: Option<&str>,
    ) -> Result<SinkList, ApiError> {
        let set = self.sources()?;
        if source_id.is_some_and(|id| matches!(set.find(id), Found::Unknown)) {
            return Err(ApiError::SourceNotFound { message: None });
        }

        // Without the pauses, every state could be wrong.
        Pauses::read(&self.store).await?;
        let health = self.check(Probe::Skip).await;

        let report = &health.sinks;
        let sinks = report.sinks.iter().filter(|sink| {
            source_id.is_none_or(|id| id == sink.source_id)
                && tenant_id.is_none_or(|id| id == sink.tenant_id)
        });
        let sinks: Vec<_> =
            sinks.map(|sink| sink_entry(sink, health.selected(sink), health.now_ms)).collect();
        Ok(SinkList { sinks, backlog_counted_at: report.counted_at_ms })
    }

    /// Pauses or resumes sinks, and returns the source's sinks that are paused afterwards. The response waits for an
    /// fsync. The pause of a source that no longer exists can be ended too.
    ///
    /// # Errors
    /// After `dispatch_unavailable` or a store error, repeat the call.
    pub async fn set_paused(
        &self,
        only: SinkSelection,
        is_paused: bool,
    ) -> Result<PausedSinks, ApiError> {
        self.must_dispatch()?;
        let store = &self.store;
        let set = self.sources()?;
        let before = Pauses::read(store).await?;

        // Ending all pauses of a source skips the lookup, because the source may no longer exist.
        let is_whole_source = only.sink_id.is_empty();
        let ends_all = !is_paused && is_whole_source && before.has_source(&only.source_id);
        let mut sinks = only.clone();
        if !ends_all {
            let selected = selected_sinks(&set, &only)?;
            if !is_whole_source {
                // Store the name of a sink that was selected by position, so that the pause follows it.
                sinks.sink_id = selected.first().map(SinkRef::id).unwrap_or_default();
            }
        }

        let generation = store.state().generation;
        self.dispatch.set_paused(sinks, is_paused).await?;
        self.sync_since(generation).await?;
        let source = &only.source_id;
        let sink_id = if is_whole_source { None } else { Some(&only.sink_id) };
        info!(%source, sink_id, "deliveries {} by an operator", if is_paused { "paused" } else { "resumed" });

        let after = Pauses::read(store).await?;
        let all = set.sources.get(source).into_iter().flat_map(|source| SinkRef::all(source));
        let paused = all.filter(|sink| after.paused_at(*sink).is_some()).map(|sink| sink.id());
        Ok(PausedSinks { source_id: source.clone(), paused: paused.collect() })
    }
}
