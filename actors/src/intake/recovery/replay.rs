//! Applies records of the log to the store, by one rule:
//!
//! | The row at the record's seq | Effect |
//! | --- | --- |
//! | The same hook id | Nothing |
//! | Any, if the store has had the record | Nothing: the hook was delivered or deleted |
//! | None | The hook is written under that seq |
//! | Another hook, or any if the running node has applied earlier records | The hook is written under a new seq, unless the store has it already |
//!
//! A repeated or reordered record therefore changes nothing. A hook that was delivered after the backup is delivered again,
//! with the same id. A quarantined hook returns to the quarantine, and leaves it with the record of its release.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use tracing::warn;

use super::{Recovery, RecoveryState, RecoverySummary, ReplayFrom};
use crate::archive::ArchiveHandle;
use crate::intake::republish::StoredHooks;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::intake::{Content, LogRecord, Record};
use crate::model::keys::{HookKey, QuarantinePart};
use crate::model::ops::Ops;
use crate::model::quarantine::HeldKey;
use crate::ports::KvError;
use crate::queue::Requeued;
use crate::survivors::{AdmittedSurvivors, Survivors};

/// The maximum number of sources in the warning about unroutable hooks.
const NAMED_SOURCES: usize = 20;

/// The row that the store has under a seq.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowAtSeq {
    Absent,
    Hook(HookId),
    Undecodable,
}

/// The content of one of this node's records.
struct DecodedRecord {
    content: Content,
    /// The store has had the record, so its hook is stored, delivered or deleted.
    was_had: bool,
}

/// A [`DecodedRecord`] of a hook that is not quarantined.
struct LoggedHook {
    record: Record,
    was_had: bool,
}

impl LoggedHook {
    fn may_be_missing(&self, row: RowAtSeq) -> bool {
        !self.was_had && row != RowAtSeq::Hook(self.record.envelope.id)
    }
}

/// A hook that the replay writes.
struct MissingHook {
    /// Has the seq under which the hook is written.
    record: Record,
    /// Another hook has its seq in the log, or it must follow the hooks that the running node has applied.
    has_new_seq: bool,
    /// Its seq shows the order of arrival, on which a sink with `latest` relies.
    is_in_order: bool,
}

pub(super) struct LogReplay<'a> {
    recovery: &'a Recovery<'a>,
    /// Nothing is written, as in a dry run.
    pub(super) only_counts: bool,
    survivors: Survivors,
    /// The hooks that are not visible in the store yet: those of this chunk, or all of a dry run.
    written: BTreeMap<Seq, HookId>,
    /// The hooks of this chunk, or of a dry run, that are in the quarantine.
    quarantined: BTreeSet<HeldKey>,
    /// The id of every stored hook. The store has no index by id, so this is read at the first collision.
    stored_ids: Option<BTreeSet<HookId>>,
    unroutable: BTreeSet<String>,
    /// The lowest seq that continues the store's own. `None` once a hook has not, because two copies of the store may then
    /// have assigned the seqs.
    continuing_seq: Option<Seq>,
    summary: RecoverySummary,
}

impl<'a> LogReplay<'a> {
    pub(super) async fn new(
        recovery: &'a Recovery<'a>,
        only_counts: bool,
        next_seq: Seq,
    ) -> Result<Self, KvError> {
        let Recovery { store, sources, version, archive, .. } = *recovery;
        let survivors = Survivors::offline(store, sources, version, archive.is_some()).await?;
        Ok(Self {
            recovery,
            only_counts,
            survivors: survivors.checking(archive.and_then(ArchiveHandle::archive)),
            written: BTreeMap::new(),
            quarantined: BTreeSet::new(),
            stored_ids: None,
            unroutable: BTreeSet::new(),
            continuing_seq: Some(next_seq),
            summary: RecoverySummary::default(),
        })
    }

