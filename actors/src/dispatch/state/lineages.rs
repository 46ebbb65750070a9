//! Stores the [lineages](SinkLineage) of the sources, moves the pauses with their sinks, and ends the waits of removed sinks.
//!
//! In the store, the pauses of a source have the sink ids of its stored lineage, so one batch changes both. In memory they have
//! the ids of the adopted sources, so no delivery starts between a change and that batch.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::DispatchState;
use crate::dispatch::operator::retry::SelectedSinks;
use crate::dispatch::rows::job::FinishedAttempt;
use crate::dispatch::rows::pauses::Pauses;
use crate::dispatch::rows::sink_ref::is_of_removed_sink;
use crate::dispatch::rows::stored::RowCursor;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::meta::{META_SINK_REMOVED, META_SINKS, rows_under};
use crate::model::sink_binding::RowSink;
use crate::model::sink_lineage::SinkLineage;
use crate::ports::KvError;
use crate::sources::{Found, LineagesBySource, Source, SourceSet};
use crate::store::damage::{is_corruption, or_empty};
use crate::store::{StoreHandle, scan};

/// The sources whose lineages are written in one batch.
const BATCH_SOURCES: usize = 1_024;

#[derive(Default)]
pub(super) struct StoredLineages {
    stored: LineagesBySource,
    /// The sources whose lineages may differ from the stored ones.
    changed: BTreeSet<String>,
    /// A sink was removed since the last walk over the rows began.
    needs_walk: bool,
    /// The rest of that walk.
    walk: Option<RowCursor>,
}

impl StoredLineages {
    pub(super) fn has_work(&self) -> bool {
        self.is_walking() || !self.changed.is_empty()
    }

    const fn is_walking(&self) -> bool {
        self.needs_walk || self.walk.is_some()
    }

    /// Returns the lineage whose sink ids the stored pauses of a source have.
    fn of_pauses(&self, source: &Source) -> Option<Arc<SinkLineage>> {
        let at_beginning = || Some(Arc::new(source.lineage.as_ref()?.at_beginning()));
        self.stored.get(&source.id).cloned().or_else(at_beginning)
    }
}

/// A lineage that is corrupt counts as missing: the rows still have their names and digests.
pub(in crate::dispatch) async fn read_lineages(
    store: &StoreHandle,
) -> Result<LineagesBySource, KvError> {
    let page = store.scan(scan(Cf::Default, rows_under(META_SINKS), usize::MAX)).await;
    if is_corruption(&page) {
        return Ok(LineagesBySource::new());
    }
    let decode = |(key, value): &(Vec<u8>, Vec<u8>)| {
        let source_id = str::from_utf8(key.strip_prefix(META_SINKS)?).ok()?;
        Some((source_id.to_owned(), Arc::new(SinkLineage::decode(value)?)))
    };
    Ok(page?.pairs.iter().filter_map(decode).collect())
}

fn key(source_id: &str) -> Vec<u8> {
    [META_SINKS, source_id.as_bytes()].concat()
}

impl DispatchState {
    /// Reads the lineages, and adopts the sources that continue them.
    pub(super) async fn load_lineages(&mut self) -> Result<(), KvError> {
        let store = self.writer.store();
        let stored = read_lineages(store).await?;
        let needs_walk = or_empty(store.get(Cf::Default, META_SINK_REMOVED))?.is_some();

        self.args.sources.restore_lineages(&stored);
        self.adopt_sources();

        let mut changed: BTreeSet<_> = stored.keys().cloned().collect();
        changed.extend(self.targets.set().sources.iter().map(|source| source.id.clone()));
        self.lineages = StoredLineages { stored, changed, needs_walk, walk: None };
        Ok(())
    }

    /// Reads the pauses, under the ids that their sinks have now.
    pub(super) async fn read_pauses(&self) -> Result<Pauses, KvError> {
        let mut pauses = Pauses::read(self.writer.store()).await?;
        for source in self.targets.set().sources.iter() {
            if pauses.has_source(&source.id)
                && let Some(earlier) = self.lineages.of_pauses(source)
            {
                pauses.follow(source, &earlier, &mut Batch::default());
            }
        }
        Ok(pauses)
    }

