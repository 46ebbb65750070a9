//! Direct mode: publishes each hook to its sinks while the request waits, instead of queueing it.
//!
//! Invariants:
//!
//! 1. A publish succeeds only if every sink has confirmed the hook before one deadline.
//! 2. A hook that a limit or a circuit breaker rejects reaches no sink. After any other failure, sinks may have it.
//! 3. A publish that has started runs to its end even if the client disconnects, so every result reaches its breaker.
//!
//! * **Owns:** the task of each publish in flight, and each sink's circuit breaker and health.
//! * **Talks to:** the sinks, the claim stores and the Eraser's status. It reads the store only when it starts.
//! * **Supervised by:** `front`, one_for_one, so a failing disk does not affect it. After a crash, the requests in flight
//!   get 503.

mod config;
mod handle;
mod publish;
mod sink_state;
mod stranded;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;
use tokio::time::Instant;

pub use config::DirectConfig;
pub use handle::DirectHandle;
pub(crate) use handle::NotPublished;

use self::handle::{DirectMsg, EndedPublish, PublishRequest};
use self::publish::Publish;
use self::sink_state::SinkState;
use crate::claim_check::CheckIn;
use crate::dispatch::{SinkHealth, SinkRef};
use crate::model::filter::Selection;
use crate::model::ids::HookId;
use crate::ports::{Clock, DirectFailure, Events};
use crate::sources::{Source, SourceTable};
use crate::store::StoreHandle;
use crate::supervision::{Tasks, told_to_crash};

/// The interval at which the state of replaced and deleted sources is dropped.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) struct DirectArgs {
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) events: Arc<dyn Events>,
    pub(crate) store: StoreHandle,
    pub(crate) sources: SourceTable,
    /// Reports whether a tenant is being erased, without waiting.
    pub(crate) is_erasing: Arc<dyn Fn(&str) -> bool + Send + Sync>,
    pub(crate) check_in: Option<CheckIn>,
    pub(crate) handle: DirectHandle,
}

/// One version of a source. A change to the source starts with closed breakers and free slots: counting earlier publishes
/// would reject hooks until those of a hanging sink time out.
struct SourceState {
    /// Keeps the address, which is this entry's key, from being reused.
    source: Arc<Source>,
    sinks: Vec<SinkState>,
}

fn key(source: &Arc<Source>) -> usize {
    Arc::as_ptr(source).addr()
}

pub(crate) struct DirectState {
    args: DirectArgs,
    sources: BTreeMap<usize, SourceState>,
    /// The source of each hook in flight.
    publishing: BTreeMap<HookId, Arc<Source>>,
    tasks: Tasks,
}

pub(crate) struct Direct;

