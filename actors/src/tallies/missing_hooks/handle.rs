//! The messages to the actor that owns the missing hooks, and what it publishes.
//!
//! A request never waits for the actor. Its message needs a permit, and strangers, providers and kept hooks each have their own,
//! so that none can crowd out another. Without a permit:
//!
//! * A refused hook only raises a count.
//! * A kept hook stays missing, until the monitor finds its dedupe key or an operator dismisses it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::timeout;

use super::keeper::KeeperMsg;
use super::{FailedRequest, MissingHooks, MissingHooksTable, RequestFailure, SourcePath};
use crate::model::erase::Erased;
use crate::ports::Pair;
use crate::supervision::{Doorbell, Inbox, Slot};
use crate::tallies::RowChanges;
use crate::tallies::ready_peer::ReadyPeerEvidence;
use crate::tallies::requests::RequestTally;

/// The number of permits of each kind.
pub(super) const PERMITS: usize = 4_096;

/// The longest wait for the actor's reply. It does no I/O, so only a restart takes this long.
const REPLY_WAIT: Duration = Duration::from_secs(2);

/// A hook that the node has now.
#[derive(Clone, Copy)]
pub(crate) struct KeptHook<'a> {
    pub(crate) source_id: &'a str,
    pub(crate) tenant: &'a str,
    pub(crate) event_id: Option<&'a str>,
}

/// The owned form of a [`KeptHook`], and of the same parts of a [`FailedRequest`].
pub(super) struct HookIdentity {
    pub(super) source_id: String,
    pub(super) tenant: String,
    pub(super) event_id: Option<String>,
}

impl From<KeptHook<'_>> for HookIdentity {
    fn from(hook: KeptHook<'_>) -> Self {
        Self {
            source_id: hook.source_id.to_owned(),
            tenant: hook.tenant.to_owned(),
            event_id: hook.event_id.map(str::to_owned),
        }
    }
}

/// A message in the inbox. Each is a method of [`MissingHooksTable`].
pub(super) enum TableMsg {
    Add {
        hook: HookIdentity,
        path: String,
        request: FailedRequest<'static>,
        is_source_known: bool,
    },
    Accept(HookIdentity),
    AcceptTest(HookIdentity),
    Settle(HookIdentity),
    Retract(HookIdentity),
    RetractChallenge {
        source_id: String,
        since_ms: u64,
    },
    Dismiss {
        key: SourcePath,
        through_serial: u64,
    },
    Remove {
        source_id: String,
    },
    Erase(Erased),
    /// Has the evidence without its periods, and then those.
    CheckReadyPeers {
        has_peers: bool,
        evidence: ReadyPeerEvidence<'static>,
        ready: Vec<(u64, u64)>,
    },
    Load(Vec<Pair>),
    Adopt {
        key: SourcePath,
        tenant: String,
        old: Box<RequestTally>,
        now_ms: u64,
    },
    TakeChanges {
        is_final: bool,
        reply: oneshot::Sender<RowChanges>,
    },
    /// Changes nothing. The reply shows that the earlier messages have been applied.
    Ping(oneshot::Sender<()>),
}

/// The limit on the failed requests of one [`Origin`](super::Origin) in the inbox.
pub(super) struct FailureLimit {
    /// The actor releases a permit only once it has published the message's effect.
    permits: Arc<Semaphore>,
    /// The refused hooks that found no permit.
    pub(super) unrecorded: AtomicU64,
}

impl Default for FailureLimit {
    fn default() -> Self {
        Self { permits: Arc::new(Semaphore::new(PERMITS)), unrecorded: AtomicU64::new(0) }
    }
}

/// Outlives the actor, so a restart loses neither the table nor a message.
pub(crate) struct MissingHooksHandle {
    pub(crate) slot: Slot<KeeperMsg>,
    pub(super) doorbell: Doorbell<KeeperMsg>,
    pub(super) inbox: Inbox<(TableMsg, Option<OwnedSemaphorePermit>)>,
    /// In the order of [`Origin::ALL`](super::Origin::ALL).
    pub(super) failures: [FailureLimit; 2],
    kept_permits: Arc<Semaphore>,
    /// Only the actor writes it.
    pub(super) table: watch::Sender<MissingHooksTable>,
    /// See [`MissingHooksTable::unsettled_sources`]. Only the actor writes it, and every accepted hook reads it.
    pub(super) unsettled: ArcSwap<BTreeSet<String>>,
}

impl Default for MissingHooksHandle {
    fn default() -> Self {
        let slot = Slot::default();
        Self {
            doorbell: Doorbell::new(&slot, || KeeperMsg::Wake),
            slot,
            inbox: Inbox::default(),
            failures: Default::default(),
            kept_permits: Arc::new(Semaphore::new(PERMITS)),
            table: watch::Sender::default(),
            unsettled: ArcSwap::default(),
        }
    }
}

impl fmt::Debug for MissingHooksHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MissingHooksHandle").finish_non_exhaustive()
    }
}

/// The messages of requests.
impl MissingHooksHandle {
    /// Records a failed request. `path` is empty if it reached the source.
    pub(crate) fn add(&self, source_id: &str, path: &str, request: FailedRequest<'_>) {
        self.send_failure(source_id, path, request, true);
    }

    /// Records a request for a source that does not exist.
    pub(crate) fn add_unknown(&self, source_id: &str, path: &str, request: FailedRequest<'_>) {
        self.send_failure(source_id, path, request, false);
    }

