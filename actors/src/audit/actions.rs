//! Actions that are not one batch, such as a reload: pending before they start, and a row when they end.

use std::collections::VecDeque;
use std::sync::Arc;

use serde_json::Value;
use tokio::sync::oneshot;
use tracing::warn;

use super::trail::NewRow;
use super::{AuditHandle, AuditMsg, AuditState, read, trail};
use crate::model::audit::{AuditRow, Caller, Entry, Outcome};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::AuditKey;
use crate::ports::{AuditEvent, Event, KvError};
use crate::store::Lease;

/// Rows that may wait for the store. Further actions are only logged.
const MAX_WAITING: usize = 1_000;

/// An action that has ended.
pub(crate) struct Finished {
    caller: Arc<Caller>,
    entry: Entry,
    /// False if it was refused before it had any effect.
    leaves_row: bool,
}

#[derive(Clone)]
struct WaitingRow {
    row: AuditRow,
    /// If false, only the action's pending row is deleted.
    leaves_row: bool,
}

/// The rows of finished actions that are not in the store yet, oldest first.
#[derive(Default)]
pub(super) struct WaitingRows {
    rows: VecDeque<WaitingRow>,
    /// The key that the first row has, if its failed write landed.
    in_doubt: Option<AuditKey>,
}

impl WaitingRows {
    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// An action in progress. If it is dropped, the action is recorded as `interrupted`.
#[must_use]
pub struct Pending {
    audit: AuditHandle,
    entry: Option<Entry>,
    is_stored: bool,
}

impl AuditHandle {
    /// Records that an action starts. Never fails: the action may be the one that repairs the store.
    pub async fn begin(&self, entry: Entry) -> Pending {
        let mut pending = self.pending(entry.clone());
        let begin = |reply| AuditMsg::Begin(Arc::clone(&self.caller), Box::new(entry), reply);
        pending.is_stored = self.call_with_timeout(begin).await.unwrap_or(false);
        pending
    }

    /// Runs an action between [`Self::begin`] and [`Pending::finish`], and returns its result.
    ///
    /// # Errors
    /// The action's error. Its text is not recorded.
    pub async fn run<T, E>(
        &self,
        entry: Entry,
        action: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let pending = self.begin(entry).await;
        let result = action.await;
        pending.finish(result.is_ok(), Value::Null).await;
        result
    }

    /// Like [`Self::run`], but stores no pending row. A backup would contain that row, and its restore would report the action as
    /// interrupted.
    ///
    /// # Errors
    /// The action's error.
    pub async fn run_without_pending_row<T, E>(
        &self,
        entry: Entry,
        action: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let pending = self.pending(entry);
        let result = action.await;
        pending.finish(result.is_ok(), Value::Null).await;
        result
    }

    /// Records an action that has no result to wait for. Never fails, like [`Self::begin`].
    pub async fn record(&self, entry: Entry) {
        self.pending(entry).finish(true, Value::Null).await;
    }

    fn pending(&self, entry: Entry) -> Pending {
        Pending { audit: self.clone(), entry: Some(entry), is_stored: false }
    }
}

impl Pending {
    /// Whether the action will have a row even if the node crashes now.
    pub fn is_stored(&self) -> bool {
        self.is_stored
    }

    /// Records the result, and adds `detail` to the entry's.
    pub async fn finish(mut self, is_ok: bool, detail: Value) {
        let outcome = if is_ok { Outcome::Ok } else { Outcome::Failed };
        let entry = self.entry.take().map(|entry| entry.outcome(outcome).detail(detail));
        self.end(entry, true).await;
    }

    /// Leaves no row, for a request that was refused before it had any effect.
    pub async fn discard(mut self) {
        let entry = self.entry.take();
        self.end(entry, false).await;
    }

    async fn end(&self, entry: Option<Entry>, leaves_row: bool) {
        let Some(entry) = entry else { return };
        let written = self.send(entry, leaves_row);
        let _ = tokio::time::timeout(super::handle::CALL_TIMEOUT, written).await;
    }

