//! One pass of the search: queues the hooks of the lineage's segments that the store has not seen, oldest first.

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::{error, warn};

use crate::archive::{
    Archive, ArchiveError, ArchiveHandle, ArchivedHook, KnownHooks, ListedSegment, ReconcileReport,
    WantedHooks,
};
use crate::model::ids::{HookId, Seq};
use crate::model::ops::Ops;
use crate::ports::{Clock, Lane};
use crate::store::StoreHandle;
use crate::store::losses::{DAMAGED, Loss, LossKey};
use crate::store::restore_record::{ArchiveSearch, RestoreRecord};
use crate::survivors::{AdmittedSurvivors, BOOT_PATIENCE, Survivors};

/// The limits of one batch of hooks.
const CHUNK_HOOKS: usize = 512;
const CHUNK_BYTES: usize = 2 << 20;

const NOT_ACCEPTING: &str =
    "the store does not accept hooks now, or its volume has no space for them";

const MAX_UNREAD_KEYS: usize = 5;
const MAX_LOGGED_IDS: usize = 100;

/// The seqs of a pass that precedes the start of the node. A hook keeps its own if that is free.
pub(crate) struct OfflineSeqs {
    pub(crate) next: Seq,
    /// The replay of the intake log follows. It finds a hook only under its own seq, so the pass ends at the first hook that
    /// would need another.
    pub(crate) precedes_log: bool,
    /// The watcher of the running node repeats the pass.
    pub(crate) is_repeated: bool,
}

impl OfflineSeqs {
    fn assign(&mut self, hook: &ArchivedHook) -> Result<Seq, ArchiveError> {
        let keeps_seq = hook.is_seq_exact && hook.seq >= self.next;
        if self.precedes_log && !keeps_seq {
            return Err(ArchiveError::Interrupted("the intake log is replayed first"));
        }
        let seq = hook.seq.max(self.next);
        self.next = seq.plus(1);
        Ok(seq)
    }
}

/// The inputs of one pass.
pub(crate) struct SearchPass<'a> {
    pub(crate) store: &'a StoreHandle,
    pub(crate) archive: &'a Archive,
    pub(crate) compactor: &'a ArchiveHandle,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) report: &'a watch::Sender<ReconcileReport>,
    pub(crate) survivors: Survivors,
    /// `None` on a running node, whose Writer assigns the seqs.
    pub(crate) seqs: Option<OfflineSeqs>,
}

/// The segments that a pass reads.
struct SegmentListing {
    segments: Vec<ListedSegment>,
    /// The search's `list_from_seq`, if the days before the backup are left to the next pass.
    deferred_from_seq: Option<u64>,
}

/// The facts about a hook that are needed after the queue has taken it.
struct HookFacts {
    position: usize,
    id: HookId,
    is_archived: bool,
}

struct PassState {
    /// The record as last saved, with the counts since then.
    record: RestoreRecord,
    /// It is stored as a part of `record`.
    search: ArchiveSearch,
    /// Read for the first segment that has a wanted hook.
    known: Option<KnownHooks>,
    progressed_at: Instant,
}

impl PassState {
    /// Records that the queue has handled a hook of the segment `key`.
    fn note_queued(&mut self, key: &str, hook: &HookFacts, is_stored: bool, now_ms: u64) {
        self.search.resume = Some((key.to_owned(), hook.position + 1));
        if is_stored {
            self.record.hooks_from_archive += 1;
        }
        if let Some(known) = &mut self.known
            && !hook.is_archived
        {
            known.add_hook(hook.id);
        }

        if let Some(window) = &mut self.record.window {
            let received_ms = hook.id.at_ms();
            window.include(received_ms);
            // A host that accepted a hook after the restore may have accepted others since.
            if self.record.restored_at_ms.is_some_and(|restored_ms| received_ms >= restored_ms) {
                window.include(now_ms);
            }
        }
    }

    /// Returns the number of hooks of the segment `key` that an earlier pass has done.
    fn hooks_done_in(&self, key: &str) -> usize {
        match &self.search.resume {
            Some((resumed_key, done)) if resumed_key == key => *done,
            Some(_) | None => 0,
        }
    }

    fn end_segment(&mut self, key: &str) {
        self.search.resume.take_if(|(resumed_key, _)| resumed_key == key);
    }

    fn record_with_search(&self) -> RestoreRecord {
        RestoreRecord { search: Some(self.search.clone()), ..self.record.clone() }
    }
}

