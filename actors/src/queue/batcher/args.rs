//! The Batcher's arguments. This is the only file of `queue` that imports from `dispatch`: the public field
//! [`BatcherArgs::dispatch`] has that type in the released API.

use tokio::time::Instant;

use super::BatcherHandle;
use crate::dispatch::DispatchHandle;
use crate::model::value_version::ValueVersion;
use crate::queue::config::BatcherConfig;
use crate::queue::writer_handle::WriterHandle;

#[derive(Clone)]
pub(crate) struct BatcherArgs {
    pub config: BatcherConfig,
    pub version: ValueVersion,
    pub handle: BatcherHandle,
    /// Read only for its linger request.
    pub dispatch: DispatchHandle,
    pub writer: WriterHandle,
}

impl BatcherArgs {
    /// The time at which a batch that starts at `now` is submitted: later than `now` while deliveries lack CPU.
    pub(super) fn linger_until(&self, now: Instant) -> Instant {
        self.dispatch.snapshot().linger.map_or(now, |linger| linger.until(now))
    }
}
