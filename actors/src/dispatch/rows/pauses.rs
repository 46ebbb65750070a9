//! The sinks that an operator has paused.
//!
//! A claim parks each row of a paused sink for [`PAUSED_MS`], so a paused backlog takes no memory or slot and delays no
//! other sink. A resume has to make those rows due again. Until it has, the pause stays stored as *resuming*, so that a
//! restart finishes the work.
//!
//! A pause is stored under its sink's current id, and [moves](Pauses::follow) when a change of the source alters that id. The
//! pause of a destination is stored once, and applies to every sink that refers to it.

use std::collections::BTreeMap;

use super::sink_ref::{SinkRef, stored_sink_id};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::pause::{Pause, PauseKey};
use crate::model::retry::RETRY_AFTER_MAX_MS;
use crate::model::sink_binding::RowSink;
use crate::model::sink_lineage::{SinkLineage, SinkMove};
use crate::ports::KvError;
use crate::sources::Source;
use crate::store::{StoreHandle, scan};

/// The time for which a row of a paused sink is parked. A start would mistake a longer one for a clock that was set back.
pub(crate) const PAUSED_MS: u64 = RETRY_AFTER_MAX_MS;

/// The stored pauses, by source id and sink id.
#[derive(Clone, Debug, Default)]
pub(crate) struct Pauses(BTreeMap<String, BTreeMap<String, Pause>>);

impl Pauses {
    /// An undecodable value counts as a pause: holding deliveries loses nothing.
    pub(crate) async fn read(store: &StoreHandle) -> Result<Self, KvError> {
        let mut pauses = Self::default();
        let page = store.scan(scan(Cf::Default, PauseKey::all(), usize::MAX)).await?;
        for (key, value) in page.pairs {
            if let Some(PauseKey { source_id, sink_id }) = PauseKey::decode(&key) {
                let of_source = pauses.0.entry(source_id.to_owned()).or_default();
                of_source.insert(sink_id.to_owned(), Pause::decode(&value).unwrap_or_default());
            }
        }
        Ok(pauses)
    }

    fn of_source(&self, source_id: &str) -> impl Iterator<Item = (&String, &Pause)> {
        self.0.get(source_id).into_iter().flatten()
    }

