//! Runs operator requests (evict, expedite) between the other turns of dispatch.

use super::DispatchState;
use crate::dispatch::operator::evict::evict;
use crate::dispatch::operator::expedite::expedite;
use crate::dispatch::{DlqSize, EvictStep, PullStep};
use crate::ports::KvError;

impl DispatchState {
    /// Deletes dead letters whose hooks are archived.
    pub(in crate::dispatch) async fn evict(
        &mut self,
        step: &EvictStep,
    ) -> Result<DlqSize, KvError> {
        self.require_resync().await?;
        let at_ms = self.clock.shown_ms(self.clock.now_ms());
        let sources = self.args.sources.now();
        let events = self.args.events.as_ref();
        evict(&mut self.writer, self.audit.as_ref(), step, &sources, at_ms, events).await
    }

    /// Makes a chunk of a source's rows due now.
    pub(in crate::dispatch) async fn expedite(
        &mut self,
        step: &PullStep,
    ) -> Result<Option<Vec<u8>>, KvError> {
        self.require_resync().await?;
        let now_ms = self.clock.now_ms();
        let chunk = expedite(&mut self.writer, step, now_ms).await?;
        if chunk.has_moved_rows {
            self.claims.record_due(step.tenant, now_ms);
            self.schedule.request_scan();
        }
        Ok(chunk.next)
    }
}
