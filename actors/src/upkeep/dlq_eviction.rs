//! A walk over the dead letters, oldest first, that has Dispatch delete those whose hooks are in the archive. It runs in
//! the caller's task, so Dispatch never waits for the object store.

use std::collections::BTreeSet;

use crate::archive::ArchiveHandle;
use crate::dispatch::dlq::{DeadCursor, DeadFilter, DeadIndexEntry, find};
use crate::dispatch::{DispatchError, DispatchHandle, DlqSize, EvictRule, EvictStep};
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::ArchiveKey;
use crate::model::replay::JobKind;
use crate::ports::{Direction, KvError};
use crate::store::StoreHandle;

/// Dead letters checked in one step.
const CHUNK_ROWS: u64 = 500;

/// The position and totals of a walk.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct EvictionWalk {
    /// The last row checked. `None` before the first step and after the last.
    pub(crate) cursor: Option<DeadCursor>,
    pub(crate) evicted: DlqSize,
    /// Rows kept because their hooks are not in the archive.
    pub(crate) unarchived: u64,
    /// Those of them whose hooks still have an archive obligation.
    pub(crate) awaiting: u64,
}

/// The handles that an eviction needs.
#[derive(Clone)]
pub(crate) struct Evictor {
    pub store: StoreHandle,
    pub dispatch: DispatchHandle,
    pub archive: ArchiveHandle,
}

impl Evictor {
    /// Checks the next chunk of rows that match `filter`, and evicts at most `wanted` of them.
    ///
    /// # Errors
    /// The chunk may have been evicted. Repeating the step is safe.
    pub(crate) async fn step(
        &self,
        walk: &mut EvictionWalk,
        filter: &DeadFilter,
        rule: EvictRule,
        wanted: u64,
    ) -> Result<(), DispatchError> {
        // Each row can cost an index read, so check no more than are wanted, unless rows have had to be skipped.
        let limit = wanted.saturating_add(walk.unarchived).clamp(1, CHUNK_ROWS);
        let limit = usize::try_from(limit).unwrap_or(1);
        let (mut found, mut next) =
            find(&self.store, filter, Direction::Forward, walk.cursor, limit).await?;
        self.spare_for_replay_jobs(&mut found, rule).await?;

        let awaiting = self.awaiting(&found).await?;
        let candidates = found.iter().filter(|dead| !awaiting.contains(&dead.key.seq));
        let hooks: Vec<_> = candidates.map(|dead| (dead.key.seq, dead.hook_id.clone())).collect();
        let archived = self.archive.archived(&hooks).await;

        let mut keys = Vec::new();
        let mut last_checked = walk.cursor;
        for dead in &found {
            // Enough rows: the next step starts at this one.
            if keys.len() as u64 == wanted {
                next = last_checked;
                break;
            }
            last_checked = Some(dead.cursor());
            if archived.contains(&dead.key.seq) {
                keys.push(dead.key);
                continue;
            }
            walk.unarchived += 1;
            if awaiting.contains(&dead.key.seq) {
                walk.awaiting += 1;
            }
        }

        if !keys.is_empty() {
            walk.evicted.add(self.dispatch.evict(EvictStep { keys, rule }).await?);
        }
        walk.cursor = next;
        Ok(())
    }

    /// Removes the rows that a live replay job needs, if only retention would evict them. The caps spare none, because a paused
    /// job would then stop ingest.
    async fn spare_for_replay_jobs(
        &self,
        found: &mut Vec<DeadIndexEntry>,
        rule: EvictRule,
    ) -> Result<(), KvError> {
        let EvictRule::Limits { cap, .. } = rule else { return Ok(()) };
        if found.is_empty() || DlqSize::read(&self.store)?.exceeds(cap) {
            return Ok(());
        }

        let jobs = self.store.live_replay_jobs(JobKind::Dlq).await?;
        found.retain(|DeadIndexEntry { key, source_id, hook_id, .. }| {
            !jobs.iter().any(|job| job.needs(&key.encode(), key.at_ms, source_id, hook_id))
        });
        Ok(())
    }

    /// The hooks that still have an archive obligation.
    async fn awaiting(&self, found: &[DeadIndexEntry]) -> Result<BTreeSet<Seq>, KvError> {
        let keys = found.iter().map(|dead| ArchiveKey(dead.key.seq).encode().to_vec()).collect();
        let rows = found.iter().zip(self.store.multi_get(Cf::Index, keys).await?);
        Ok(rows.filter_map(|(dead, obligation)| obligation.map(|_| dead.key.seq)).collect())
    }
}
