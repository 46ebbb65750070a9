//! Runs replays between the other turns of dispatch.

use super::DispatchState;
use crate::dispatch::replay::{Replaying, Revived};
use crate::dispatch::{ReplayChunk, ReplayStep};
use crate::model::ids::HookId;
use crate::ports::{Event, KvError};
use crate::store::not_settled;

impl DispatchState {
    /// Makes a chunk of dead letters pending again.
    pub(in crate::dispatch) async fn replay(
        &mut self,
        step: &ReplayStep,
    ) -> Result<ReplayChunk, KvError> {
        if !self.settle().await? {
            return Err(not_settled());
        }
        let now_ms = self.clock.now_ms();
        let replaying = Replaying {
            store: self.writer.store(),
            version: self.args.version,
            now_ms,
            new_id: HookId::v7(now_ms, self.args.entropy.bits()),
        };
        let Revived { chunk, ops, tenants } = replaying.step(step).await?;
        // Record this before the write: a write that fails may still have been applied.
        self.lanes.rejoined(ops.marked_lanes());
        self.promoted(tenants, now_ms);
        self.writer.apply(ops.finish()).await?;
        self.args.events.emit(&Event::Replayed { rows: chunk.moved });
        Ok(chunk)
    }
}
