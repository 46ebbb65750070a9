//! Asks GitHub to redeliver the hooks that the node missed. They arrive through ingest, like any other hook.
//!
//! A *listing* reads a webhook's deliveries back to the *position*, the start of the previous listing. A hook is *missing*
//! if its delivery failed, or if it succeeded in the window of a restore and the store lacks its dedupe key.
//!
//! Invariants:
//!
//! 1. The position, and the cursor of a long listing, advance in the batch that stores the missing hooks,
//!    so a crash repeats work and skips none.
//! 2. A missing hook is forgotten only after GitHub lists a later success, after it was reported as abandoned, or
//!    after its tenant was erased.
//! 3. Sources with the same credentials have one request in flight, and start one per second.
//! 4. Nothing is requested while the node is not ready, so an outage uses no tries.
//! 5. The pages and the redeliveries of an account take turns, so neither starves the other.
//!
//! * **Owns:** the rows under `m:ran:catch_up:`, and the status that it publishes.
//! * **Talks to:** GitHub, the store, the source table and the view of the fleet.
//! * **Supervised by:** `services`, one_for_one.

mod assignment;
mod backoff;
mod handle;
mod listing;
mod poller;
mod recheck;
mod report;
mod rows;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;

pub(crate) use handle::CatchUpHandle;
use handle::OperatorRun;
pub use handle::{CatchUpActivity, CatchUpSetup, CatchUpStatus, RunError, RunOptions};
use poller::{Poller, RequestKind};
pub use report::{CatchUpHook, CatchUpResult, UncheckedPeriod};

use crate::fleet::FleetHandle;
use crate::model::catch_up::ApiError;
use crate::ports::{Clock, KvError};
use crate::sources::{Found, SourceSet, SourceTable};
use crate::store::StoreHandle;
use crate::supervision::{Crash, told_to_crash};

/// GitHub asks for a second between requests that change something.
const TICK: Duration = Duration::from_secs(1);

/// Returns whether a hook that is sent now would be accepted.
pub(crate) type IsReady = Arc<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

pub(crate) enum CatchUpMsg {
    Tick,
    /// An operator's run for the source with this id.
    Run(String, OperatorRun),
    /// Panic, for a drill.
    Crash,
}

impl Crash for CatchUpMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

#[derive(Clone)]
pub(crate) struct CatchUpArgs {
    pub(crate) setup: CatchUpSetup,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) store: StoreHandle,
    pub(crate) sources: SourceTable,
    pub(crate) fleet: FleetHandle,
    pub(crate) is_ready: IsReady,
    pub(crate) handle: CatchUpHandle,
}

pub(crate) struct Pollers {
    args: CatchUpArgs,
    /// The sources that `pollers` was built from.
    followed: Weak<SourceSet>,
    /// The store may have rows of sources that no longer catch up.
    needs_sweep: bool,
    pollers: BTreeMap<String, Poller>,
    /// The end of each account's rate limit.
    limited: BTreeMap<String, Instant>,
    /// The kind of each account's last request.
    last_kinds: BTreeMap<String, RequestKind>,
    started: Instant,
}

pub(crate) struct CatchUp;

