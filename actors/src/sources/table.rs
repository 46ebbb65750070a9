//! Publishes the source set.
//!
//! A published set is immutable, and a copy takes time in proportion to its size. The change of one source therefore
//! reuses a **spare**: an earlier set that no reader holds any more. The spare receives the changes that it has missed, and
//! becomes the current set. The set is copied only if readers hold every spare.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use arc_swap::ArcSwap;

use super::lineages::{KnownLineages, LineagesBySource};
use super::{Found, SourceSet, Sources, StoredSource};
use crate::model::stored_source::SourceName;
use crate::ports::lock;
use crate::tallies::Tallies;

/// Dispatch can hold one spare, and a slow request another.
const MAX_SPARES: usize = 3;

/// The current source set. Created with the tree, so it survives restarts of the source store. Cheap to clone.
#[derive(Clone)]
pub struct SourceTable(Arc<SourceSets>);

struct SourceSets {
    current: ArcSwap<SourceSet>,
    /// Only writers take this lock, which also serializes them.
    writers: Mutex<WriterState>,
    tallies: Tallies,
}

#[derive(Default)]
struct WriterState {
    /// Oldest first.
    spares: VecDeque<Arc<SourceSet>>,
    lineages: KnownLineages,
}

impl SourceTable {
    pub fn new(set: SourceSet) -> Self {
        let mut writers = WriterState::default();
        let set = writers.lineages.continue_all(set, &SourceSet::default());
        Self(Arc::new(SourceSets {
            current: ArcSwap::from_pointee(set),
            writers: Mutex::new(writers),
            tallies: Tallies::default(),
        }))
    }

    pub(crate) fn tallies(&self) -> &Tallies {
        &self.0.tallies
    }

    /// Returns the paths of a source's filters that have fitted its hooks.
    pub fn fitted(&self, source_id: &str) -> Vec<u64> {
        self.0.tallies.fitted(source_id)
    }

    /// Drops the tallies of the sources that no longer exist, so that a new source does not inherit one.
    pub(crate) fn prune_tallies(&self) {
        let set = self.now();
        self.0.tallies.sources.retain(|id, _| !matches!(set.find(id), Found::Unknown));
        self.0.tallies.bodies.retain(|id, _| !matches!(set.find(id), Found::Unknown));
        self.0.tallies.replies.retain(|id, _| !matches!(set.find(id), Found::Unknown));
        self.0.tallies.fits.retain(|id, _| !matches!(set.find(id), Found::Unknown));
    }

    pub fn now(&self) -> Arc<SourceSet> {
        self.0.current.load_full()
    }

    /// Runs a lookup without retaining the set.
    pub fn look<T>(&self, look: impl FnOnce(&SourceSet) -> T) -> T {
        look(&self.0.current.load())
    }

    /// Replaces the API-managed sources.
    pub(crate) fn publish_stored(
        &self,
        stored: &BTreeMap<SourceName, Arc<StoredSource>>,
        unreadable: &BTreeMap<SourceName, String>,
    ) {
        self.rebuild(|set| SourceSet::new(&set.configured, stored.clone(), unreadable.clone()));
    }

    /// Replaces the configured sources.
    pub(crate) fn publish_configured(&self, configured: &Sources) {
        self.rebuild(|set| SourceSet {
            is_loading: set.is_loading,
            ..SourceSet::new(configured, set.stored.clone(), set.unreadable.clone())
        });
    }

    /// Continues the lineages that the store has with the current sinks. Only the first call has an effect.
    pub(crate) fn restore_lineages(&self, stored: &LineagesBySource) {
        let is_first = self.writers().lineages.restore(stored);
        if is_first && !stored.is_empty() {
            self.rebuild(SourceSet::clone);
        }
    }

    /// Adds, replaces or removes one API-managed source, which must not be an unreadable one. The spares keep its old
    /// definition until [`Self::update_spares`].
    pub(crate) fn publish_one(&self, name: &SourceName, source: Option<&Arc<StoredSource>>) {
        let mut writers = self.writers();
        let WriterState { spares, lineages } = &mut *writers;
        let current = self.now();
        let source = source.map(|source| lineages.of_stored(source, &current));

        // Build the next set from a free spare, or else from a copy.
        let spare = spares.iter().position(is_free).and_then(|at| spares.remove(at));
        let spare = spare.and_then(|spare| caught_up(spare, &current));
        let mut next = spare.unwrap_or_else(|| SourceSet::clone(&current));
        next.set_stored(name, source.as_ref());
        self.0.current.store(Arc::new(next));

        // The replaced set becomes a spare.
        if spares.len() == MAX_SPARES {
            spares.pop_front();
        }
        spares.push_back(current);

        if source.is_none() {
            lineages.remove(&name.source_id());
            self.remove_tallies(name.source_id());
        }
    }

    fn remove_tallies(&self, source_id: String) {
        let tallies = &self.0.tallies;
        tallies.sources.remove(&source_id);
        tallies.fits.remove(&source_id);
        tallies.bodies.remove(&source_id);
        tallies.collisions.remove(&source_id);
        tallies.replies.remove(&source_id);
        tallies.missing_hooks.remove(source_id);
    }