    /// Returns the changes for one page of the log. The caller must write them before the next call. Returns `None` if they
    /// do not fit the volume.
    pub(super) async fn chunk(
        &mut self,
        page: Vec<(u64, LogRecord)>,
        state: &mut RecoveryState,
    ) -> Result<Option<Ops>, KvError> {
        // The previous chunk is visible in the store by now.
        if !self.only_counts {
            self.written.clear();
            self.quarantined.clear();
        }
        self.summary = self.recovery.progress.borrow().summary;

        let mut ops = Ops::default();
        let records = self.decode(page, state);
        let bytes = records.iter().map(|record| record.content.value().len()).sum();
        let hooks = self.quarantine(records, &mut ops).await?;
        let rows = self.read_rows(&hooks).await?;

        // A chunk that adds nothing needs no space.
        let adds_rows =
            !ops.is_empty() || hooks.iter().zip(&rows).any(|(hook, row)| hook.may_be_missing(*row));
        if !self.only_counts && adds_rows && !self.survivors.has_space_for(bytes).await {
            return Ok(None);
        }

        // New seqs start above this chunk, so that one collision does not displace every later record.
        for hook in &hooks {
            state.next_seq = state.next_seq.max(hook.record.seq.plus(1));
        }

        let mut missing = Vec::new();
        for (hook, row) in hooks.into_iter().zip(rows) {
            // The hook was released, even if the store has it already.
            let key = HeldKey::of_hook(&hook.record.envelope);
            let was_released = self.quarantined.remove(&key);
            if was_released {
                key.delete(ops.batch_mut());
            }

            let Some(seq) = self.place(&hook, row, state).await? else {
                self.summary.present += 1;
                continue;
            };
            self.written.insert(seq, hook.record.envelope.id);
            let has_new_seq = seq != hook.record.seq;
            self.continuing_seq = self
                .continuing_seq
                .filter(|lowest| !has_new_seq && seq >= *lowest)
                .map(|_| seq.plus(1));
            let is_in_order = self.continuing_seq.is_some() && !was_released;
            missing.push(MissingHook {
                record: Record { seq, ..hook.record },
                has_new_seq,
                is_in_order,
            });
            state.confirm(seq);
        }

        state.facts.unsure_deliveries += self.write(missing, &mut ops).await?;
        self.recovery.progress.send_modify(|progress| progress.summary = self.summary);
        Ok(Some(ops))
    }

    /// Reads the row under the seq of each hook.
    async fn read_rows(&self, hooks: &[LoggedHook]) -> Result<Vec<RowAtSeq>, KvError> {
        let keys = || hooks.iter().map(|hook| HookKey(hook.record.seq).encode().to_vec()).collect();
        let values = self.recovery.store.read_each(Cf::Hooks, keys).await?;
        let classify = |value: Option<Vec<u8>>| match value {
            Some(value) => id_of(&value.into()).map_or(RowAtSeq::Undecodable, RowAtSeq::Hook),
            None => RowAtSeq::Absent,
        };
        Ok(values.into_iter().map(classify).collect())
    }

    /// Returns this node's hooks, except the erased ones and those that this recovery has published.
    fn decode(&mut self, page: Vec<(u64, LogRecord)>, state: &RecoveryState) -> Vec<DecodedRecord> {
        let node = &self.recovery.intake.settings.node_id;
        // An operator who names a position wants its hooks again.
        let skips_had = self.recovery.request.from == ReplayFrom::Stored;

        let mut decoded = Vec::new();
        for (_, record) in page.into_iter().filter(|(_, record)| record.is_of(node)) {
            if record.origin().is_some_and(|(writer, _)| writer == state.writer) {
                continue;
            }
            self.summary.records += 1;
            match record.content() {
                Ok(content) if !self.survivors.is_erased(content.envelope()) => {
                    let was_had = skips_had && state.log.has_had(&record);
                    decoded.push(DecodedRecord { content, was_had });
                }
                // The caller has reported a gap, unless the store has had the record.
                Ok(_) | Err(_) => self.summary.skipped += 1,
            }
        }
        decoded
    }

    /// Writes the quarantined hooks, whatever the quarantine's limits, and returns the others.
    async fn quarantine(
        &mut self,
        records: Vec<DecodedRecord>,
        ops: &mut Ops,
    ) -> Result<Vec<LoggedHook>, KvError> {
        // Find out which of these hooks the store's quarantine has.
        let keys: Vec<_> =
            records.iter().map(|record| HeldKey::of_hook(record.content.envelope())).collect();
        let summary_keys = keys.iter().map(|key| key.of(QuarantinePart::Summary)).collect();
        let summaries = self.recovery.store.multi_get(Cf::Quarantine, summary_keys).await?;
        for (key, summary) in keys.into_iter().zip(summaries) {
            if summary.is_some() {
                self.quarantined.insert(key);
            }
        }

        let mut hooks = Vec::new();
        for DecodedRecord { content, was_had } in records {
            match content {
                Content::Hook(record) => hooks.push(LoggedHook { record, was_had }),
                Content::Quarantined(hook) => {
                    let is_new = !was_had && self.quarantined.insert(hook.key());
                    if is_new {
                        hook.key().put(&hook.summary().0, hook.value.clone(), ops.batch_mut());
                        self.summary.applied += 1;
                    } else {
                        self.summary.present += 1;
                    }
                }
            }
        }
        Ok(hooks)
    }

