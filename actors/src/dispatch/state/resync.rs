//! Resynchronizes the in-memory state with the store.

use tracing::{info, warn};

use super::DispatchState;
use crate::dispatch::settle::recover::{
    recover_claims, reset_future_rows, restore_markers, was_clock_set_back,
};
use crate::model::ops::Claimed;
use crate::ports::KvError;
use crate::store::not_settled;

/// Fixed, because operators filter logs by it.
const LOG_TARGET: &str = "ankusa_actors::dispatch::state::settling";

impl DispatchState {
    /// Reconciles memory with the store when they may disagree: at startup, and after a failed write. Returns false while
    /// that is not yet possible.
    pub(super) async fn resync(&mut self) -> Result<bool, KvError> {
        if self.writer.is_settled() {
            return Ok(true);
        }
        if !self.writer.can_settle() {
            return Ok(false);
        }
        self.writer.begin_settling().await?;

        // A batch that failed may have been applied. Its outcomes must not be written twice.
        let written = self.outcomes.forget_written(self.writer.store(), &mut self.inflight).await?;
        self.record_written(written);

        self.load_lineages().await?;

        // Load the leases first, so that their claims are not taken for orphans.
        let now_ms = self.clock.now_ms();
        self.reload_queues(now_ms).await?;
        let Self { writer, inflight, pull, .. } = self;
        let is_held = |claimed: &Claimed| {
            inflight.contains(&claimed.key()) || pull.leases.get(claimed.row()).is_some()
        };
        let recovered = recover_claims(writer, is_held, now_ms).await?;
        if recovered > 0 {
            info!(target: LOG_TARGET, recovered, "released orphaned claims; their deliveries are due again");
        }

        if !self.started {
            let is_set_back = was_clock_set_back(self.writer.store(), now_ms).await?;
            let longest_wait_ms = if is_set_back { 0 } else { self.longest_wait_ms() };
            self.reset_future_rows(now_ms, longest_wait_ms).await?;
            self.load_failing_periods()?;
            self.started = true;
        }
        let pauses = self.read_pauses().await?;
        self.adopt_pauses(pauses);

        // Memory matches the store again. The following turns look for anything else that was left unfinished.
        self.writer.settled();
        self.lanes.begin();
        self.sweep.begin();
        self.schedule.request_scan();
        Ok(true)
    }

    /// Like [`Self::resync`], for a request, which fails instead of waiting.
    pub(super) async fn require_resync(&mut self) -> Result<(), KvError> {
        if self.resync().await? { Ok(()) } else { Err(not_settled()) }
    }

    /// Runs once, at the first housekeeping. It scans without watermarks, so at startup, before compaction has dropped the
    /// previous process's tombstones, every delivery would wait for it to step over them.
    pub(super) async fn restore_markers(&mut self) -> Result<(), KvError> {
        if self.restored || self.housekeepings == 0 {
            return Ok(());
        }
        let Self { claims, schedule, pull, .. } = self;
        restore_markers(&mut self.writer, |due| {
            claims.record_due(due.tenant, due.at_ms);
            schedule.request_scan();
            pull.is_loaded = false;
        })
        .await?;

        // `reset_future_rows` finds rows through their markers, so its first run missed these.
        self.reset_future_rows(self.clock.now_ms(), self.longest_wait_ms()).await?;
        self.restored = true;
        Ok(())
    }

    /// The longest time for which the configuration lets a row wait.
    fn longest_wait_ms(&self) -> u64 {
        let longest_retry_ms =
            self.rules.retry.longest_wait_ms().max(self.targets.longest_retry_ms());
        self.args.config.longest_wait_ms().max(longest_retry_ms)
    }

    async fn reset_future_rows(
        &mut self,
        now_ms: u64,
        longest_wait_ms: u64,
    ) -> Result<(), KvError> {
        let horizon_ms = now_ms.saturating_add(longest_wait_ms);
        let pulled = reset_future_rows(&mut self.writer, now_ms, horizon_ms).await?;
        if pulled > 0 {
            warn!(target: LOG_TARGET, pulled, "the clock moved backwards; deliveries scheduled too far ahead are due now");
        }
        Ok(())
    }
}
