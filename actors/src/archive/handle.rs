//! The archive's interface for other actors and for the admin API.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ractor::RpcReplyPort;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tracing::warn;

use super::catalogue_keeper::CatalogueKeeperMsg;
use super::compactor::{CompactorMsg, Discarded, Step};
use super::{Archive, ArchiveError, Prune};
use crate::last_error::LastError;
use crate::model::archive::SegmentRow;
use crate::model::ids::{Seq, TenantOrd};
use crate::ports::Cpu;
use crate::queue::{HookFeed, SyncedMark};
use crate::store::StoreHandle;
use crate::supervision::{Doorbell, Slot};

/// The Compactor's state as of its last step.
#[derive(Clone, Debug, Default)]
pub struct CompactorStatus {
    /// Receive time of the oldest hook that waits to be archived, in Unix milliseconds.
    pub oldest_unarchived_ms: Option<u64>,
    /// The last segment written since the node started, and when.
    pub last_segment: Option<(SegmentRow, Instant)>,
    /// Consecutive failed attempts.
    pub failures: u32,
    /// The error of the last attempt, if it failed.
    pub last_error: Option<String>,
}

/// Totals of a flush.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FlushReport {
    pub segments: u64,
    pub hooks: u64,
    pub bytes: u64,
}

/// Sends a request to the actor that searches the archive after a restore.
#[derive(Clone)]
pub(crate) struct Searcher(pub(crate) Arc<dyn Fn(oneshot::Sender<()>) + Send + Sync>);

impl Searcher {
    /// Runs a pass of the search and waits for its end. Returns false if the actor is not running.
    pub(super) async fn search(&self) -> bool {
        let (reply, searched) = oneshot::channel();
        let Self(send_request) = self;
        send_request(reply);
        searched.await.is_ok()
    }
}

/// Cheap to clone; survives restarts of the Compactor.
#[derive(Clone)]
pub struct ArchiveHandle {
    /// `None` on a node that was started without an object store.
    pub(super) archive: Option<Archive>,
    pub(super) store: StoreHandle,
    pub(super) mark: SyncedMark,
    pub(super) cpu: Arc<dyn Cpu>,
    pub(super) wake: Doorbell<CompactorMsg>,
    pub(crate) feed: HookFeed,
    pub(super) status: Arc<watch::Sender<CompactorStatus>>,
    /// The error in `status`, with its cause.
    pub(crate) last_error: watch::Sender<Option<LastError>>,
    pub(super) watcher: Searcher,
    pub(crate) keeper: Slot<CatalogueKeeperMsg>,
    slot: Slot<CompactorMsg>,
}

impl ArchiveHandle {
    pub(crate) fn new(
        archive: Option<Archive>,
        store: &StoreHandle,
        mark: &SyncedMark,
        cpu: &Arc<dyn Cpu>,
        watcher: Searcher,
    ) -> Self {
        let slot = Slot::default();
        Self {
            archive,
            store: store.clone(),
            mark: mark.clone(),
            cpu: Arc::clone(cpu),
            wake: Doorbell::new(&slot, || CompactorMsg::Synced),
            feed: HookFeed::default(),
            status: Arc::default(),
            last_error: watch::Sender::default(),
            watcher,
            keeper: Slot::default(),
            slot,
        }
    }

    pub fn slot(&self) -> &Slot<CompactorMsg> {
        &self.slot
    }

    pub const fn archive(&self) -> Option<&Archive> {
        self.archive.as_ref()
    }

    pub(crate) const fn store(&self) -> &StoreHandle {
        &self.store
    }

    pub(crate) fn cpu(&self) -> &(dyn Cpu + 'static) {
        &*self.cpu
    }

    pub(crate) fn synced_through(&self) -> Seq {
        self.mark.get()
    }

    /// Notifies the Compactor of an fsync. Notifications coalesce, so this is cheap enough to call for each one.
    pub(crate) fn synced(&self) {
        self.wake.ring();
    }

    /// Shortens a long `roll_ms` for the hooks that wait now.
    pub(crate) fn expedite(&self) {
        self.slot.cast(CompactorMsg::Expedite);
    }

    /// Whether this start begins a move of the archive, and the store has not recorded that yet.
    pub fn has_unrecorded_move(&self) -> bool {
        self.archive.as_ref().is_some_and(|archive| archive.bucket.local_move.is_unrecorded())
    }

    /// Never waits for the Compactor.
    pub fn status(&self) -> CompactorStatus {
        self.status.borrow().clone()
    }

    /// Archives every hook that was acknowledged before this call, without waiting for a segment to fill. `report` is
    /// updated after each segment.
    ///
    /// # Errors
    /// The first failure. The segments written before it are complete.
    pub async fn flush(&self, report: &watch::Sender<FlushReport>) -> Result<(), ArchiveError> {
        let through = self.mark.get();
        loop {
            match self.call(|reply| CompactorMsg::Flush { through, reply }).await? {
                Step::Idle => return Ok(()),
                Step::Replan => {}
                Step::Wrote { hooks, bytes } => report.send_modify(|report| {
                    report.segments += 1;
                    report.hooks += hooks;
                    report.bytes += bytes;
                }),
            }
        }
    }

    /// Deletes old segments of this node.
    ///
    /// # Errors
    /// The first failure. A repeated call continues.
    pub async fn prune(&self, prune: Prune) -> Result<(), ArchiveError> {
        let pruned = self.keeper.call(|reply| CatalogueKeeperMsg::Prune(prune, reply)).await;
        pruned.ok_or(ArchiveError::Interrupted("the catalogue keeper is not running"))?
    }

    /// Returns the hooks, given by seq and id, that are listed in the index of a catalogued segment. A hook that cannot be
    /// checked is left out.
    pub async fn archived(&self, hooks: &[(Seq, String)]) -> BTreeSet<Seq> {
        let mut archived = BTreeSet::new();
        if let Some(archive) = &self.archive
            && let Err(error) = archive.find_archived(hooks, &mut archived).await
        {
            warn!(%error, "cannot check which hooks are archived");
        }
        archived
    }

    /// Drops a chunk of a tenant's obligations, after the segment that is being written.
    pub(crate) async fn discard(
        &self,
        tenant: TenantOrd,
        seqs: RangeInclusive<Seq>,
    ) -> Result<Discarded, ArchiveError> {
        self.call(|reply| CompactorMsg::Discard { tenant, seqs, reply }).await
    }

    pub(super) async fn call<T: Send + 'static>(
        &self,
        message: impl FnOnce(RpcReplyPort<Result<T, ArchiveError>>) -> CompactorMsg,
    ) -> Result<T, ArchiveError> {
        let not_running = || ArchiveError::Interrupted("the Compactor is not running");
        self.slot.call(message).await.ok_or_else(not_running)?
    }
}
