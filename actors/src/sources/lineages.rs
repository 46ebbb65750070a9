//! Gives each published source the [lineage](SinkLineage) of its sinks, and binds rows with it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Found, Source, SourceSet, Sources, StoredSource};
use crate::model::delivery::DeliveryRow;
use crate::model::sink_binding::RowSink;
use crate::model::sink_lineage::{SinkLineage, TracedSink};

/// Lineages by source id.
pub(crate) type LineagesBySource = BTreeMap<String, Arc<SinkLineage>>;

impl Source {
    /// Returns this source as the successor of the sinks of `earlier`.
    #[must_use]
    pub fn following(self, earlier: &SinkLineage) -> Self {
        let Some(own) = &self.lineage else { return self };
        let lineage = earlier.followed_by(own).unwrap_or_else(|| earlier.clone());
        self.with_lineage(Arc::new(lineage))
    }

    fn with_lineage(mut self, lineage: Arc<SinkLineage>) -> Self {
        self.lanes.follow(&lineage);
        Self { lineage: Some(lineage), ..self }
    }

    /// The digest that a new row of the sink at this position stores.
    pub(crate) fn sink_digest(&self, index: usize) -> Option<u16> {
        self.lineage.as_ref()?.digest(index)
    }

    /// Returns `row` as a row of the sink at this position, whatever the index in its key is.
    pub(crate) fn assign(&self, row: DeliveryRow, index: usize) -> DeliveryRow {
        let name = self.sinks.get(index).and_then(|sink| sink.name());
        DeliveryRow {
            sink_name: name.map(str::to_owned),
            sink_digest: self.sink_digest(index),
            ..row
        }
    }

    /// Returns the current position of a row's sink.
    ///
    /// # Errors
    /// The dead-letter reason, if the sink no longer exists.
    pub(crate) fn position_of(&self, row: RowSink<'_>) -> Result<usize, String> {
        let traced = self.lineage.as_ref().map_or(TracedSink::Unknown, |known| known.trace(row));
        match traced {
            TracedSink::At(index) => Ok(index),
            TracedSink::Removed if row.name.is_none() => Err(format!(
                "sink gone: source {:?} no longer has the {} that was sink {}",
                self.id,
                row.module.unwrap_or_default(),
                row.index
            )),
            TracedSink::Removed | TracedSink::Unknown => {
                let sinks = self.sinks.iter().enumerate();
                row.bind(&self.id, sinks.map(|(index, sink)| (sink.module(), sink.name(), index)))
            }
        }
    }

    /// Whether both have the same sinks with the same connections, so that at most their lineages differ.
    fn is_same_build(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.modules, &other.modules)
    }
}

/// The latest lineage of each source, also of those that are unreadable or not loaded yet.
#[derive(Default)]
pub(super) struct KnownLineages {
    by_source: LineagesBySource,
    /// The lineages of the store have been adopted.
    is_restored: bool,
}

impl KnownLineages {
    /// Adopts the stored lineages. Returns false if that has happened before, because those in memory are then newer.
    pub(super) fn restore(&mut self, stored: &LineagesBySource) -> bool {
        if std::mem::replace(&mut self.is_restored, true) {
            return false;
        }
        self.by_source.extend(stored.clone());
        true
    }

    pub(super) fn remove(&mut self, source_id: &str) {
        self.by_source.remove(source_id);
    }

    /// Returns `next` with a lineage in each source, and forgets the sources that it lacks.
    pub(super) fn continue_all(&mut self, next: SourceSet, current: &SourceSet) -> SourceSet {
        self.by_source.retain(|id, _| !matches!(next.find(id), Found::Unknown));

        let configured = next.configured.iter().map(|source| self.continued(source, current));
        let destinations = next.configured.destinations.clone();
        let configured = Sources { destinations, ..configured.collect() };
        let stored = next.stored.iter();
        let stored = stored.map(|(name, stored)| (name.clone(), self.of_stored(stored, current)));
        SourceSet {
            is_loading: next.is_loading,
            ..SourceSet::new(&configured, stored.collect(), next.unreadable.clone())
        }
    }

    /// Like [`Self::continued`], for an API-managed source.
    pub(super) fn of_stored(
        &mut self,
        stored: &Arc<StoredSource>,
        current: &SourceSet,
    ) -> Arc<StoredSource> {
        let source = self.continued(&stored.source, current);
        if Arc::ptr_eq(&source, &stored.source) {
            return Arc::clone(stored);
        }
        let StoredSource { name, revision, spec, .. } = stored.as_ref();
        Arc::new(StoredSource {
            name: name.clone(),
            revision: *revision,
            spec: spec.clone(),
            source,
        })
    }

    /// Continues the lineage of a source with its sinks, and returns the source with that lineage. An unchanged source stays the
    /// same `Arc`, and so keeps its circuit breakers.
    fn continued(&mut self, source: &Arc<Source>, current: &SourceSet) -> Arc<Source> {
        let Some(own) = &source.lineage else { return Arc::clone(source) };
        let known = self.by_source.entry(source.id.clone()).or_insert_with(|| Arc::clone(own));
        if let Some(next) = known.followed_by(own) {
            *known = Arc::new(next);
        }

        let published = current.sources.get(&source.id).filter(|old| old.is_same_build(source));
        let mut copies = published.into_iter().chain([source]);
        match copies.find(|copy| copy.lineage.as_ref() == Some(&*known)) {
            Some(up_to_date) => Arc::clone(up_to_date),
            None => Arc::new(Source::clone(source).with_lineage(Arc::clone(known))),
        }
    }
}
