//! Counts the backlog of each sink and the quarantine of each source on request, for the health.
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

use crate::dispatch::SinkRef;
use crate::dispatch::inspect::backlog::{Backlog, Backlogs, CountScope};
use crate::edge::QuarantineHandle;
use crate::model::units::millis;
use crate::ports::Clock;
use crate::sources::{SourceSet, SourceTable};
use crate::store::{Changes, StoreHandle};
use crate::supervision::{Crash, Slot, told_to_crash};

/// A count that takes longer than this is slow.
const SLOW: Duration = Duration::from_millis(100);

/// The longest wait of a request for a new count.
const COUNT_WAIT: Duration = Duration::from_secs(2);

/// The longest wait for a new count while counts are slow.
const WAIT_WHILE_SLOW: Duration = Duration::from_millis(10);

/// A count that is due and has not finished within this time is overdue.
const OVERDUE: Duration = Duration::from_secs(60);

/// A slow count is reused for this multiple of its duration.
const REUSE_FACTOR: u32 = 20;

pub(crate) enum BacklogCounterMsg {
    /// Count, unless the last count can be reused, and then reply.
    Count(RpcReplyPort<()>),
    /// Panic, for a drill.
    Crash,
    /// Count now, and then reply.
    Recount(RpcReplyPort<()>),
}

impl Crash for BacklogCounterMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone, Default)]
struct LastCount {
    /// The last count that succeeded.
    counted: Option<Arc<Backlogs>>,
    /// The time until which it is reused, if it was slow.
    reused_until: Option<Instant>,
    /// The error of the last count, if it failed.
    error: Option<String>,
}

/// Cheap to clone; survives restarts.
#[derive(Clone, Default)]
pub struct BacklogHandle {
    slot: Slot<BacklogCounterMsg>,
    last: watch::Sender<LastCount>,
    quarantine: Option<QuarantineHandle>,
    sources: Option<SourceTable>,
    late_after: Duration,
}

impl BacklogHandle {
    pub(crate) fn slot(&self) -> &Slot<BacklogCounterMsg> {
        &self.slot
    }

    /// Returns the handle for the actor's arguments.
    pub(crate) fn measuring(
        &self,
        quarantine: &QuarantineHandle,
        sources: &SourceTable,
        late_after: Duration,
    ) -> Self {
        Self {
            quarantine: Some(quarantine.clone()),
            sources: Some(sources.clone()),
            late_after,
            ..self.clone()
        }
    }

    /// Replaces even a slow count, and waits up to `limit` for that.
    pub(crate) async fn recount(&self, limit: Duration) {
        let _ = timeout(limit, self.slot.call(BacklogCounterMsg::Recount)).await;
    }

    /// Requests a new count, and returns the latest one that has succeeded. Waits up to `limit`, unless counts are slow.
    pub(crate) async fn latest(&self, limit: Duration) -> Option<Arc<Backlogs>> {
        let is_slow = self.last.borrow().reused_until.is_some();
        let limit = if is_slow { WAIT_WHILE_SLOW } else { limit };
        let _ = timeout(limit, self.slot.call(BacklogCounterMsg::Count)).await;
        self.last.borrow().counted.clone()
    }

    /// Returns the backlog of a current sink from a new count. Returns `None` if the sink or the count is missing.
    pub async fn of_sink(
        &self,
        sources: &SourceSet,
        source_id: &str,
        sink_id: &str,
    ) -> Option<Backlog> {
        let source = sources.sources.get(source_id)?;
        let sink = SinkRef::all(source).find(|sink| sink.id() == sink_id)?;
        let backlogs = self.latest(COUNT_WAIT).await?;
        Some(backlogs.by_sink(sources).get(&(source_id, sink.index)).copied().unwrap_or_default())
    }

    /// Returns the reason that the latest count cannot be relied on.
    pub(crate) fn check(&self) -> Result<(), String> {
        let LastCount { counted, reused_until, error } = self.last.borrow().clone();
        if let Some(error) = error {
            return Err(error);
        }
        let counted_at = counted.ok_or("the first count has not finished")?.counted_at;
        // The pause after a slow count is a multiple of its duration, so it is also a limit for the next one.
        let pause = reused_until.map(|until| until - counted_at).unwrap_or_default();
        let is_overdue = counted_at.elapsed() > 2 * pause + OVERDUE;
        if is_overdue { Err("their count does not finish".to_owned()) } else { Ok(()) }
    }
}

#[derive(Clone)]
pub(crate) struct BacklogCounterArgs {
    pub clock: Arc<dyn Clock>,
    pub store: StoreHandle,
    pub handle: BacklogHandle,
}

pub(crate) struct BacklogCounterState {
    args: BacklogCounterArgs,
    next_count: Instant,
    /// Read before the last count that succeeded.
    counted: Option<(Changes, CountScope)>,
}

pub(crate) struct BacklogCounter;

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
            BacklogCounterMsg::Recount(reply) => {
                state.count().await;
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
        let began = Instant::now();
        let now_ms = clock.now_ms();
        let changes = store.changes();
        let quarantine_version = handle.quarantine.as_ref().and_then(QuarantineHandle::version);
        let scope = CountScope { late_ms: millis(handle.late_after), quarantine_version };

        // Nothing has changed, so the last count is still right as of now.
        if self.counted == Some((changes, scope)) {
            handle.last.send_modify(|last| {
                if let Some(counted) = last.counted.as_mut().map(Arc::make_mut) {
                    counted.counted_at_ms = now_ms;
                    counted.counted_at = began;
                }
            });
            return;
        }

        let last = handle.last.borrow().counted.clone();
        let sources = handle.sources.as_ref().map(SourceTable::now);
        let count = store.read_snapshot(move |store| {
            Backlogs::count(store, now_ms, began, scope, sources.as_deref(), last.as_deref())
        });
        let result = count.await;
        let took = began.elapsed();

        let is_slow = took > SLOW;
        self.next_count = if is_slow { Instant::now() + took * REUSE_FACTOR } else { began };
        let is_complete = result.as_ref().is_ok_and(|counted| counted.quarantined().is_ok());
        self.counted = is_complete.then_some((changes, scope));

        handle.last.send_modify(|last| {
            last.reused_until = is_slow.then_some(self.next_count);
            match result {
                Ok(counted) => {
                    last.counted = Some(Arc::new(counted));
                    last.error = None;
                }
                Err(error) => last.error = Some(error.to_string()),
            }
        });
    }
}
