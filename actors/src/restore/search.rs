//! One pass of the search: queues the hooks of the lineage's segments that the store has not seen, oldest first.

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::{error, warn};

use crate::archive::{
    Archive, ArchiveError, ArchiveHandle, ArchivedHook, KnownHooks, Listed, ReconcileReport, Wanted,
};
use crate::model::archive::Day;
use crate::model::ids::{HookId, Seq};
use crate::model::ops::Ops;
use crate::ports::{Clock, Lane};
use crate::store::StoreHandle;
use crate::store::losses::{DAMAGED, Key, Loss};
use crate::store::restore_record::{ArchiveSearch, RestoreRecord};
use crate::survivors::{Admitted, BOOT_PATIENCE, Survivors};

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

pub(crate) struct Pass<'a> {
    pub(crate) store: &'a StoreHandle,
    pub(crate) archive: &'a Archive,
    pub(crate) compactor: &'a ArchiveHandle,
    pub(crate) clock: &'a dyn Clock,
    pub(crate) report: &'a watch::Sender<ReconcileReport>,
    pub(crate) survivors: Survivors,
    pub(crate) seqs: Option<OfflineSeqs>,
}

/// The state of a pass. `search` is stored as a part of `record`.
struct State {
    record: RestoreRecord,
    search: ArchiveSearch,
    known: Option<KnownHooks>,
    progressed_at: Instant,
}

impl State {
    fn record(&self) -> RestoreRecord {
        RestoreRecord { search: Some(self.search.clone()), ..self.record.clone() }
    }
}