    /// Moves the pauses in memory after these sources have changed. `before` is the set that was adopted until now.
    pub(super) fn follow_lineages(&mut self, source_ids: &[String], before: &SourceSet) {
        let set = Arc::clone(self.targets.set());
        for id in source_ids {
            if self.targets.pauses.has_source(id)
                && let Some(source) = set.sources.get(id)
                && let Some(earlier) = match before.sources.get(id) {
                    Some(old) => old.lineage.clone(),
                    None => self.lineages.of_pauses(source),
                }
            {
                let pauses = Arc::make_mut(&mut self.targets.pauses);
                pauses.follow(source, &earlier, &mut Batch::default());
            }
        }

        let StoredLineages { stored, changed, .. } = &mut self.lineages;
        changed.extend(source_ids.iter().cloned());
        // Only now can a runtime source be known to have been deleted while the node was down.
        if before.is_loading && !set.is_loading {
            changed.extend(stored.keys().cloned());
        }
    }

    /// Writes the lineages that have changed. That must precede any other write of a pause.
    pub(super) async fn store_lineages(&mut self) -> Result<(), KvError> {
        while !self.lineages.changed.is_empty() {
            let source_ids: Vec<_> =
                self.lineages.changed.iter().take(BATCH_SOURCES).cloned().collect();
            self.store_lineages_of(&source_ids).await?;
            for id in &source_ids {
                self.lineages.changed.remove(id);
            }
        }
        Ok(())
    }

    async fn store_lineages_of(&mut self, source_ids: &[String]) -> Result<(), KvError> {
        let set = Arc::clone(self.targets.set());
        let is_outdated = |id: &&String| match set.find(id) {
            Found::Source(source) => {
                source.lineage.is_some() && source.lineage.as_ref() != self.lineages.stored.get(*id)
            }
            Found::Unknown => self.lineages.stored.contains_key(*id),
            Found::Unreadable => false,
        };
        let outdated: Vec<_> = source_ids.iter().filter(is_outdated).collect();
        if outdated.is_empty() {
            return Ok(());
        }

        // Memory changes first. After a failed write, the resync reads it from the store again.
        let mut pauses = Pauses::read(self.writer.store()).await?;
        let mut batch = Batch::default();
        let mut has_removed = false;
        for id in outdated {
            if let Some(source) = set.sources.get(id)
                && let Some(lineage) = &source.lineage
                && let Some(earlier) = self.lineages.of_pauses(source)
            {
                has_removed |= lineage.moves_since(&earlier).any(|sink| sink.to.is_none());
                pauses.follow(source, &earlier, &mut batch);
                self.health.follow(source, &earlier);
                batch.put(Cf::Default, &key(id), &lineage.encode());
                self.lineages.stored.insert(id.clone(), Arc::clone(lineage));
            } else {
                has_removed = true;
                batch.delete(Cf::Default, &key(id));
                self.lineages.stored.remove(id);
            }
        }

        if has_removed {
            batch.put(Cf::Default, META_SINK_REMOVED, &[]);
            self.lineages.needs_walk = true;
        }
        self.writer.apply(batch).await
    }

    /// Requests a walk if an attempt has failed after its sink was removed, because its row now waits for a retry.
    pub(super) fn check_for_removed_sink(&mut self, done: &FinishedAttempt) {
        let job = &done.job;
        if !done.result.is_success() && job.target.source.lineage.is_some() {
            let stored = RowSink::of(job.claimed.sink, &job.row);
            self.lineages.needs_walk |=
                is_of_removed_sink(self.targets.set(), &job.target.source.id, stored);
        }
    }

    /// Makes a chunk of the rows of removed sinks due, also those that a pause, a delay or a retry has postponed.
    pub(super) async fn continue_removals(&mut self) -> Result<(), KvError> {
        if !self.lineages.is_walking() {
            return Ok(());
        }
        let cursor = self.lineages.walk;
        if cursor.is_none() {
            // Buffered outcomes may postpone rows, and the walk has to find those in the store.
            self.flush().await?;
        }

        let (next, mut batch) = self.make_retries_due(SelectedSinks::Removed, cursor).await?;
        self.lineages.needs_walk &= cursor.is_some();
        self.lineages.walk = next;
        if !self.lineages.is_walking() {
            batch.delete(Cf::Default, META_SINK_REMOVED);
        }
        self.writer.apply(batch).await
    }
}
