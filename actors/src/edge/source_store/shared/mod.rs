//! Maintains the sources that several nodes share (`source_store.type: redis`). It receives the messages of the local
//! source store, and runs in its place.
//!
//! The **mirror** is this node's copy of the shared entries. Ingest and dispatch read only the sources published from it,
//! so they continue while the shared store is down.
//!
//! Invariants:
//!
//! 1. A change is a compare-and-set of one entry, so two nodes never issue the same revision.
//! 2. A change is recorded in the local store before it is sent, so it gets an audit row even after a crash.
//! 3. A shared store that has lost its entries or its latest changes never undoes a change in the mirror. The mirror is
//!    written back instead.
//!
//! * **Owns:** the mirror and `m:source_change`.
//! * **Talks to:** the shared store, the store and Audit; wakes Dispatch.
//! * **Supervised by:** `services`, one_for_one. A successor continues from the published sources.

mod change;
mod mirror;
mod pending;
mod repair;
mod rewrap;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::time::Instant;
use tracing::warn;

use self::mirror::MirrorEntry;
use super::handle::ended;
use super::{
    LOAD_AGAIN, SourceStoreArgs, SourceStoreError, SourceStoreHandle, SourceStoreMsg, rows,
};
use crate::model::keys::SourceKey;
use crate::model::stored_source::SourceName;
use crate::ports::{
    PeerResponder, PeerResponses, SharedError, SharedHead, SharedSources, SharedSubscription,
};
use crate::store::RowWriter;
use crate::supervision::{Doorbell, told_to_crash};

const FIRST_TICK_AFTER: Duration = Duration::from_millis(100);

/// The shared store, and the time between two checks of its version.
#[derive(Clone)]
pub struct SharedSetup {
    pub port: Arc<dyn SharedSources>,
    pub tick: Duration,
}

impl fmt::Debug for SharedSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedSetup").field("tick", &self.tick).finish_non_exhaustive()
    }
}

impl From<SharedError> for SourceStoreError {
    fn from(error: SharedError) -> Self {
        Self::Unavailable(error.message)
    }
}

#[derive(Clone)]
pub(crate) struct SharedStoreArgs {
    pub(crate) local: SourceStoreArgs,
    pub(crate) setup: SharedSetup,
    pub(crate) responder: Arc<dyn PeerResponder>,
}

pub(crate) struct SharedStoreState {
    args: SourceStoreArgs,
    setup: SharedSetup,
    mirror: BTreeMap<SourceName, MirrorEntry>,
    /// The number of entries in the mirror that need a rewrap.
    stale_entries: usize,
    /// The counter of each id that the mirror has caught up with, including those of deleted sources.
    counters: BTreeMap<String, u64>,
    /// The state of the shared store that the mirror has caught up with.
    head: Option<SharedHead>,
    /// The end of the last check.
    checked_at: Instant,
    /// The error of the last check.
    check_error: Option<SharedError>,
    /// Whether the next tick must check the version and the pending change, however recent the last check is.
    is_due: bool,
    writer: RowWriter,
    wake: Doorbell<SourceStoreMsg>,
    subscription: Option<SharedSubscription>,
}

pub(crate) struct SharedStore;