    /// Releases the replaced and deleted sources in the spares, so that their sinks close their connections. Returns false
    /// if a reader still holds a spare.
    pub(crate) fn update_spares(&self) -> bool {
        let mut writers = self.writers();
        let spares = &mut writers.spares;
        let current = self.now();

        let (free, held): (VecDeque<_>, VecDeque<_>) = spares.drain(..).partition(is_free);
        let is_done = held.is_empty();
        *spares = held;
        spares
            .extend(free.into_iter().filter_map(|spare| caught_up(spare, &current)).map(Arc::new));
        is_done
    }

    fn rebuild(&self, build: impl FnOnce(&SourceSet) -> SourceSet) {
        let mut writers = self.writers();
        let current = self.now();
        let next = writers.lineages.continue_all(build(&current), &current);
        self.0.current.store(Arc::new(next));
        writers.spares.clear();
        self.prune_tallies();
    }

    fn writers(&self) -> MutexGuard<'_, WriterState> {
        lock(&self.0.writers)
    }
}

impl From<Arc<Sources>> for SourceTable {
    fn from(configured: Arc<Sources>) -> Self {
        Self::new(SourceSet::new(&configured, BTreeMap::new(), BTreeMap::new()))
    }
}

fn is_free(spare: &Arc<SourceSet>) -> bool {
    Arc::strong_count(spare) == 1
}

/// Makes a free spare equal to `current`. Returns `None` if it has missed too many changes.
fn caught_up(spare: Arc<SourceSet>, current: &SourceSet) -> Option<SourceSet> {
    let mut set = Arc::into_inner(spare)?;
    for name in current.changes_since(&set)? {
        set.set_stored(name, current.stored.get(name));
    }
    Some(set)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::super::{RECENT_CHANGES, Source};
    use super::*;
    use crate::model::source::SourceSpec;

    fn stored(number: usize) -> Arc<StoredSource> {
        let name = SourceName::new("acme", &number.to_string()).unwrap();
        let source = Arc::new(Source::new(name.source_id(), Vec::new()));
        Arc::new(StoredSource { name, revision: 1, spec: SourceSpec::open(Vec::new()), source })
    }

    fn put(table: &SourceTable, number: usize) -> Arc<StoredSource> {
        let source = stored(number);
        table.publish_one(&source.name, Some(&source));
        source
    }

    fn contents(set: &SourceSet) -> (Vec<*const Source>, Vec<*const StoredSource>) {
        (
            set.sources.iter().map(Arc::as_ptr).collect(),
            set.stored.values().map(Arc::as_ptr).collect(),
        )
    }

    #[test]
    fn changes_alternate_between_two_sets_and_copy_neither() {
        let table = SourceTable::new(SourceSet::default());
        put(&table, 0);
        // This marks the spare. A copy of the current set would have the current set's mark.
        Arc::get_mut(&mut table.writers().spares[0]).unwrap().is_loading = true;
        for number in 1..2 * RECENT_CHANGES {
            put(&table, number);
            let set = table.now();
            assert_eq!((set.is_loading, set.sources.len()), (number % 2 == 1, number + 1));
        }
    }

    #[test]
    fn every_set_is_complete_and_stays_unchanged_while_it_is_held() {
        let (table, mut configured) = (SourceTable::new(SourceSet::default()), Sources::default());
        let (mut expected, mut held) = (BTreeMap::new(), Vec::new());
        for step in 0..500 {
            let source = stored(step * 7 % 23);
            if step % 3 == 0 {
                expected.remove(&source.name);
            } else {
                expected.insert(source.name.clone(), Arc::clone(&source));
            }
            table.publish_one(&source.name, expected.get(&source.name));
            if step % 100 == 50 {
                configured = [Source::new("configured", Vec::new())].into_iter().collect();
                table.publish_configured(&configured);
            }
            let rebuilt = SourceSet::new(&configured, expected.clone(), BTreeMap::new());
            held.push((table.now(), contents(&rebuilt)));
            assert!(held.iter().all(|(set, then)| contents(set) == *then), "step {step}");
            held.truncate(step % 6);
        }
    }

    #[test]
    fn a_reader_learns_the_changed_names_unless_it_has_missed_too_much() {
        let table = SourceTable::new(SourceSet::default());
        let count = |earlier: &SourceSet| table.now().changes_since(earlier).map(|it| it.len());
        let first = table.now();
        (0..RECENT_CHANGES).for_each(|number| drop(put(&table, number)));
        assert_eq!(count(&first), Some(RECENT_CHANGES));
        let (second, changed) = (table.now(), put(&table, 7));
        assert!(table.now().changes_since(&second).unwrap().eq([&changed.name]));
        assert_eq!(count(&first), None);
        table.publish_configured(&Sources::default());
        assert_eq!((count(&first), count(&second)), (None, None));
    }
}