impl SearchPass<'_> {
    /// Does nothing if the store has no active search.
    ///
    /// # Errors
    /// The archive or the store has failed as a whole. The next pass continues.
    pub(crate) async fn run(mut self) -> Result<(), ArchiveError> {
        let record = RestoreRecord::read(self.store)?;
        let Some(search) = record.search.clone() else { return Ok(()) };
        if !search.is_active(self.clock.retention_ms()) {
            return Ok(());
        }

        let mut state = PassState { record, search, known: None, progressed_at: Instant::now() };
        let listing = self.bounded(&state, self.list(&state)).await?;
        let result = self.read_all(&listing.segments, &mut state).await;

        // A pass that has failed saves its progress too, unless the store is the cause.
        state.search.list_from_seq = state.search.list_from_seq.or(listing.deferred_from_seq);
        state.search.is_complete &= result.is_ok();
        let has_store_failed = matches!(result, Err(ArchiveError::Store(_)));
        if !has_store_failed && state.record_with_search() != state.record {
            self.save(&mut state, Ops::default()).await?;
        }
        result
    }

    /// Lists the unseen segments, possibly without the days before the backup.
    ///
    /// Only a clock that stepped back puts a new hook into those days. The intake log returns such a hook in its order, so a
    /// boot lists those days only without the log, or if the later segments skip a seq.
    async fn list(&self, state: &PassState) -> Result<SegmentListing, ArchiveError> {
        let PassState { record, search, .. } = state;
        let may_defer =
            self.seqs.as_ref().is_some_and(|seqs| seqs.precedes_log && seqs.is_repeated);
        if let Some(from) = search.list_from_seq
            && may_defer
            && record.was_logged
        {
            let mut recent = search.clone();
            recent.list_from_seq = None;
            let segments = self.archive.unseen_segments(&recent, self.report).await?;
            if are_consecutive(&segments, Seq(from)) {
                return Ok(SegmentListing { segments, deferred_from_seq: Some(from) });
            }
        }

        let segments = self.archive.unseen_segments(search, self.report).await?;
        Ok(SegmentListing { segments, deferred_from_seq: None })
    }

    /// Reads the segments in order. One that cannot be read is skipped, and recorded in the search.
    async fn read_all(
        &mut self,
        segments: &[ListedSegment],
        state: &mut PassState,
    ) -> Result<(), ArchiveError> {
        let mut unread = Vec::new();
        let mut can_retry = false;
        for segment in segments {
            // Only the failure of a single object lets the pass continue.
            let result = match self.read(segment, state).await {
                Ok(()) => Ok(()),
                Err(
                    error @ (ArchiveError::Bucket { .. }
                    | ArchiveError::UnknownCodec { .. }
                    | ArchiveError::Corrupt { .. }),
                ) => Err(error),
                Err(error) => return Err(error),
            };
            let Err(error) = self.bounded(state, self.archive.isolate(result)).await? else {
                state.progressed_at = Instant::now();
                continue;
            };

            if unread.len() < MAX_UNREAD_KEYS {
                warn!(%error, "cannot read a segment that was archived after the backup; skipping it for now");
            }
            self.report.send_modify(|report| report.skipped += 1);
            unread.push(segment.name.key());
            can_retry |= !matches!(error, ArchiveError::Corrupt { .. });
            // The next pass lists this segment's day again.
            if let Some(directory) = segment.name.directory() {
                state.search.days.include(directory.day.start_ms());
            }
        }

        let search = &mut state.search;
        search.list_from_seq = None;
        search.is_complete = !can_retry;
        search.unread = unread.len() as u64;
        unread.truncate(MAX_UNREAD_KEYS);
        search.unread_keys = unread;
        Ok(())
    }

    /// Queues the missing hooks of one segment, and then catalogues it.
    async fn read(
        &mut self,
        segment: &ListedSegment,
        state: &mut PassState,
    ) -> Result<(), ArchiveError> {
        let archive = self.archive;
        let key = segment.name.key();
        let WantedHooks { mut hooks, damaged } =
            self.bounded(state, archive.wanted_hooks(segment, &state.search)).await?;

        let done = state.hooks_done_in(&key);
        hooks.retain(|hook| hook.position >= done);
        // `set_aside` needs the known hooks too.
        if !hooks.is_empty() || damaged.is_some() {
            self.remove_known(&mut hooks, state).await?;
        }

        let mut hooks = hooks.into_iter().peekable();
        while hooks.peek().is_some() {
            let mut chunk = Vec::new();
            let mut bytes = 0;
            while chunk.len() < CHUNK_HOOKS
                && bytes < CHUNK_BYTES
                && let Some(hook) = hooks.next()
            {
                bytes += hook.survivor.value.len();
                chunk.push(hook);
            }
            self.queue(&key, chunk, bytes, state).await?;
        }
        state.progressed_at = Instant::now();

        if let Some(damaged) = damaged {
            return self.set_aside(key, damaged, state).await;
        }
        match self.bounded(state, archive.catalogue_unseen(self.compactor, segment)).await? {
            Some(row) => {
                self.report.send_modify(|report| report.catalogued += 1);
                if let Some(known) = &mut state.known {
                    known.add_segment(row);
                }
            }
            None => state.search.uncatalogued.push(key.clone()),
        }
        state.end_segment(&key);
        Ok(())
    }

    /// Removes the hooks that the store has committed already.
    async fn remove_known(
        &self,
        hooks: &mut Vec<ArchivedHook>,
        state: &mut PassState,
    ) -> Result<(), ArchiveError> {
        let mut known = match state.known.take() {
            Some(known) => known,
            None => self.archive.known_hooks().await?,
        };
        known.load(hooks).await?;

        // The reads above are local, so they do not count against the archive's time limit.
        state.progressed_at = Instant::now();
        self.bounded(state, known.remove_from(hooks)).await?;
        state.known = Some(known);
        Ok(())
    }

    /// Ends the work on a corrupt segment, whose intact hooks are queued and will be archived again.
    async fn set_aside(
        &self,
        key: String,
        mut damaged: Vec<HookId>,
        state: &mut PassState,
    ) -> Result<(), ArchiveError> {
        // A hook that the store still has is not lost.
        if let Some(known) = &state.known {
            damaged.retain(|id| !known.has_unarchived(*id));
        }
        let ids: Vec<_> = damaged.iter().take(MAX_LOGGED_IDS).map(HookId::as_str).collect();
        error!(key, damaged = damaged.len(), ?ids, "a segment is corrupt; queued its intact hooks");

        // In dual mode, the intake log has these hooks too, or reports a gap.
        let mut ops = Ops::default();
        let loss = damaged.iter().map(|id| Loss::at(id.at_ms())).reduce(Loss::plus);
        if let Some(loss) = loss
            && !state.record.was_logged
        {
            loss.put(&LossKey::new("", DAMAGED, &key), ops.batch_mut());
        }

        state.end_segment(&key);
        state.search.uncatalogued.push(key);
        self.save(state, ops).await
    }

    /// Queues a chunk of the segment `key`, and records the progress. Offline, both are one batch.
    async fn queue(
        &mut self,
        key: &str,
        chunk: Vec<ArchivedHook>,
        bytes: usize,
        state: &mut PassState,
    ) -> Result<(), ArchiveError> {
        let now_ms = self.clock.now_ms();
        if !self.survivors.has_space_for(bytes).await {
            return Err(ArchiveError::Interrupted(NOT_ACCEPTING));
        }

        let mut facts = Vec::new();
        let mut survivors = Vec::new();
        for hook in chunk {
            let seq = match &mut self.seqs {
                Some(seqs) => seqs.assign(&hook)?,
                None => hook.seq,
            };
            let ArchivedHook { position, survivor, .. } = hook;
            facts.push(HookFacts {
                position,
                id: survivor.envelope.id,
                is_archived: survivor.is_archived,
            });
            survivors.push((seq, survivor));
        }

        let mut ops = Ops::default();
        let AdmittedSurvivors { outcomes, unsure } =
            self.survivors.admit(survivors, self.clock, &mut ops).await?;
        if let Some(seqs) = &self.seqs {
            ops.set_next_seq(seqs.next);
        }

        // The outcomes end at the first hook whose commit is not confirmed. The next pass resumes there.
        state.record.unsure_deliveries += unsure;
        for (hook, outcome) in facts.iter().zip(&outcomes) {
            state.note_queued(key, hook, outcome.is_stored(), now_ms);
        }
        self.save(state, ops).await?;
        if outcomes.len() < facts.len() {
            return Err(ArchiveError::Interrupted(NOT_ACCEPTING));
        }
        Ok(())
    }

    async fn save(&self, state: &mut PassState, mut ops: Ops) -> Result<(), ArchiveError> {
        state.record = state.record_with_search();
        state.record.write(ops.batch_mut());
        Ok(self.store.apply_synced(ops.finish(), Lane::Background).await?)
    }

    /// Limits a read from the archive while a boot waits for it.
    async fn bounded<T>(
        &self,
        state: &PassState,
        read: impl Future<Output = Result<T, ArchiveError>>,
    ) -> Result<T, ArchiveError> {
        if !self.survivors.is_offline() {
            return read.await;
        }
        let timed_out = ArchiveError::Interrupted("the object store did not respond in time");
        let deadline = state.progressed_at + BOOT_PATIENCE;
        if Instant::now() >= deadline {
            return Err(timed_out);
        }
        timeout_at(deadline, read).await.unwrap_or(Err(timed_out))
    }
}

/// Whether the segments begin at `first`, and skip no seq.
fn are_consecutive(segments: &[ListedSegment], first: Seq) -> bool {
    let mut next = first;
    for segment in segments {
        if segment.name.first != next {
            return false;
        }
        next = segment.name.last.plus(1);
    }
    true
}