impl Actor for CatchUp {
    type Msg = CatchUpMsg;
    type State = Pollers;
    type Arguments = CatchUpArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<CatchUpMsg>,
        args: CatchUpArgs,
    ) -> Result<Pollers, ActorProcessingErr> {
        myself.cast(CatchUpMsg::Tick)?;
        Ok(Pollers {
            args,
            followed: Weak::new(),
            needs_sweep: true,
            pollers: BTreeMap::new(),
            limited: BTreeMap::new(),
            last_kinds: BTreeMap::new(),
            started: Instant::now(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<CatchUpMsg>,
        message: CatchUpMsg,
        state: &mut Pollers,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            CatchUpMsg::Tick => {
                // The store reports its own failures, and the next tick repeats the work.
                let _ = state.follow_sources().await;
                state.collect().await;
                state.follow_fleet().await;
                state.publish();
                state.send().await;
                myself.send_after(TICK, || CatchUpMsg::Tick);
            }
            CatchUpMsg::Run(source_id, run) => state.run(&source_id, run).await,
            CatchUpMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl Pollers {
    /// Keeps one poller for each source that has `catch_up`, and deletes the rows of all other sources.
    async fn follow_sources(&mut self) -> Result<(), KvError> {
        let set = self.args.sources.now();
        if self.followed.ptr_eq(&Arc::downgrade(&set)) {
            return Ok(());
        }

        // A source whose settings have changed gets a new poller.
        let before = self.pollers.len();
        self.pollers
            .retain(|id, poller| set.sources.get(id).is_some_and(|source| poller.suits(source)));
        self.needs_sweep |= self.pollers.len() < before;
        for source in set.sources.iter() {
            if let Some(spec) = &source.answers.catch_up
                && !self.pollers.contains_key(&source.id)
            {
                let poller = Poller::load(source, spec, &self.args).await?;
                self.pollers.insert(source.id.clone(), poller);
            }
        }

        if self.needs_sweep && !set.is_loading {
            let is_kept = |id: &str| {
                self.pollers.contains_key(id) || matches!(set.find(id), Found::Unreadable)
            };
            rows::sweep(&self.args.store, is_kept).await?;
            self.needs_sweep = false;
        }

        // Last, so that the next call repeats the work after an error.
        self.followed = Arc::downgrade(&set);
        Ok(())
    }

    async fn follow_fleet(&mut self) {
        let Some(fleet) = self.args.fleet.now() else { return };
        let evidence =
            fleet.evidence(self.args.clock.now_ms(), |time| self.started.elapsed() >= time);
        for poller in self.pollers.values_mut() {
            poller.follow_fleet(&fleet, &evidence, &self.args).await;
        }
    }

    async fn run(&mut self, source_id: &str, run: OperatorRun) {
        let followed = self.follow_sources().await;
        let is_unreadable = matches!(self.args.sources.now().find(source_id), Found::Unreadable);
        if let Some(poller) = self.pollers.get_mut(source_id) {
            return poller.enqueue(run, self.args.fleet.now().is_some());
        }

        let error = match followed {
            Err(error) => RunError::Unavailable(error.to_string()),
            Ok(()) if is_unreadable => {
                RunError::Unavailable("the source cannot be read".to_owned())
            }
            Ok(()) => RunError::NotConfigured,
        };
        let _ = run.reply.send(Err(error));
    }

    async fn collect(&mut self) {
        for poller in self.pollers.values_mut() {
            if let Some(wait) = poller.collect(&self.args).await {
                self.limited.insert(poller.account.clone(), Instant::now() + wait);
            }
        }
        self.limited.retain(|_, until| *until > Instant::now());
    }

    fn publish(&self) {
        let status = self.pollers.values().map(Poller::status).collect();
        self.args.handle.status.send_replace(Arc::new(status));
    }

    /// Starts one request for each account that may send one.
    async fn send(&mut self) {
        let in_flight = self.pollers.values().filter(|poller| poller.is_in_flight());
        let mut busy: BTreeSet<String> = in_flight.map(|poller| poller.account.clone()).collect();

        let mut waiting = Vec::new();
        for poller in self.pollers.values_mut() {
            // For the first request of an account, it is the turn of the pages.
            let last_kind =
                self.last_kinds.get(&poller.account).copied().unwrap_or(RequestKind::Redelivery);
            if self.limited.contains_key(&poller.account) {
                poller.fail_runs(&RunError::GitHub(ApiError::RateLimited.to_string()));
            } else if !busy.contains(&poller.account)
                && let Some(request) = poller.next_request(last_kind)
            {
                waiting.push((request, poller));
            }
        }
        if waiting.is_empty() {
            return;
        }

        // In this order, the first request of each account is sent, and makes the account busy.
        let is_ready = (self.args.is_ready)().await;
        waiting.sort_by_key(|(request, _)| *request);
        for (request, poller) in waiting {
            if !is_ready {
                poller.note_outage();
            } else if busy.insert(poller.account.clone()) {
                poller.send(request.kind, &self.args);
                self.last_kinds.insert(poller.account.clone(), request.kind);
            }
        }
    }
}
