//! The Writer's input: a queue bounded in bytes, and one wake-up for all of its contents.

use std::borrow::Cow;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use super::admission::Permit;
use super::config::BatcherConfig;
use super::inbox::Inbox;
use super::recent_keys::{KeyClaim, KeyEpoch};
use super::reply::Reply;
use super::writer::WriterMsg;
use crate::model::delivery::PendingRow;
use crate::model::failure::FailureClass;
use crate::model::keys::Held;
use crate::supervision::{Doorbell, Slot};

/// One encoded hook, which lacks only its seq and its due time.
#[derive(Debug)]
pub struct CommitEntry {
    pub tenant: Cow<'static, str>,
    pub value: Bytes,
    /// Sink and row, in the order of its source.
    pub rows: Vec<(u16, PendingRow)>,
    /// The dedupe key of a hook that has one.
    pub key: Option<Box<KeyClaim>>,
    pub reply: Reply,
    pub permit: Permit,
    /// The commit must not start after this.
    pub deadline: Instant,
}

impl CommitEntry {
    fn bytes(&self) -> usize {
        self.value.len()
    }
}

#[derive(Debug)]
pub(super) struct CommitBatch {
    pub(super) entries: Vec<CommitEntry>,
    pub(super) bytes: usize,
    /// Capacity in the Writer's queue, released once the group is applied.
    pub(super) room: OwnedSemaphorePermit,
}

/// A due entry of the expiry index, and the result of looking up its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExpiredKey {
    /// The encoded entry.
    pub entry: Vec<u8>,
    /// The encoded dedupe key; `None` if the entry cannot be decoded.
    pub key: Option<Bytes>,
    pub expires_at_ms: u64,
    pub held: Held,
}

/// The outcome of removing expired keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ended {
    /// False if the lookup was too old and nothing was done.
    pub looked: bool,
    /// Keys removed together with their entries.
    pub keys: u64,
    /// Removed entries that no longer had a key.
    pub entries: u64,
    /// Removed keys and entries that could not be decoded.
    pub unreadable: u64,
}

#[derive(Debug)]
pub(super) struct ExpiredKeys {
    pub(super) keys: Vec<ExpiredKey>,
    /// See [`KeyClaim::seen`].
    pub(super) seen: u64,
    pub(super) reply: oneshot::Sender<Ended>,
}

/// The batchers' handle to the Writer.
#[derive(Clone)]
pub struct WriterHandle {
    slot: Slot<WriterMsg>,
    bell: Doorbell<WriterMsg>,
    inbox: Inbox<CommitBatch>,
    expired: Inbox<ExpiredKeys>,
    key_epoch: KeyEpoch,
    room: Arc<Semaphore>,
    room_bytes: u32,
    standing: Arc<Mutex<Standing>>,
}

/// The Writer's status. It survives restarts of the actor.
#[derive(Clone, Copy, Debug, Default)]
struct Standing {
    /// The state has been loaded at least once.
    has_read: bool,
    /// The error of the last attempt to fence or to load the state, while it blocks commits.
    blocked: Option<FailureClass>,
}

impl WriterHandle {
    pub fn new(config: &BatcherConfig) -> Self {
        let slot = Slot::default();
        // One group in progress and one queued behind it.
        let room_bytes =
            config.group_commit_max_bytes.saturating_mul(2).min(Semaphore::MAX_PERMITS);
        Self {
            bell: Doorbell::new(&slot, || WriterMsg::Commit),
            slot,
            inbox: Inbox::default(),
            expired: Inbox::default(),
            key_epoch: KeyEpoch::default(),
            room: Arc::new(Semaphore::new(room_bytes)),
            room_bytes: u32::try_from(room_bytes).unwrap_or(u32::MAX),
            standing: Arc::default(),
        }
    }

    /// The failure that blocks commits, even if the store accepts writes: the Writer cannot load its state, or cannot
    /// fence.
    pub fn blocked(&self) -> Option<FailureClass> {
        self.standing().blocked
    }

    pub(super) fn has_read(&self) -> bool {
        self.standing().has_read
    }

    pub(super) fn commits_again(&self) {
        *self.standing() = Standing { has_read: true, blocked: None };
    }

    pub(super) fn is_blocked(&self, class: FailureClass) {
        self.standing().blocked = Some(class);
    }

    fn standing(&self) -> MutexGuard<'_, Standing> {
        self.standing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn slot(&self) -> &Slot<WriterMsg> {
        &self.slot
    }

    /// Queues a batch once there is capacity. Every caller in it gets a reply: if no capacity is free in time or no
    /// Writer is running, the entries are dropped, which rejects them.
    pub async fn commit(&self, entries: Vec<CommitEntry>) {
        let Some(deadline) = entries.iter().map(|entry| entry.deadline).max() else { return };
        let bytes = entries.iter().map(CommitEntry::bytes).sum::<usize>();
        let wanted = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.room_bytes);
        let room = Arc::clone(&self.room).acquire_many_owned(wanted);
        let Ok(Ok(room)) = timeout_at(deadline, room).await else { return };
        if !self.slot.is_running() {
            return;
        }
        self.inbox.push(CommitBatch { entries, bytes, room });
        self.bell.ring();
    }

    /// Returns the epoch of a dedupe key lookup that begins now.
    pub fn look_at_keys(&self) -> u64 {
        self.key_epoch.get()
    }

    pub(super) fn key_epoch(&self) -> &KeyEpoch {
        &self.key_epoch
    }

    /// Has the Writer remove these keys, which were looked up in epoch `seen`. Returns once the removal is applied, or
    /// `None` if the Writer is unavailable or the write failed: retry later.
    pub async fn end_expired(&self, keys: Vec<ExpiredKey>, seen: u64) -> Option<Ended> {
        if !self.slot.is_running() {
            return None;
        }
        let (reply, ended) = oneshot::channel();
        self.expired.push(ExpiredKeys { keys, seen, reply });
        self.bell.ring();
        ended.await.ok()
    }

    pub(super) fn take_expired(&self) -> Option<ExpiredKeys> {
        self.expired.pop_if(|_| true)
    }

    /// Rearms the wake-up signal. The Writer calls it before it reads its inboxes.
    pub(super) fn awake(&self) {
        self.bell.answered();
    }

    /// Removes the next batch if `fits` accepts it.
    pub(super) fn take_if(&self, fits: impl FnOnce(&CommitBatch) -> bool) -> Option<CommitBatch> {
        self.inbox.pop_if(fits)
    }

    /// Drops everything queued. These hooks were never started, so dropping them rejects them.
    pub(super) fn refuse_waiting(&self) {
        drop(self.inbox.take(usize::MAX));
        drop(self.expired.take(usize::MAX));
    }

    /// Signals that there is capacity for another group.
    pub(super) fn wake(&self) {
        if !self.inbox.is_empty() || !self.expired.is_empty() {
            self.bell.ring();
        }
    }

    /// Requests a fence, because an fsync failed in this generation of the store.
    pub(super) fn fence(&self, after_generation: u64) {
        self.slot.cast(WriterMsg::Fence { after_generation: Some(after_generation) });
    }
}