    /// Applies the rule of this module. Returns the seq to write the hook under, or `None` if it must not be written.
    async fn place(
        &mut self,
        hook: &LoggedHook,
        stored_row: RowAtSeq,
        state: &mut RecoveryState,
    ) -> Result<Option<Seq>, KvError> {
        let seq = hook.record.seq;
        let id = hook.record.envelope.id;
        let row = match self.written.get(&seq) {
            Some(written_id) => RowAtSeq::Hook(*written_id),
            None => stored_row,
        };
        if row == RowAtSeq::Hook(id) {
            state.confirm(seq);
            return Ok(None);
        }
        if hook.was_had {
            return Ok(None);
        }

        // The store may have the hook under another seq.
        let is_seq_taken = row != RowAtSeq::Absent;
        let needs_new_seq = is_seq_taken || state.is_continued;
        if needs_new_seq && self.stored_ids.is_none() {
            self.stored_ids = Some(self.read_ids().await?);
        }
        if let Some(stored_ids) = &mut self.stored_ids
            && !stored_ids.insert(id)
        {
            return Ok(None);
        }
        if !needs_new_seq {
            return Ok(Some(seq));
        }

        let new_seq = state.next_seq;
        state.next_seq = new_seq.plus(1);
        if is_seq_taken {
            warn!(%id, seq = seq.0, new_seq = new_seq.0, "seq collision: another hook has the seq of a record in the intake log");
        }
        Ok(Some(new_seq))
    }

    async fn read_ids(&self) -> Result<BTreeSet<HookId>, KvError> {
        let mut ids: BTreeSet<HookId> = self.written.values().copied().collect();
        let mut hooks = StoredHooks::above(self.recovery.store, Seq(0));
        while let Some(page) = hooks.next().await? {
            ids.extend(page.iter().filter_map(|(_, value)| id_of(value)));
        }
        Ok(ids)
    }

    /// Adds the hooks to `ops`, and counts them. Returns the number of deliveries that may be missing.
    async fn write(&mut self, hooks: Vec<MissingHook>, ops: &mut Ops) -> Result<u64, KvError> {
        let facts: Vec<_> = hooks
            .iter()
            .map(|hook| (hook.record.envelope.source_id.clone(), hook.has_new_seq))
            .collect();

        let (records, are_in_order): (_, Vec<_>) =
            hooks.into_iter().map(|hook| (hook.record, hook.is_in_order)).unzip();
        let mut survivors = self.survivors.of_records(records).await?;
        for ((_, survivor), is_in_order) in survivors.iter_mut().zip(are_in_order) {
            survivor.is_in_order = is_in_order;
        }
        let AdmittedSurvivors { outcomes, unsure } =
            self.survivors.admit(survivors, self.recovery.clock, ops).await?;

        for ((source_id, has_new_seq), outcome) in facts.into_iter().zip(outcomes) {
            if outcome == Requeued::Unrouted {
                self.summary.unroutable += 1;
                self.unroutable.insert(source_id);
            } else if has_new_seq {
                self.summary.collided += 1;
            } else {
                self.summary.applied += 1;
            }
        }
        Ok(unsure)
    }

    pub(super) fn warn_of_unroutable(&self) {
        if self.unroutable.is_empty() {
            return;
        }
        let sources: Vec<_> = self.unroutable.iter().take(NAMED_SOURCES).collect();
        warn!(
            hooks = self.summary.unroutable,
            ?sources,
            "replayed hooks have no usable source; repair it, or create it and run `ankusa ctl resend --outcome dead --source ID`"
        );
    }
}

fn id_of(value: &Bytes) -> Option<HookId> {
    Envelope::decode_shared(value).ok().map(|envelope| envelope.id)
}