impl Actor for Direct {
    type Msg = DirectMsg;
    type State = DirectState;
    type Arguments = DirectArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<DirectMsg>,
        args: DirectArgs,
    ) -> Result<DirectState, ActorProcessingErr> {
        stranded::check(&args.store)?;
        myself.send_interval(PRUNE_INTERVAL, || DirectMsg::Prune);
        Ok(DirectState {
            args,
            sources: BTreeMap::new(),
            publishing: BTreeMap::new(),
            tasks: Tasks::of(&myself),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<DirectMsg>,
        message: DirectMsg,
        state: &mut DirectState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            DirectMsg::Publish(request, reply) => state.publish(myself, request, reply),
            DirectMsg::Ended(publish) => state.ended(publish),
            DirectMsg::IsFailing(reply) => _ = reply.send(state.is_failing()),
            DirectMsg::IsPublishing(source_id, hook, reply) => {
                let source = state.publishing.get(&hook);
                let _ = reply.send(source.is_some_and(|source| source.id == source_id));
            }
            DirectMsg::Health(reply) => _ = reply.send(state.health()),
            DirectMsg::Prune => state.prune(),
            DirectMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl DirectState {
    fn publish(
        &mut self,
        myself: ActorRef<DirectMsg>,
        request: PublishRequest,
        reply: oneshot::Sender<Result<(), NotPublished>>,
    ) {
        match self.admit(&request) {
            Ok(probes) => {
                self.publishing.insert(request.envelope.id, Arc::clone(&request.source));
                let events = Arc::clone(&self.args.events);
                let check_in = self.args.check_in.clone();
                let tallies = self.args.sources.tallies().clone();
                let publish = Publish { request, probes, events, tallies, check_in };
                self.tasks.spawn("publish", publish.run(myself, reply));
            }
            Err(refusal) => _ = reply.send(Err(refusal)),
        }
    }

    /// Reserves a slot of every selected sink, or of none. Returns the indexes of the sinks that this publish probes.
    fn admit(&mut self, request: &PublishRequest) -> Result<Vec<usize>, NotPublished> {
        let PublishRequest { source, selection, .. } = request;
        let args = &self.args;
        let now = Instant::now();
        if let Some(tenant) = &request.envelope.tenant_id
            && (args.is_erasing)(tenant)
        {
            return Err(DirectFailure::TenantErasing.into());
        }

        let state = self.sources.entry(key(source)).or_insert_with(|| SourceState {
            sinks: SinkRef::all(source).map(|sink| SinkState::new(sink, args)).collect(),
            source: Arc::clone(source),
        });

        // Without a durable sink nothing keeps the hook, which only a source with `unmatched: discard` accepts.
        let may_be_lost = source.selector().discards() && !selection.needs_archive();
        if !has_durable_sink(source, selection) && !may_be_lost {
            return Err(DirectFailure::Sink.into());
        }

        // Check every sink before any slot is reserved.
        for (index, sink) in state.sinks.iter().enumerate() {
            if selection.contains(index) {
                sink.admits(now)?;
            }
        }

        let mut probes = Vec::new();
        for (index, sink) in state.sinks.iter_mut().enumerate() {
            if selection.contains(index) {
                let is_probe = sink.begin(args);
                if is_probe {
                    probes.push(index);
                }
            }
        }
        Ok(probes)
    }

    /// Releases the slots of a publish, and passes its results to the sinks.
    fn ended(&mut self, publish: EndedPublish) {
        let EndedPublish { hook, source, selection, attempts, probes } = publish;
        self.publishing.remove(&hook);
        let Some(state) = self.sources.get_mut(&key(&source)) else { return };
        for (index, (sink, attempt)) in state.sinks.iter_mut().zip(attempts).enumerate() {
            if selection.contains(index) {
                sink.end(attempt, probes.contains(&index), &self.args);
            }
        }
    }

    fn is_failing(&self) -> bool {
        let window = Duration::from_millis(self.args.handle.config().sink_error_window_ms);
        self.sources.values().any(|state| {
            state.sinks.iter().any(|sink| sink.failed_within(window))
                && is_current(&self.args.sources, &state.source)
        })
    }

    fn health(&self) -> BTreeMap<(String, String), SinkHealth> {
        let set = self.args.sources.now();
        let mut health = BTreeMap::new();
        for source in set.sources.iter() {
            let state = self.sources.get(&key(source));
            for sink in SinkRef::all(source) {
                let known = state.and_then(|state| state.sinks.get(sink.index));
                let idle = || SinkHealth { breaker: "closed", ..SinkHealth::default() };
                let id = (source.id.clone(), sink.id());
                health.insert(id, known.map_or_else(idle, SinkState::health));
            }
        }
        health
    }

    fn prune(&mut self) {
        self.sources.retain(|_, state| {
            is_current(&self.args.sources, &state.source)
                || state.sinks.iter().any(SinkState::is_busy)
        });
    }
}

/// Whether a selected sink keeps a hook that it has confirmed.
pub(crate) fn has_durable_sink(source: &Source, selection: &Selection) -> bool {
    SinkRef::all(source).any(|sink| selection.contains(sink.index) && sink.sink.is_durable())
}

fn is_current(table: &SourceTable, source: &Arc<Source>) -> bool {
    table.look(|set| set.sources.get(&source.id).is_some_and(|now| Arc::ptr_eq(now, source)))
}