impl Actor for SharedStore {
    type Msg = SourceStoreMsg;
    type State = SharedStoreState;
    type Arguments = SharedStoreArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<SourceStoreMsg>,
        args: SharedStoreArgs,
    ) -> Result<SharedStoreState, ActorProcessingErr> {
        let SharedStoreArgs { local: args, setup, responder } = args;
        let wake = Doorbell::new(args.handle.slot(), || SourceStoreMsg::Load);
        let on_change = wake.clone();
        let mirror = mirror::of_published(&args.handle);
        let mut state = SharedStoreState {
            subscription: Some(setup.port.subscribe(Arc::new(move || on_change.ring()), responder)),
            counters: mirror
                .iter()
                .map(|(name, entry)| (name.source_id(), entry.revision))
                .collect(),
            mirror,
            stale_entries: 0,
            head: None,
            checked_at: Instant::now(),
            check_error: None,
            is_due: true,
            writer: RowWriter::new(args.store.clone()),
            wake,
            args,
            setup,
        };

        let is_boot = state.args.handle.table().now().is_loading;
        if is_boot {
            // Without its sources, the node would return 404 for their hooks and dead-letter their deliveries.
            state.catch_up().await.map_err(|error| format!("source_store_load_failed: {error}"))?;
            state.args.handle.check_decrypted(&state.undecryptable())?;
            state.warn_of_stale();
            state.warn_of_local_rows().await;
        }

        // The first tick also covers a notification that arrived before this actor had an address.
        myself.send_after(FIRST_TICK_AFTER, || SourceStoreMsg::Tick);
        Ok(state)
    }

    async fn post_stop(
        &self,
        _: ActorRef<SourceStoreMsg>,
        state: &mut SharedStoreState,
    ) -> Result<(), ActorProcessingErr> {
        drop(state.subscription.take());
        state.setup.port.leave().await;
        Ok(())
    }

    async fn handle(
        &self,
        myself: ActorRef<SourceStoreMsg>,
        message: SourceStoreMsg,
        state: &mut SharedStoreState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SourceStoreMsg::Load => {
                state.wake.answered();
                // A failure is logged, and the next tick tries again.
                let _ = state.sync().await;
            }
            SourceStoreMsg::Tick => {
                if state.is_due || state.checked_at.elapsed() >= state.setup.tick {
                    // The pending change can be completed only with a mirror that is up to date.
                    let is_done =
                        state.sync().await.is_ok() && state.complete_pending().await.is_ok();
                    state.is_due = !is_done;
                }
                state.args.handle.table().update_spares();
                myself.send_after(state.setup.tick.min(LOAD_AGAIN), || SourceStoreMsg::Tick);
            }
            SourceStoreMsg::Refresh(reply) => {
                let _ = reply.send(state.sync().await.map_err(Into::into));
            }
            SourceStoreMsg::Rebuild(reply) => {
                state.rebuild().await;
                let _ = reply.send(());
            }
            SourceStoreMsg::Change(change, reply) => {
                let _ = reply.send(state.change(*change, None).await);
            }
            SourceStoreMsg::AuditedChange(change, audit, reply) => {
                let _ = reply.send(state.change(*change, Some(&audit)).await);
            }
            SourceStoreMsg::Check(change, reply) => {
                let _ = reply.send(state.check(*change).await);
            }
            SourceStoreMsg::Rewrap(progress, audit, reply) => {
                let _ = reply.send(state.rewrap_batch(*progress, audit).await);
            }
            SourceStoreMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl SharedStoreState {
    async fn warn_of_local_rows(&self) {
        let Ok(page) = self.args.store.scan(rows::page(SourceKey::all())).await else { return };
        let mut names = page.pairs.iter().filter_map(|(key, _)| rows::name_of(key));
        if let Some(name) = names.find(|name| !self.mirror.contains_key(name)) {
            warn!(
                source = name.source_id(),
                "the local store has sources from source_store.type: persistent that are not in Redis and are \
                 ignored; create them again with `ankusa ctl sources put`"
            );
        }
    }
}

impl SourceStoreHandle {
    /// Returns a handle for the shared store, if there is one.
    #[must_use]
    pub(crate) fn shared_through(mut self, shared: Option<&SharedSetup>) -> Self {
        self.shared = shared.cloned();
        self
    }

    pub(crate) fn shared(&self) -> Option<&SharedSetup> {
        self.shared.as_ref()
    }

    /// Waits until the published sources include every change that any node has completed.
    ///
    /// # Errors
    /// The shared store is unavailable.
    pub async fn refresh(&self) -> Result<(), SourceStoreError> {
        if self.shared.is_none() {
            return Ok(());
        }
        self.slot().call(SourceStoreMsg::Refresh).await.ok_or_else(ended)?
    }

    /// Sends a query to the nodes that share these sources.
    pub(crate) async fn query_peers(&self, query: &str) -> Result<PeerResponses, SourceStoreError> {
        match &self.shared {
            Some(shared) => Ok(shared.port.query_peers(query).await?),
            None => Ok(PeerResponses::default()),
        }
    }

    /// Deletes a tenant's shared sources, and returns their number.
    pub(crate) async fn delete_shared(&self, tenant: &str) -> Result<u64, SourceStoreError> {
        self.refresh().await?;
        let set = self.table().now();
        let names = set.stored.keys().chain(set.unreadable.keys());
        let names: Vec<_> = names.filter(|name| name.tenant == tenant).cloned().collect();

        let mut deleted = 0;
        for name in names {
            match self.change(super::SourceChange::Delete { name, expected: None }).await {
                Ok(_) => deleted += 1,
                Err(SourceStoreError::NotFound) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(deleted)
    }
}
