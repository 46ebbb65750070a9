//! Identifies sinks for operators. A *sink id* is the sink's name, or without one its type and position: `http:0`.

use crate::model::bulk::Selection;
use crate::model::ops::UNROUTED_SINK;
use crate::model::pause::PauseKey;
use crate::model::replay::ReplayJob;
use crate::model::sink_binding::RowSink;
use crate::ports::Sink;
use crate::sources::{Found, Source, SourceSet};

/// One sink of one source.
#[derive(Clone, Copy)]
pub(crate) struct SinkRef<'a> {
    pub(crate) source: &'a Source,
    pub(crate) index: usize,
    pub(crate) sink: &'a dyn Sink,
}

impl<'a> SinkRef<'a> {
    pub(crate) fn all(source: &'a Source) -> impl Iterator<Item = Self> + Clone {
        let sinks = source.sinks.iter().enumerate();
        sinks.map(move |(index, sink)| Self { source, index, sink: sink.as_ref() })
    }

    /// The sink to which a row would be delivered now.
    pub(crate) fn of_row(
        sources: &'a SourceSet,
        source_id: &str,
        row: RowSink<'_>,
    ) -> Option<Self> {
        let source = sources.sources.get(source_id)?;
        Self::all(source).nth(source.position_of(row).ok()?)
    }

    /// The position of this sink in another definition of its source. Limits protect a receiver, so a sink with a new
    /// destination is another sink. No two sinks get the same position.
    pub(crate) fn position_in(&self, source: &Source) -> Option<usize> {
        let other = self.closest_in(source)?;
        let is_mutual = other.closest_in(self.source)?.index == self.index;
        is_mutual.then_some(other.index)
    }

    /// Of the sinks with the same type and destination, prefers one with the same name, and then the nearest position.
    fn closest_in<'b>(&self, source: &'b Source) -> Option<SinkRef<'b>> {
        SinkRef::all(source)
            .filter(|other| other.sink.module() == self.sink.module())
            .filter(|other| other.sink.destination() == self.sink.destination())
            .min_by_key(|other| {
                let is_renamed = other.sink.name() != self.sink.name();
                (is_renamed, other.index.abs_diff(self.index))
            })
    }

    /// Whether neither the sink nor its source has `enabled: false`.
    pub(crate) fn is_enabled(&self) -> bool {
        let switches = &self.source.switches;
        !switches.is_off && !switches.sinks_off.contains(&self.index)
    }

    /// The name of the destination that the sink refers to, if it does.
    pub(crate) fn destination_name(&self) -> Option<&'a str> {
        Some(&self.source.answers.destinations.get(&self.index)?.name)
    }

    /// Whether the sink refers to a destination that the configuration lacks.
    pub(crate) fn lacks_destination(&self) -> bool {
        let used = self.source.answers.destinations.get(&self.index);
        used.is_some_and(|used| used.problem.is_some())
    }

    pub(crate) fn id(&self) -> String {
        self.sink.name().map_or_else(|| self.positional_id(), str::to_owned)
    }

    /// The id that the sink had at its beginning. No other sink of the source has had it since.
    pub(crate) fn first_id(&self) -> String {
        let lineage = self.source.lineage.as_ref();
        match lineage.and_then(|lineage| lineage.origins().nth(self.index)) {
            Some((_, Some(name))) => name.to_owned(),
            Some((number, None)) => format!("{}:{number}", self.sink.kind()),
            None => self.id(),
        }
    }

    pub(crate) fn positional_id(&self) -> String {
        format!("{}:{}", self.sink.kind(), self.index)
    }

    /// Whether `id` selects this sink. The empty id selects every sink. A positional id still selects a sink that has
    /// a name.
    pub(crate) fn matches(&self, id: &str) -> bool {
        id.is_empty() || self.sink.name() == Some(id) || self.positional_id() == id
    }

    /// Whether the selection has this sink, or no sinks at all. The source is not compared.
    pub(crate) fn is_in(&self, selection: &Selection) -> bool {
        !selection.has_sinks()
            || selection.sinks.iter().any(|id| self.matches(id))
            || selection.sink_indexes.contains(&(self.index as u64))
    }
}

/// The sinks that a pause applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SinkSelection {
    pub source_id: String,
    /// Empty for every sink of the source.
    pub sink_id: String,
}

