//! The actors' part of a configuration reload: the configured sources, the rate limits and the lifetimes.

use std::time::Duration;

use super::Admin;
use crate::api::ApiError;
use crate::dispatch::{SinkChoice, SinkRef};
use crate::edge::RateLimitsConfig;
use crate::edge::source_store::SourceStoreMsg;
use crate::lifecycle::LifecycleSink;
use crate::lifetimes::Lifetimes;
use crate::model::sink_change::{SinkChange, SinkEffect};
use crate::sources::Sources;

/// The tries to reach a source store that is restarting, and the wait after each.
const REBUILD_TRIES: usize = 50;
const REBUILD_WAIT: Duration = Duration::from_millis(100);

impl Admin {
    /// Returns the effects of a change to the sinks of a configured source. Reads the queue only if the change is ambiguous.
    ///
    /// # Errors
    /// The queue cannot be read.
    pub async fn sink_effects(
        &self,
        source_id: &str,
        change: &SinkChange<'_>,
    ) -> Result<Vec<SinkEffect>, ApiError> {
        let mut effects = change.possible_effects();
        if effects.iter().any(|effect| effect.is_ambiguous) {
            // Any tenant may have rows: the source may be shared, or may have had another owner.
            let tenants = self.tenants_with_rows().await?;
            effects = self.rows_of(tenants, source_id).await?.effects(change);
        }
        effects.extend(self.effects_on_jobs(source_id, change));
        Ok(effects)
    }

    /// Returns an effect for each replay job that selects a position which `change` gives to another sink.
    pub(super) fn effects_on_jobs(
        &self,
        source_id: &str,
        change: &SinkChange<'_>,
    ) -> Vec<SinkEffect> {
        let set = self.sources.table().now();
        let sinks = set.sources.get(source_id).into_iter().flat_map(|source| SinkRef::all(source));
        let replaced: Vec<_> = sinks.filter(|sink| change.replaces_position(sink.index)).collect();

        let mut effects = Vec::new();
        for job in self.replays.list().unwrap_or_default().into_iter().map(|view| view.job) {
            if job.state.is_live()
                && job.filter.source_id.as_deref().is_none_or(|id| id == source_id)
                && let Some(choice) = SinkChoice::of(&job)
                && let Some(sink) = replaced.iter().find(|sink| choice.has_position_of(sink))
            {
                let text = format!(
                    "this change puts another sink at sinks[{}], which the replay job {} selects. Cancel the job, or wait \
                     for its end",
                    sink.index, job.id
                );
                effects.push(SinkEffect { text, is_ambiguous: true });
            }
        }
        effects
    }

    /// Replaces the configured sources and rate limits. They survive the restart of any actor. A source that is the same
    /// `Arc` as before keeps its circuit breakers, and a limit that is unchanged keeps its bucket.
    pub fn reconfigure(&self, sources: &Sources, rate_limits: &RateLimitsConfig) {
        let table = self.sources.table();
        let limits = &self.limits;
        let before = table.now();
        table.publish_configured(sources);
        limits.reconfigure(rate_limits);

        for source in sources.iter() {
            if before.sources.get(&source.id).is_none_or(|old| old.rate_limit != source.rate_limit)
            {
                limits.reset_source(&source.id);
            }
        }
        self.dispatch.wake();
    }

    /// Replaces the lifetimes and, if they were built again, the sinks of lifecycle events.
    pub fn apply_reloaded(&self, lifetimes: Lifetimes, lifecycle: Option<Vec<LifecycleSink>>) {
        self.lifetimes.send_replace(lifetimes);
        if lifecycle.is_some() {
            self.lifecycle.rebuilt.send_replace(lifecycle);
        }
    }

    /// Builds the runtime sources again. Returns false if their actor is not running.
    pub async fn rebuild_stored_sources(&self) -> bool {
        for _ in 0..REBUILD_TRIES {
            if self.sources.slot().call(SourceStoreMsg::Rebuild).await.is_some() {
                return true;
            }
            tokio::time::sleep(REBUILD_WAIT).await;
        }
        false
    }
}
