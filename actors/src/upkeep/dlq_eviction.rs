//! Selects dead letters, oldest first, and has Dispatch delete those whose hooks are in the archive. It runs in the caller's task, so
//! Dispatch never waits for the object store.

use std::collections::BTreeSet;

use crate::archive::ArchiveHandle;
use crate::bulk::{
    BulkChunk, BulkCounts, BulkOptions, BulkPage, BulkStages, BulkStep, Decision, KeepReason,
    run_stages,
};
use crate::dispatch::dlq::{DeadCursor, DeadIndexEntry, find};
use crate::dispatch::{DispatchError, DispatchHandle, DlqSize, EvictRule, EvictStep, dead_sizes};
use crate::model::bulk::{Action, Place, Purgeable};
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::ArchiveKey;
use crate::model::replay::{JobKind, ReplayJob};
use crate::ports::{Direction, KvError};
use crate::sources::SourceTable;
use crate::store::StoreHandle;

/// Dead letters checked in one step.
const CHUNK_ROWS: usize = 500;

const DELETE: Decision = Decision::Delete(Purgeable::Dead);

pub type DlqPurgeStep = BulkStep<DlqPurgeOptions>;

/// The default is an operator's purge.
#[derive(Clone, Copy, Debug)]
pub struct DlqPurgeOptions {
    pub(crate) rule: EvictRule,
    /// The rows that a step checks in addition to its limit, in case some must be kept. Each can cost a read of an index.
    pub(crate) spare_rows: usize,
}

impl Default for DlqPurgeOptions {
    fn default() -> Self {
        Self { rule: EvictRule::Purge, spare_rows: CHUNK_ROWS }
    }
}

impl BulkOptions for DlqPurgeOptions {
    const PLACE: Place = Place::DeadLetters;
    const ACTION: Action = Action::Purge;
    type Cursor = DeadCursor;
}

/// The handles that an eviction needs.
#[derive(Clone)]
pub(crate) struct Evictor {
    pub store: StoreHandle,
    pub sources: SourceTable,
    pub dispatch: DispatchHandle,
    pub archive: ArchiveHandle,
}

/// A selected dead letter.
struct EvictionCandidate {
    entry: DeadIndexEntry,
    is_needed_by_job: bool,
    /// Its hook still has an archive obligation.
    is_awaiting: bool,
    is_archived: bool,
    bytes: u64,
}

/// One step of an eviction.
struct EvictionStages<'a> {
    evictor: &'a Evictor,
    step: DlqPurgeStep,
}

impl BulkStages for EvictionStages<'_> {
    type Found = EvictionCandidate;
    type Cursor = DeadCursor;
    type Error = DispatchError;

    async fn select(&mut self) -> Result<BulkPage<EvictionCandidate, DeadCursor>, DispatchError> {
        let DlqPurgeStep { selection, options, cursor, limit, .. } = &self.step;
        let rows = limit.saturating_add(options.spare_rows).clamp(1, CHUNK_ROWS);
        let Evictor { store, sources, .. } = self.evictor;
        let page =
            find(store, selection, Some(sources.now()), Direction::Forward, *cursor, rows).await?;

        let mut found: Vec<EvictionCandidate> = Vec::new();
        let mut deletions = 0;
        for candidate in self.evictor.examine(page.found, options.rule).await? {
            // Enough rows: the next step starts at this one.
            if deletions == *limit {
                let next = found.last().map(|last| last.entry.cursor()).or(*cursor);
                return Ok(BulkPage { found, next });
            }
            deletions += usize::from(self.decide(&candidate) == DELETE);
            found.push(candidate);
        }
        Ok(BulkPage { found, next: page.next })
    }

    fn decide(&self, found: &EvictionCandidate) -> Decision {
        if found.is_needed_by_job {
            Decision::Keep(KeepReason::NeededByJob)
        } else if found.is_awaiting {
            Decision::Keep(KeepReason::AwaitingArchive)
        } else if !found.is_archived {
            Decision::Keep(KeepReason::Unarchived)
        } else if found.entry.tenant.is_none() {
            Decision::Keep(KeepReason::Unreadable)
        } else {
            DELETE
        }
    }

    fn bytes(found: &EvictionCandidate) -> u64 {
        found.bytes
    }

    async fn apply(
        &mut self,
        decided: Vec<(Decision, EvictionCandidate)>,
        counts: &mut BulkCounts,
    ) -> Result<(), DispatchError> {
        let deleted = decided.into_iter().filter(|(decision, _)| *decision == DELETE);
        let keys: Vec<_> = deleted.map(|(_, found)| found.entry.key).collect();
        if !keys.is_empty() {
            let step = EvictStep { keys, rule: self.step.options.rule };
            let DlqSize { rows, bytes } = self.evictor.dispatch.evict(step).await?;
            counts.correct(DELETE, rows, bytes);
        }
        Ok(())
    }
}

impl Evictor {
    /// Checks the next chunk of the selected dead letters, and evicts those that may go.
    ///
    /// # Errors
    /// The chunk may have been evicted. Repeating the step is safe.
    pub(crate) async fn step(
        &self,
        step: DlqPurgeStep,
    ) -> Result<BulkChunk<DeadCursor>, DispatchError> {
        let is_dry_run = step.is_dry_run;
        run_stages(&mut EvictionStages { evictor: self, step }, is_dry_run).await
    }

    async fn examine(
        &self,
        entries: Vec<DeadIndexEntry>,
        rule: EvictRule,
    ) -> Result<Vec<EvictionCandidate>, KvError> {
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let jobs = self.spared_jobs(rule).await?;
        let awaiting = self.awaiting(&entries).await?;
        let sizes = dead_sizes(&self.store, &entries).await?;

        let mut candidates = Vec::with_capacity(entries.len());
        let mut hooks = Vec::new();
        for (entry, bytes) in entries.into_iter().zip(sizes) {
            let DeadIndexEntry { key, source_id, hook_id, .. } = &entry;
            let is_needed_by_job =
                jobs.iter().any(|job| job.needs(&key.encode(), key.at_ms, source_id, hook_id));
            let is_awaiting = awaiting.contains(&key.seq);
            if !is_needed_by_job && !is_awaiting {
                hooks.push((key.seq, hook_id.clone()));
            }
            candidates.push(EvictionCandidate {
                entry,
                is_needed_by_job,
                is_awaiting,
                is_archived: false,
                bytes,
            });
        }

        let archived = self.archive.archived(&hooks).await;
        for candidate in &mut candidates {
            candidate.is_archived = archived.contains(&candidate.entry.key.seq);
        }
        Ok(candidates)
    }

    /// The live replay jobs, if only retention would evict their rows. The caps spare none, because a paused job would then stop
    /// ingest.
    async fn spared_jobs(&self, rule: EvictRule) -> Result<Vec<ReplayJob>, KvError> {
        match rule {
            EvictRule::Limits { cap, .. } if !DlqSize::read(&self.store)?.exceeds(cap) => {
                self.store.live_replay_jobs(JobKind::Dlq).await
            }
            EvictRule::Limits { .. } | EvictRule::Purge => Ok(Vec::new()),
        }
    }

    /// The hooks that still have an archive obligation.
    async fn awaiting(&self, found: &[DeadIndexEntry]) -> Result<BTreeSet<Seq>, KvError> {
        let keys = found.iter().map(|dead| ArchiveKey(dead.key.seq).encode().to_vec()).collect();
        let rows = found.iter().zip(self.store.multi_get(Cf::Index, keys).await?);
        Ok(rows.filter_map(|(dead, obligation)| obligation.map(|_| dead.key.seq)).collect())
    }
}