    /// The sources that have a paused sink, and [`PauseKey::DESTINATIONS`] if a destination is paused.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &String> {
        let paused =
            self.0.iter().filter(|(_, sinks)| sinks.values().any(|pause| !pause.is_resuming));
        paused.map(|(source_id, _)| source_id)
    }

    pub(crate) fn has_source(&self, source_id: &str) -> bool {
        self.0.contains_key(source_id)
    }

    /// The time at which the sink was paused, in Unix milliseconds, if it is.
    pub(crate) fn paused_at(&self, sink: SinkRef<'_>) -> Option<u64> {
        let of_destination =
            sink.destination_name().and_then(|name| self.destination_paused_at(name));
        self.own_pause_at(sink).into_iter().chain(of_destination).min()
    }

    /// Like [`Self::paused_at`], without the pause of the sink's destination.
    pub(crate) fn own_pause_at(&self, sink: SinkRef<'_>) -> Option<u64> {
        let pauses = self.of_source(&sink.source.id);
        let active = pauses.filter(|(id, pause)| !pause.is_resuming && sink.matches(id));
        active.map(|(_, pause)| pause.at_ms).min()
    }

    fn of_destination(&self, name: &str) -> Option<&Pause> {
        self.0.get(PauseKey::DESTINATIONS)?.get(name)
    }

    pub(crate) fn destination_paused_at(&self, name: &str) -> Option<u64> {
        self.of_destination(name).filter(|pause| !pause.is_resuming).map(|pause| pause.at_ms)
    }

    pub(crate) fn paused_destinations(&self) -> impl Iterator<Item = &String> {
        let pauses = self.of_source(PauseKey::DESTINATIONS);
        pauses.filter(|(_, pause)| !pause.is_resuming).map(|(name, _)| name)
    }

    /// Whether a pause that has ended may have parked the rows of this source and sink.
    pub(crate) fn is_resuming(&self, source_id: &str, sink: Option<SinkRef<'_>>) -> bool {
        let of_destination = sink.and_then(|sink| self.of_destination(sink.destination_name()?));
        of_destination.is_some_and(|pause| pause.is_resuming)
            || self
                .of_source(source_id)
                .any(|(id, pause)| pause.is_resuming && sink.is_none_or(|sink| sink.matches(id)))
    }

    pub(crate) fn has_resuming(&self) -> bool {
        self.0.values().flat_map(BTreeMap::values).any(|pause| pause.is_resuming)
    }

    /// Starts a pause, unless it has started already.
    pub(crate) fn pause(&mut self, key: PauseKey<'_>, at_ms: u64, batch: &mut Batch) {
        let present = self.0.get(key.source_id).and_then(|pauses| pauses.get(key.sink_id));
        if present.is_none_or(|pause| pause.is_resuming) {
            self.put(key, Pause { is_resuming: false, at_ms }, batch);
        }
    }

    /// Ends the pauses of the sinks that `key` selects. The other sinks of a paused source stay paused.
    pub(crate) fn resume(&mut self, key: PauseKey<'_>, source: Option<&Source>, batch: &mut Batch) {
        let sinks = source.into_iter().flat_map(SinkRef::all);
        let (selected, others): (Vec<_>, Vec<_>) =
            sinks.partition(|sink| sink.matches(key.sink_id));

        for (id, pause) in self.0.get(key.source_id).cloned().unwrap_or_default() {
            let ends =
                ["", &id].contains(&key.sink_id) || selected.iter().any(|sink| sink.matches(&id));
            if pause.is_resuming || !ends {
                continue;
            }
            self.put(PauseKey { sink_id: &id, ..key }, Pause { is_resuming: true, ..pause }, batch);

            // The pause may also have applied to sinks that are not resumed. Each of them gets its own.
            for other in others.iter().filter(|other| other.matches(&id)) {
                self.pause(PauseKey { sink_id: &other.id(), ..key }, pause.at_ms, batch);
            }
        }
    }

    /// Moves the pauses of `source` from the ids that its sinks had in an `earlier` state of its lineage to their current ids.
    ///
    /// The pause of a removed sink stays only under a name, for the sink's return. Its position may belong to another sink.
    pub(crate) fn follow(&mut self, source: &Source, earlier: &SinkLineage, batch: &mut Batch) {
        let (Some(lineage), Some(stored)) = (&source.lineage, self.0.get_mut(&source.id)) else {
            return;
        };

        // Take all pauses before any is put back, because two sinks may have exchanged their ids.
        let mut moved = Vec::new();
        for SinkMove { from, to } in lineage.moves_since(earlier) {
            let sink = to.and_then(|index| SinkRef::all(source).nth(index));
            let must_move = |id: &str| match sink {
                Some(sink) => had_id(from, id) && !sink.matches(id),
                None => had_id(from, id) && from.name != Some(id),
            };
            for (id, pause) in stored.extract_if(.., |id, _| must_move(id)) {
                batch.delete(
                    Cf::Default,
                    &PauseKey { source_id: &source.id, sink_id: &id }.encode(),
                );
                moved.extend(sink.map(|sink| (sink.id(), pause)));
            }
        }
        if stored.is_empty() {
            self.0.remove(&source.id);
        }

        // If two pauses get one id, the one that has not ended is written last.
        moved.sort_by_key(|(_, pause)| !pause.is_resuming);
        for (sink_id, pause) in moved {
            self.put(PauseKey { source_id: &source.id, sink_id: &sink_id }, pause, batch);
        }
    }

    /// Deletes the pauses that have ended.
    pub(crate) fn remove_resuming(&mut self, batch: &mut Batch) {
        self.0.retain(|source_id, pauses| {
            for (sink_id, _) in pauses.extract_if(.., |_, pause| pause.is_resuming) {
                batch.delete(Cf::Default, &PauseKey { source_id, sink_id: &sink_id }.encode());
            }
            !pauses.is_empty()
        });
    }

    fn put(&mut self, key: PauseKey<'_>, pause: Pause, batch: &mut Batch) {
        batch.put(Cf::Default, &key.encode(), &pause.encode());
        self.0.entry(key.source_id.to_owned()).or_default().insert(key.sink_id.to_owned(), pause);
    }
}

/// Whether `id` selected this sink. The type in a sink id can have an underscore that its module lacks.
pub(in crate::dispatch) fn had_id(sink: RowSink<'_>, id: &str) -> bool {
    sink.name == Some(id) || id.replace('_', "") == stored_sink_id(RowSink { name: None, ..sink })
}
