//! Counts the backlog of each sink on request, for `ctl sinks` and the gauges.
//!
//! A count reads every unfinished row. So that a large backlog costs a bounded share of a core, a slow count is reused
//! for a multiple of its duration, and callers that cannot wait get the previous one. An unchanged store is not read again.
//!
//! * **Owns:** the time of the next count, and the store's writes at the last one. The last count survives a crash.
//! * **Talks to:** the store.
//! * **Supervised by:** `services`, one_for_one.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::dispatch::inspect::backlog::Backlogs;
use crate::ports::Clock;
use crate::store::{Changes, StoreHandle};
use crate::supervision::{Crash, Slot, told_to_crash};

/// A count that takes longer than this is slow.
const SLOW: Duration = Duration::from_millis(100);

/// A slow count is reused for this multiple of its duration.
const REUSE_FACTOR: u32 = 20;

pub enum BacklogCounterMsg {
    /// Count, unless the last count can be reused, and then reply.
    Count(RpcReplyPort<()>),
    /// Panic, for a drill.
    Crash,
}

impl Crash for BacklogCounterMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

/// Cheap to clone; survives restarts.
#[derive(Clone, Default)]
pub struct BacklogHandle {
    slot: Slot<BacklogCounterMsg>,
    last: watch::Sender<Option<Arc<Backlogs>>>,
}

impl BacklogHandle {
    pub fn slot(&self) -> &Slot<BacklogCounterMsg> {
        &self.slot
    }

    /// Waits up to `limit` for a new count, and returns the latest one that has succeeded.
    pub(crate) async fn latest(&self, limit: Duration) -> Option<Arc<Backlogs>> {
        let _ = timeout(limit, self.slot.call(BacklogCounterMsg::Count)).await;
        self.last.borrow().clone()
    }
}

#[derive(Clone)]
pub struct BacklogCounterArgs {
    pub clock: Arc<dyn Clock>,
    pub store: StoreHandle,
    pub handle: BacklogHandle,
}

pub struct BacklogCounterState {
    args: BacklogCounterArgs,
    next_count: Instant,
    /// Read before the last count that succeeded.
    counted: Option<Changes>,
}

pub struct BacklogCounter;

impl Actor for BacklogCounter {
    type Msg = BacklogCounterMsg;
    type State = BacklogCounterState;
    type Arguments = BacklogCounterArgs;

    async fn pre_start(
        &self,
        _: ActorRef<BacklogCounterMsg>,
        args: BacklogCounterArgs,
    ) -> Result<BacklogCounterState, ActorProcessingErr> {
        Ok(BacklogCounterState { args, next_count: Instant::now(), counted: None })
    }

    async fn handle(
        &self,
        _: ActorRef<BacklogCounterMsg>,
        message: BacklogCounterMsg,
        state: &mut BacklogCounterState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            BacklogCounterMsg::Count(reply) => {
                if Instant::now() >= state.next_count {
                    state.count().await;
                }
                let _ = reply.send(());
            }
            BacklogCounterMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl BacklogCounterState {
    async fn count(&mut self) {
        let BacklogCounterArgs { clock, store, handle } = &self.args;
        let (began, now_ms, changes) = (Instant::now(), clock.now_ms(), store.changes());
        if self.counted == Some(changes) {
            handle.last.send_modify(|last| {
                last.iter_mut().for_each(|last| Arc::make_mut(last).counted_at_ms = now_ms);
            });
            return;
        }
        // The store reports its own failures.
        if let Ok(counted) = store.read_snapshot(move |store| Backlogs::count(store, now_ms)).await
        {
            handle.last.send_replace(Some(Arc::new(counted)));
            self.counted = Some(changes);
        }
        let took = began.elapsed();
        if took > SLOW {
            self.next_count = Instant::now() + took * REUSE_FACTOR;
        }
    }
}