impl Pass<'_> {
    /// Does nothing if the store has no active search.
    ///
    /// # Errors
    /// The archive or the store has failed as a whole. The next pass continues.
    pub(crate) async fn run(mut self) -> Result<(), ArchiveError> {
        let record = RestoreRecord::read(self.store)?;
        let search = record.search.clone().filter(|it| it.is_active(self.clock.retention_ms()));
        let Some(search) = search else { return Ok(()) };
        let mut state = State { record, search, known: None, progressed_at: Instant::now() };
        let (segments, deferred) = self.patiently(&state, self.list(&state)).await?;
        let result = self.read_all(&segments, &mut state).await;
        state.search.list_from_seq = state.search.list_from_seq.or(deferred);
        state.search.is_complete &= result.is_ok();
        if !matches!(result, Err(ArchiveError::Store(_))) && state.record() != state.record {
            self.save(&mut state, Ops::default()).await?;
        }
        result
    }

    /// Returns the unseen segments, and `list_from_seq` if the days before the backup are left to the next pass.
    ///
    /// Only a clock that stepped back puts a new hook into those days. The intake log returns such a hook in its order, so a
    /// boot lists those days only without the log, or if the later segments skip a seq.
    async fn list(
        &self,
        State { record, search, .. }: &State,
    ) -> Result<(Vec<Listed>, Option<u64>), ArchiveError> {
        let may_defer = self.seqs.as_ref().is_some_and(|it| it.precedes_log && it.is_repeated);
        if let Some(from) = search.list_from_seq.filter(|_| may_defer && record.was_logged) {
            let mut recent = search.clone();
            recent.list_from_seq = None;
            let segments = self.archive.unseen_segments(&recent, self.report).await?;
            let follow = |next, it: &Listed| (it.name.first == next).then(|| it.name.last.plus(1));
            if segments.iter().try_fold(Seq(from), follow).is_some() {
                return Ok((segments, Some(from)));
            }
        }
        Ok((self.archive.unseen_segments(search, self.report).await?, None))
    }

    async fn read_all(
        &mut self,
        segments: &[Listed],
        state: &mut State,
    ) -> Result<(), ArchiveError> {
        let (mut unread, mut can_retry) = (Vec::new(), false);
        for segment in segments {
            let result = match self.read(segment, state).await {
                Err(error @ (ArchiveError::Bucket { .. } | ArchiveError::Corrupt { .. })) => {
                    Err(error)
                }
                result => Ok(result?),
            };
            let result = self.patiently(state, self.archive.isolate(result)).await?;
            let Err(error) = result else {
                state.progressed_at = Instant::now();
                continue;
            };
            if unread.len() < MAX_UNREAD_KEYS {
                warn!(%error, "cannot read a segment that was archived after the backup; skipping it for now");
            }
            self.report.send_modify(|report| report.skipped += 1);
            unread.push(segment.name.key());
            can_retry |= !matches!(error, ArchiveError::Corrupt { .. });
            let day = segment.name.directory().map(|directory| directory.day);
            day.map(Day::start_ms).into_iter().for_each(|ms| state.search.days.include(ms));
        }
        let search = &mut state.search;
        (search.list_from_seq, search.is_complete) = (None, !can_retry);
        search.unread = unread.len() as u64;
        unread.truncate(MAX_UNREAD_KEYS);
        search.unread_keys = unread;
        Ok(())
    }

    /// Queues the missing hooks of one segment, and then catalogues it.
    async fn read(&mut self, segment: &Listed, state: &mut State) -> Result<(), ArchiveError> {
        let (archive, key) = (self.archive, segment.name.key());
        let Wanted { mut hooks, damaged } =
            self.patiently(state, archive.wanted_hooks(segment, &state.search)).await?;
        let resume = state.search.resume.as_ref().filter(|(resumed, _)| *resumed == key);
        let done = resume.map_or(0, |(_, done)| *done);
        hooks.retain(|hook| hook.position >= done);
        if !hooks.is_empty() || damaged.is_some() {
            let mut known = match state.known.take() {
                Some(known) => known,
                None => archive.known_hooks().await?,
            };
            known.load(&hooks).await?;
            state.progressed_at = Instant::now();
            self.patiently(state, known.remove_from(&mut hooks)).await?;
            state.known = Some(known);
        }
        let mut hooks = hooks.into_iter().peekable();
        while hooks.peek().is_some() {
            let (mut chunk, mut bytes) = (Vec::new(), 0);
            while let Some(hook) =
                hooks.next_if(|_| chunk.len() < CHUNK_HOOKS && bytes < CHUNK_BYTES)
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
        let row = self.patiently(state, archive.catalogue_unseen(self.compactor, segment)).await?;
        match (row, &mut state.known) {
            (Some(row), known) => {
                self.report.send_modify(|report| report.catalogued += 1);
                known.iter_mut().for_each(|known| known.add_segment(row.clone()));
            }
            (None, _) => state.search.uncatalogued.push(key.clone()),
        }
        state.search.resume.take_if(|(resumed, _)| *resumed == key);
        Ok(())
    }

    /// Ends the work on a corrupt segment, whose intact hooks are queued and will be archived again.
    async fn set_aside(
        &self,
        key: String,
        mut damaged: Vec<HookId>,
        state: &mut State,
    ) -> Result<(), ArchiveError> {
        damaged.retain(|id| !state.known.as_ref().is_some_and(|known| known.has_unarchived(*id)));
        let ids: Vec<_> = damaged.iter().take(MAX_LOGGED_IDS).map(HookId::as_str).collect();
        error!(key, damaged = damaged.len(), ?ids, "a segment is corrupt; queued its intact hooks");
        let (mut ops, loss) =
            (Ops::default(), damaged.iter().map(|id| Loss::at(id.at_ms())).reduce(Loss::plus));
        // The intake log has these hooks too, or reports a gap.
        if let Some(loss) = loss.filter(|_| !state.record.was_logged) {
            loss.put(&Key::new("", DAMAGED, &key), ops.batch_mut());
        }
        state.search.resume.take_if(|(resumed, _)| *resumed == key);
        state.search.uncatalogued.push(key);
        self.save(state, ops).await
    }

    /// Queues a chunk of the segment `key`, and records the progress. Offline, both are one batch.
    async fn queue(
        &mut self,
        key: &str,
        chunk: Vec<ArchivedHook>,
        bytes: usize,
        state: &mut State,
    ) -> Result<(), ArchiveError> {
        let (now_ms, mut ops) = (self.clock.now_ms(), Ops::default());
        let facts = |hook: &ArchivedHook| {
            (hook.position, hook.survivor.envelope.id, hook.survivor.is_archived)
        };
        let facts: Vec<_> = chunk.iter().map(facts).collect();
        if !self.survivors.has_space_for(bytes).await {
            return Err(ArchiveError::Interrupted(NOT_ACCEPTING));
        }
        let mut survivors = Vec::new();
        for ArchivedHook { mut seq, is_seq_exact, survivor, .. } in chunk {
            if let Some(OfflineSeqs { next, precedes_log, .. }) = &mut self.seqs {
                if *precedes_log && (!is_seq_exact || seq < *next) {
                    return Err(ArchiveError::Interrupted("the intake log is replayed first"));
                }
                seq = seq.max(*next);
                *next = seq.plus(1);
            }
            survivors.push((seq, survivor));
        }
        let Admitted { outcomes, unsure } =
            self.survivors.admit(survivors, self.clock, &mut ops).await?;
        self.seqs.iter().for_each(|seqs| ops.set_next_seq(seqs.next));
        state.record.unsure_deliveries += unsure;
        for ((position, id, is_archived), outcome) in facts.iter().zip(&outcomes) {
            state.search.resume = Some((key.to_owned(), position + 1));
            state.record.hooks_from_archive += u64::from(outcome.is_stored());
            state.known.iter_mut().filter(|_| !is_archived).for_each(|known| known.add_hook(*id));
            // A host that accepted a hook after the restore may have accepted others since.
            let is_late = state.record.restored_at_ms.is_some_and(|at_ms| id.at_ms() >= at_ms);
            if let Some(window) = &mut state.record.window {
                window.include(id.at_ms());
                window.include(if is_late { now_ms } else { id.at_ms() });
            }
        }
        self.save(state, ops).await?;
        if outcomes.len() < facts.len() {
            return Err(ArchiveError::Interrupted(NOT_ACCEPTING));
        }
        Ok(())
    }

    async fn save(&self, state: &mut State, mut ops: Ops) -> Result<(), ArchiveError> {
        state.record = state.record();
        state.record.write(ops.batch_mut());
        Ok(self.store.apply_synced(ops.finish(), Lane::Background).await?)
    }

    /// Limits a read from the archive while a boot waits for it.
    async fn patiently<T>(
        &self,
        state: &State,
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