    fn send(&self, entry: Entry, leaves_row: bool) -> oneshot::Receiver<()> {
        let caller = Arc::clone(&self.audit.caller);
        let (reply, written) = oneshot::channel();
        let row = entry.row(&caller, 0, &[]);

        // The only such actions that change rows.
        if matches!(entry.action(), "hook.redeliver" | "archive.prune") && leaves_row {
            self.audit.changes.send_replace(());
        }

        let finished = Box::new(Finished { caller, entry, leaves_row });
        let is_sent = self.audit.slot().cast(AuditMsg::Finish(finished, reply.into()));
        if !is_sent && leaves_row {
            trail::log(&row);
            warn!(action = row.action, "the audit trail is not running; the action is only logged");
        }
        written
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some(entry) = self.entry.take() {
            drop(self.send(entry.outcome(Outcome::Interrupted), true));
        }
    }
}

impl AuditState {
    /// Loads the trail, and writes the rows that wait, so that they precede later changes.
    pub(super) async fn load_and_flush(&mut self) -> Result<Lease, KvError> {
        let lease = self.trail.load().await?;
        while let Some(WaitingRow { row, leaves_row }) = self.waiting.rows.front().cloned() {
            // A write that failed may have landed anyway, and must not add the row twice.
            let landed = match self.waiting.in_doubt {
                Some(key) => self.trail.store().get(Cf::Audit, &key.encode())?.is_some(),
                None => false,
            };
            if !landed {
                self.replace_pending(row, leaves_row).await?;
            }
            self.waiting.rows.pop_front();
            self.waiting.in_doubt = None;
        }
        Ok(lease)
    }

    async fn replace_pending(&mut self, row: AuditRow, leaves_row: bool) -> Result<(), KvError> {
        // Found by content, because a pending row whose write failed or timed out may exist anyway.
        let identity = |row: &AuditRow| {
            (row.actor.clone(), row.request_id.clone(), row.action.clone(), row.resource.clone())
        };
        let pending = read::pending(self.trail.store()).await?;
        let mut batch = Batch::default();
        if let Some((key, _)) = pending.iter().find(|(_, begun)| identity(begun) == identity(&row))
        {
            batch.delete(Cf::Audit, &key.encode());
        }

        if !leaves_row {
            return if batch.is_empty() { Ok(()) } else { self.trail.write(batch).await };
        }
        let audit_seq = self.trail.last_seq.saturating_add(1);
        self.waiting.in_doubt = Some(AuditKey { audit_seq, at_ms: row.at_ms });
        self.trail.append(batch, vec![NewRow { row, entity: None }]).await
    }

    pub(super) async fn begin(&mut self, caller: &Caller, entry: &Entry) -> bool {
        let Ok(_lease) = self.load_and_flush().await else { return false };
        let row = self.row(caller, entry);
        self.trail.put_pending(row).await.is_ok()
    }

    pub(super) async fn finish(&mut self, finished: Finished) {
        let Finished { caller, entry, leaves_row } = finished;
        let row = self.row(&caller, &entry);
        let has_room = self.waiting.rows.len() < MAX_WAITING;
        if has_room {
            self.waiting.rows.push_back(WaitingRow { row: row.clone(), leaves_row });
        }

        let written = self.load_and_flush().await;
        if !leaves_row || (has_room && written.is_ok()) {
            return;
        }

        // The trail lacks the row, so the log gets it now.
        trail::log(&row);
        if has_room {
            warn!(action = row.action, "the store is unavailable; the audit row waits in memory");
        } else {
            warn!(action = row.action, "too many audit rows wait; the action is only logged");
            self.trail.args.events.emit(&Event::Audit(AuditEvent::Dropped));
        }
    }

    /// An action has no subjects, so its row needs no key.
    fn row(&self, caller: &Caller, entry: &Entry) -> AuditRow {
        entry.clone().subjects(None, None).row(caller, self.trail.args.clock.now_ms(), &[])
    }
}
