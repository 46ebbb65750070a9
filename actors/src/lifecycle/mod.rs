//! Publishes lifecycle events: sends each change in the *outbox*, the audit rows that have an entity, to `lifecycle.sinks`.
//!
//! Invariants:
//!
//! 1. Only durable rows are read, so every event describes a change that survives a power cut.
//! 2. One event is in flight at a time, and the next starts when every sink has accepted it or given up. Each sink
//!    therefore receives events in commit order.
//! 3. The cursor passes an event only after that. A crash can repeat events, under the same ids, and skips none.
//! 4. A replayed event starts only while no new one is waiting.
//!
//! * **Owns:** `m:lifecycle_cursor`, and the tasks that call the sinks.
//! * **Talks to:** the store, the audit trail and the sinks.
//! * **Supervised by:** `services`, one_for_one. It continues from the stored cursor.

mod flight;
mod handle;
mod outbox;
mod publishing;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::watch;

pub use handle::{LifecycleHandle, LifecycleSinkStatus, LifecycleStatus};
pub(crate) use handle::{Resend, Resent};
pub(crate) use publishing::PublisherState;

use crate::audit::AuditHandle;
use crate::lifetimes::Lifetimes;
use crate::model::cf::Cf;
use crate::model::keys::META_INCARNATION;
use crate::model::lifecycle::Incarnations;
use crate::model::sink_policy::SinkPolicy;
use crate::ports::{Entropy, Events, Outcome, Sink};
use crate::store::StoreHandle;
use crate::supervision::{Crash, told_to_crash};

/// An enabled sink of `lifecycle.sinks`.
#[derive(Clone)]
pub struct LifecycleSink {
    /// Its name, or its type and position, such as `http:0`.
    pub id: String,
    pub sink: Arc<dyn Sink>,
}

impl LifecycleSink {
    /// Wraps the sink at position `index` of the list.
    pub fn new(index: usize, sink: Arc<dyn Sink>) -> Self {
        let id = sink.name().map_or_else(|| format!("{}:{index}", sink.kind()), str::to_owned);
        Self { id, sink }
    }
}

impl fmt::Debug for LifecycleSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.id)
    }
}

pub(crate) enum PublisherMsg {
    /// Start the next event, if none is in flight.
    Wake,
    /// Call the sink with this index.
    Attempt(usize),
    Attempted(usize, Outcome),
    Resend(Resend),
    /// Panic, for a drill.
    Crash,
}

impl Crash for PublisherMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct PublisherArgs {
    pub(crate) instance: String,
    /// Has `dispatch.retry`, which a sink's own `retry` overrides.
    pub(crate) lifetimes: watch::Receiver<Lifetimes>,
    pub(crate) attempt_timeout: Duration,
    /// The limit up to which an HTTP sink's own timeout can exceed `attempt_timeout`.
    pub(crate) longest_attempt: Duration,
    pub(crate) sinks: Vec<LifecycleSink>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) events: Arc<dyn Events>,
    pub(crate) store: StoreHandle,
    pub(crate) audit: AuditHandle,
    pub(crate) handle: LifecycleHandle,
}

impl PublisherArgs {
    /// Returns the time after which an attempt to a sink with this policy is aborted.
    fn time_limit(&self, policy: &SinkPolicy) -> Duration {
        let own_ms = policy.timeout_ms.filter(|_| !policy.is_pipelined).unwrap_or(0);
        Duration::from_millis(own_ms).min(self.longest_attempt).max(self.attempt_timeout)
    }
}

pub(crate) struct Publisher;

impl Actor for Publisher {
    type Msg = PublisherMsg;
    type State = PublisherState;
    type Arguments = PublisherArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<PublisherMsg>,
        args: PublisherArgs,
    ) -> Result<PublisherState, ActorProcessingErr> {
        // Without the history, events would get wrong ids. A closed store does not prevent the start.
        if let Ok(history) = args.store.get(Cf::Default, META_INCARNATION) {
            Incarnations::decode(history.as_deref())?;
        }
        Ok(PublisherState::start(args, myself))
    }

    async fn handle(
        &self,
        _: ActorRef<PublisherMsg>,
        message: PublisherMsg,
        state: &mut PublisherState,
    ) -> Result<(), ActorProcessingErr> {
        state.adopt_rebuilt_sinks();
        match message {
            PublisherMsg::Wake => state.wake().await,
            PublisherMsg::Attempt(sink) => state.attempt(sink),
            PublisherMsg::Attempted(sink, outcome) => state.attempted(sink, outcome).await,
            PublisherMsg::Resend(resend) => state.resend(resend).await,
            PublisherMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}
