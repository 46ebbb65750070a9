//! Resynchronizes the in-memory state with the store. This is distinct from settling a row, which decides its outcome.

use tracing::{info, warn};

use super::DispatchState;
use crate::dispatch::recover::{pull_back, recover_claims, restore_markers};
use crate::ports::KvError;

impl DispatchState {
    /// Reconciles memory with the store when they may disagree: at startup, and after a failed write. Returns false while
    /// that is not yet possible.
    pub(super) async fn settle(&mut self) -> Result<bool, KvError> {
        if self.writer.is_settled() {
            return Ok(true);
        }
        if !self.writer.can_settle() {
            return Ok(false);
        }
        let written = self.outcomes.forget_written(self.writer.store(), &mut self.held).await?;
        self.written(written);
        let now_ms = self.clock.now_ms();
        let recovered = recover_claims(&mut self.writer, &self.held, now_ms).await?;
        if recovered > 0 {
            info!(recovered, "released orphaned claims; their deliveries are due again");
        }
        if !self.started {
            self.pull_back(now_ms).await?;
            self.started = true;
        }
        self.writer.settled();
        self.lanes.begin();
        self.sweep.begin();
        self.look = true;
        Ok(true)
    }

    /// Runs once, at the first housekeeping. It scans without floors, so at startup, before compaction has dropped the
    /// previous process's tombstones, every delivery would wait for it to step over them.
    pub(super) async fn restore_markers(&mut self) -> Result<(), KvError> {
        if self.restored || self.housekeepings == 0 {
            return Ok(());
        }
        let (claims, look) = (&mut self.claims, &mut self.look);
        restore_markers(&mut self.writer, |due| {
            claims.put(due.tenant, due.at_ms);
            *look = true;
        })
        .await?;
        // `pull_back` finds rows through their markers, so its first run missed these.
        self.pull_back(self.clock.now_ms()).await?;
        self.restored = true;
        Ok(())
    }

    async fn pull_back(&mut self, now_ms: u64) -> Result<(), KvError> {
        let horizon_ms = now_ms.saturating_add(self.args.config.longest_wait_ms());
        let pulled = pull_back(&mut self.writer, now_ms, horizon_ms).await?;
        if pulled > 0 {
            warn!(
                pulled,
                "the clock moved backwards; deliveries scheduled too far ahead are due now"
            );
        }
        Ok(())
    }
}