    fn send_failure(
        &self,
        source_id: &str,
        path: &str,
        request: FailedRequest<'_>,
        is_source_known: bool,
    ) {
        let FailedRequest { failure, origin, tenant, event_id, reason, at_ms, bytes } = request;
        let limit = &self.failures[origin as usize];
        let Ok(permit) = Arc::clone(&limit.permits).try_acquire_owned() else {
            limit
                .unrecorded
                .fetch_add(u64::from(failure == RequestFailure::Refused), Ordering::Relaxed);
            return self.doorbell.ring();
        };

        let hook = KeptHook { source_id, tenant, event_id }.into();
        let request =
            FailedRequest { failure, origin, tenant: "", event_id: None, reason, at_ms, bytes };
        self.send_with(
            TableMsg::Add { hook, path: path.to_owned(), request, is_source_known },
            Some(permit),
        );
    }

    /// Records an accepted hook, which may be a missing one that has come again.
    pub(crate) fn accept(&self, hook: KeptHook<'_>, is_test: bool) {
        self.send_kept(hook, if is_test { TableMsg::AcceptTest } else { TableMsg::Accept });
    }

    /// Removes a hook that the node has got in another way.
    pub(crate) fn settle(&self, hook: KeptHook<'_>) {
        self.send_kept(hook, TableMsg::Settle);
    }

    fn send_kept(&self, hook: KeptHook<'_>, message: fn(HookIdentity) -> TableMsg) {
        if !self.is_settled(hook.source_id) {
            self.try_send(message(hook.into()));
        }
    }

    /// Whether a kept hook of this source can change nothing. That is usual, so most hooks send no message.
    fn is_settled(&self, source_id: &str) -> bool {
        // The permits come first: once they are back, the published sources include their failures.
        self.failures.iter().all(|limit| limit.permits.available_permits() == PERMITS) && {
            let unsettled = self.unsettled.load();
            !unsettled.contains(source_id) && !unsettled.contains("")
        }
    }

    /// Removes a hook that was added for its late response, now that its outcome is known.
    pub(crate) fn retract(&self, hook: KeptHook<'_>) {
        self.try_send(TableMsg::Retract(hook.into()));
    }

    /// Removes one request that lacked its password, if there has been one since this time.
    pub(crate) fn retract_challenge(&self, source_id: &str, since_ms: u64) {
        self.try_send(TableMsg::RetractChallenge { source_id: source_id.to_owned(), since_ms });
    }

    fn try_send(&self, message: TableMsg) {
        if let Ok(permit) = Arc::clone(&self.kept_permits).try_acquire_owned() {
            self.send_with(message, Some(permit));
        }
    }

    fn send_with(&self, message: TableMsg, permit: Option<OwnedSemaphorePermit>) {
        self.inbox.push((message, permit));
        self.doorbell.ring();
    }
}

/// The messages of actors and operators. They are few, and need no permit.
impl MissingHooksHandle {
    fn send(&self, message: TableMsg) {
        self.send_with(message, None);
    }

    pub(in crate::tallies) fn dismiss(&self, key: SourcePath, through_serial: u64) {
        self.send(TableMsg::Dismiss { key, through_serial });
    }

    pub(crate) fn remove(&self, source_id: String) {
        self.send(TableMsg::Remove { source_id });
    }

    pub(crate) fn erase(&self, erased: Erased) {
        self.send(TableMsg::Erase(erased));
    }

    pub(crate) fn check_ready_peers(&self, has_peers: bool, evidence: &ReadyPeerEvidence<'_>) {
        let ReadyPeerEvidence { ready, now_ms, delay_ms, is_starting } = *evidence;
        let evidence = ReadyPeerEvidence { ready: &[], now_ms, delay_ms, is_starting };
        self.send(TableMsg::CheckReadyPeers { has_peers, evidence, ready: ready.to_vec() });
    }

    pub(in crate::tallies) fn load(&self, rows: Vec<Pair>) {
        self.send(TableMsg::Load(rows));
    }

    pub(in crate::tallies) fn adopt(
        &self,
        key: SourcePath,
        tenant: &str,
        old: &RequestTally,
        now_ms: u64,
    ) {
        self.send(TableMsg::Adopt {
            key,
            tenant: tenant.to_owned(),
            old: Box::new(old.clone()),
            now_ms,
        });
    }

    /// Returns the next rows to write, or all of them if it `is_final`. Without a reply, they wait for the next call.
    pub(crate) async fn take_changes(&self, is_final: bool) -> RowChanges {
        let (reply, replied) = oneshot::channel();
        self.send(TableMsg::TakeChanges { is_final, reply });
        timeout(REPLY_WAIT, replied).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    /// Waits until the actor has applied all earlier messages. Returns false if it does not reply.
    pub(crate) async fn catch_up(&self) -> bool {
        let (reply, replied) = oneshot::channel();
        self.send(TableMsg::Ping(reply));
        matches!(timeout(REPLY_WAIT, replied).await, Ok(Ok(())))
    }

    /// Returns the published entries. It copies no event ids.
    pub(crate) fn all(&self) -> BTreeMap<SourcePath, Arc<MissingHooks>> {
        self.table.borrow().all.clone()
    }

    /// See [`MissingHooksTable::last_unavailable_ms`].
    pub(crate) fn last_unavailable_ms(&self) -> Option<u64> {
        self.table.borrow().last_unavailable_ms
    }
}
