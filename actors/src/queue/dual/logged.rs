//! The part of a group that exists only in dual mode: the hooks that get a record in the intake log, and their callers.

use std::borrow::Cow;

use bytes::Bytes;

use super::IntakeHandle;
use super::allowance::LogAllowance;
use super::pending::GroupWaiter;
use crate::model::batch::Batch;
use crate::model::delivery::PendingRow;
use crate::model::history::Record;
use crate::model::ids::{HookId, Seq};
use crate::queue::key_claim::KeyClaim;
use crate::queue::ledger::{Caller, Ledger};
use crate::queue::reply::{CommitAnswer, Refusal};
use crate::queue::writer_handle::{CommitEntry, Origin};

/// A hook with a record. It has everything that is needed to repeat either half of its commit.
#[derive(Debug)]
pub(crate) struct LoggedHook {
    pub(crate) seq: Seq,
    pub(crate) value: Bytes,
    pub(crate) key: Option<Box<KeyClaim>>,
    pub(in crate::queue) tenant: Cow<'static, str>,
    pub(in crate::queue) received_at_ms: u64,
    pub(in crate::queue) rows: Vec<(u16, PendingRow)>,
    pub(in crate::queue) summary: Option<Record>,
}

/// The caller of a duplicate.
struct DuplicateCaller {
    original: HookId,
    /// The original's seq, unless it is known to be synced.
    seq: Option<Seq>,
    caller: Caller,
}

pub(in crate::queue) struct LoggedGroup<'a> {
    intake: &'a IntakeHandle,
    allowance: LogAllowance<'a>,
    hooks: Vec<LoggedHook>,
    waiters: Vec<GroupWaiter>,
    duplicates: Vec<DuplicateCaller>,
    /// The receive times of the hooks that bypass the log.
    unlogged_ms: Vec<u64>,
}

impl<'a> LoggedGroup<'a> {
    pub(in crate::queue) fn new(intake: &'a IntakeHandle, capacity: usize) -> Self {
        Self {
            intake,
            allowance: intake.allowance(),
            hooks: Vec::with_capacity(capacity),
            waiters: Vec::with_capacity(capacity),
            duplicates: Vec::new(),
            unlogged_ms: Vec::new(),
        }
    }

    /// Returns whether a new hook gets a record. A hook without one is committed as in disk mode.
    ///
    /// A release needs only its local half, so neither the gate nor its size can block it.
    ///
    /// # Errors
    /// The hook needs a record, and the log cannot accept one now.
    pub(in crate::queue) fn admit(
        &mut self,
        entry: &mut CommitEntry,
        archive: bool,
    ) -> Result<bool, Refusal> {
        let bytes = entry.value.len();
        let is_stored = archive || !entry.rows.is_empty();
        let allowance = &mut self.allowance;
        let has_record = match entry.origin {
            Origin::Ingest if is_stored => allowance.admit(bytes)?,
            Origin::Release if is_stored && allowance.accepts_local => allowance.admit(bytes)?,
            Origin::Release if is_stored && allowance.fits_a_record(bytes) => {
                allowance.reserve(bytes)?
            }
            Origin::Ingest | Origin::Release | Origin::Copy | Origin::Survivor { .. } => {
                return Ok(false);
            }
        };

        // Only a provider's hook needs a back-fill. After the loss of a release, its hook is in the quarantine again.
        if !has_record && entry.origin == Origin::Ingest {
            entry.reply.is_local = true;
            self.unlogged_ms.push(entry.received_at_ms);
        }
        Ok(has_record)
    }

    /// Adds an admitted hook.
    pub(in crate::queue) fn push(&mut self, seq: Seq, entry: CommitEntry) {
        let CommitEntry {
            origin,
            tenant,
            received_at_ms,
            value,
            rows,
            key,
            summary,
            reply,
            permit,
            ..
        } = entry;
        self.hooks.push(LoggedHook { seq, value, key, tenant, received_at_ms, rows, summary });
        let caller = Caller { reply, answer: CommitAnswer::Committed(seq), permit };
        let accepts_local_half = origin == Origin::Release || self.allowance.accepts_local;
        self.waiters.push(GroupWaiter { caller, accepts_local_half });
    }

    pub(in crate::queue) fn add_duplicate(
        &mut self,
        original: HookId,
        seq: Option<Seq>,
        caller: Caller,
    ) {
        self.duplicates.push(DuplicateCaller { original, seq, caller });
    }

    /// Starts the log half of the group `first..=last`, which is in the ledger, and adds the marks to its batch.
    pub(in crate::queue) fn start(
        mut self,
        ledger: &Ledger,
        first: Seq,
        last: Seq,
        batch: &mut Batch,
    ) {
        let hooks = std::mem::take(&mut self.hooks);
        let waiters = std::mem::take(&mut self.waiters);
        let marks = self.intake.start(first, last, hooks, waiters);
        marks.write(batch);
        if !self.unlogged_ms.is_empty() {
            self.intake.note_unlogged(&self.unlogged_ms, batch);
        }
        self.join_duplicates(ledger);
    }

    /// Hands each duplicate to its original. One whose original is neither pending nor in the ledger is acked.
    pub(in crate::queue) fn join_duplicates(self, ledger: &Ledger) {
        for DuplicateCaller { original, seq, caller } in self.duplicates {
            let Some(caller) = self.intake.join(original, caller) else { continue };
            match seq {
                Some(seq) => ledger.join(seq, caller),
                None => caller.reply.send(caller.answer),
            }
        }
    }

    /// Rejects the callers of a group of which neither half has started.
    pub(in crate::queue) fn refuse(self) {
        let duplicates = self.duplicates.into_iter().map(|duplicate| duplicate.caller);
        for caller in self.waiters.into_iter().map(|waiter| waiter.caller).chain(duplicates) {
            caller.reply.send(CommitAnswer::Refused(Refusal::StoreUnavailable));
        }
    }
}