impl SinkSelection {
    /// Selects the sinks of all sources that refer to a destination, now or later.
    pub fn of_destination(name: &str) -> Self {
        Self { source_id: PauseKey::DESTINATIONS.to_owned(), sink_id: name.to_owned() }
    }

    pub(crate) fn has(&self, sink: SinkRef<'_>) -> bool {
        if self.source_id == PauseKey::DESTINATIONS {
            sink.destination_name().is_some_and(|name| ["", name].contains(&&*self.sink_id))
        } else {
            self.source_id == sink.source.id && sink.matches(&self.sink_id)
        }
    }
}

/// How the sink of a row relates to the sinks of a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SinkMatch {
    Selected,
    Other,
    /// The sink no longer exists, and the selection has the id that it had.
    SelectedButGone,
    /// The sink no longer exists. It may have been renamed to a selected one.
    Gone,
}

impl SinkMatch {
    pub(crate) fn of(
        selection: &Selection,
        sources: &SourceSet,
        source_id: &str,
        row: RowSink<'_>,
    ) -> Self {
        if !selection.has_sinks() {
            return Self::Selected;
        }
        match SinkRef::of_row(sources, source_id, row) {
            Some(sink) if sink.is_in(selection) => Self::Selected,
            Some(_) => Self::Other,
            None if selection.sinks.contains(&stored_sink_id(row)) => Self::SelectedButGone,
            None => Self::Gone,
        }
    }
}

/// The sinks to which a replay sends. Ids are resolved at each use, because a reload can reorder the sinks.
pub(crate) enum SinkChoice {
    Ids(Vec<String>),
    Indexes(Vec<u64>),
}

impl SinkChoice {
    pub(crate) fn one(id: &str) -> Self {
        Self::Ids(vec![id.to_owned()])
    }

    /// Returns `None` if the job sends to every sink.
    pub(crate) fn of(job: &ReplayJob) -> Option<Self> {
        job.sink_ids.clone().map(Self::Ids).or_else(|| job.filter.sinks.clone().map(Self::Indexes))
    }

    /// Whether the sink is chosen by its position instead of its name.
    pub(crate) fn has_position_of(&self, sink: &SinkRef<'_>) -> bool {
        match self {
            Self::Ids(ids) => ids.contains(&sink.positional_id()),
            Self::Indexes(_) => self.includes(sink),
        }
    }

    pub(crate) fn includes(&self, sink: &SinkRef<'_>) -> bool {
        match self {
            Self::Ids(ids) => ids.iter().any(|id| sink.matches(id)),
            Self::Indexes(indexes) => indexes.contains(&(sink.index as u64)),
        }
    }
}

/// The id that a row's sink had when its hook was accepted. An unrouted row is for every sink: `*`.
pub(crate) fn stored_sink_id(row: RowSink<'_>) -> String {
    if row.index == UNROUTED_SINK {
        return "*".to_owned();
    }
    if let Some(name) = row.name {
        return name.to_owned();
    }

    // The type is the last part of a module such as `Elixir.Ankusa.Sink.Pull`.
    let kind = row.module.and_then(|module| module.rsplit('.').next()).unwrap_or("unknown");
    format!("{}:{}", kind.to_lowercase(), row.index)
}

/// Whether the sink of a row, or its source, has been removed.
pub(crate) fn is_of_removed_sink(sources: &SourceSet, source_id: &str, row: RowSink<'_>) -> bool {
    match sources.find(source_id) {
        // An unrouted row has no sink yet.
        _ if row.index == UNROUTED_SINK => false,
        Found::Source(source) => source.position_of(row).is_err(),
        Found::Unknown => true,
        Found::Unreadable => false,
    }
}

/// Whether `id` selects a row's sink, by its stored id if it no longer exists. The empty id selects every sink.
pub(crate) fn is_of_sink(sources: &SourceSet, source_id: &str, row: RowSink<'_>, id: &str) -> bool {
    match SinkRef::of_row(sources, source_id, row) {
        Some(sink) => sink.matches(id),
        None => id.is_empty() || stored_sink_id(row) == id,
    }
}

/// The id and destination of a row's sink, or only the stored id if that sink no longer exists.
pub(crate) fn describe_sink(
    sources: &SourceSet,
    source_id: &str,
    row: RowSink<'_>,
) -> (String, Option<String>) {
    match SinkRef::of_row(sources, source_id, row) {
        Some(found) => (found.id(), found.sink.destination().map(str::to_owned)),
        None => (stored_sink_id(row), None),
    }
}
