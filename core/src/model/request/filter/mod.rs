//! Event types and filters: which sinks of a source get a hook.
//!
//! The selected sinks depend only on the source and the *stored* envelope. Ingest, direct mode, replay, quarantine release and
//! recovery therefore select the same sinks for the same hook.
//!
//! A filter has three results. It is *undecided* if its result depends on a body that cannot be parsed. The sink then gets a
//! delivery, which becomes a dead letter without an attempt, so that the hook neither runs nor is lost.
//!
//! A result is *mismatched* if it depends on a path that does not fit the body's shape, and has never fitted. The value counts as absent, but the hook is never discarded.

mod event_type;
mod field;
mod fitted;
mod items;
mod lint;
mod node;
mod parse;
mod pattern;
mod reader;
#[cfg(test)]
mod shape_tests;
mod standalone;
mod test;
#[cfg(test)]
mod tests;

use serde::{Deserialize, Serialize};
use serde_json::json;

pub use self::event_type::{EVENT_TYPE_HEADER, preset_names};
use self::field::{ConfiguredField, FieldTable, HookField};
use self::fitted::{SinkFilter, digest};
use self::node::{FilterDecision, FilterNode, PathSet, Truth};
use self::reader::FieldReader;
pub(in crate::model) use self::reader::json_text;
pub(crate) use self::reader::query_fields;
pub use self::reader::{decoded_body, form_fields};
pub use self::standalone::HookFilter;
use super::stored_headers::StoredHeaders;
use super::verify::VerifySpecError;
use crate::model::envelope::Envelope;
use crate::model::reply::ReplySpec;
use crate::model::sink_change::SinkSummary;
use crate::model::sink_spec::SinkSpec;
use crate::model::source::SourceSpec;

/// The fate of a hook that no sink selects: a source's `unmatched`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Unmatched {
    /// Store it for the archive only. A replay can deliver it later.
    #[default]
    Archive,
    /// Acknowledge it without storing it.
    Discard,
}

/// The event type and the filters of one source. The default selects every sink.
#[derive(Clone, Debug, Default)]
pub struct Selector {
    fields: FieldTable,
    /// By sink index. Empty if no sink has a filter.
    filters: Vec<Option<SinkFilter>>,
    /// `reply.interactive`.
    interactive: Option<FilterNode>,
    /// The indexes of the sinks that count as keeping a hook: the durable ones, or all if none is durable.
    keepers: Vec<usize>,
    unmatched: Unmatched,
    conflict: Option<String>,
    /// See [`Self::fingerprint`].
    fingerprint: u64,
    /// By sink index.
    sink_fingerprints: Vec<u64>,
    /// By sink index.
    addresses: Vec<u16>,
}

/// The sinks that get one hook. The default is every sink.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// By sink index. Empty if no sink has a filter.
    selected: Vec<bool>,
    /// The indexes of the selected sinks whose filters are undecided.
    undecided: Vec<usize>,
    is_matched: bool,
    /// `None` if a durable sink is selected.
    fate: Option<MissedFate>,
    problems: Vec<FilterProblem>,
    /// See [`Self::first_fits`].
    first_fits: Vec<(usize, u64)>,
}

/// What becomes of a hook that no durable sink selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MissedFate {
    Archived,
    /// Its source discards, but a filter is mismatched.
    ArchivedOrDead,
    /// It would be [`Self::ArchivedOrDead`], but the node has no archive.
    Dead,
    Discarded,
}

/// A sink's filter that is mismatched, or else undecided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilterProblem {
    pub sink: usize,
    pub is_mismatch: bool,
    /// The id of the mismatched path.
    pub path: Option<u64>,
    /// The test, the cause and the right spelling. It has no text of the hook.
    pub advice: String,
}

/// The result of one sink's filter, for a person.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Explanation {
    pub is_selected: bool,
    /// The first test that failed, could not be decided, or does not fit the shape of the body.
    pub reason: Option<String>,
}

impl Selector {
    /// # Errors
    /// The first invalid part of `event_type` or of a filter. Its key is relative to the source.
    pub fn of(spec: &SourceSpec) -> Result<Self, VerifySpecError> {
        let mut fields = FieldTable::new(spec.event_type.as_ref())?;
        let filters = parse_filters(spec, &mut fields)?;
        let interactive = match spec.reply.as_ref().and_then(ReplySpec::interactive_filter) {
            Some(written) => Some(parse::filter(written, "reply.interactive", &mut fields)?),
            None => None,
        };
        let keepers = keeper_indexes(&spec.sinks);

        let fingerprint = fingerprint_of(spec, &keepers);
        let sink_fingerprints =
            (0..filters.len()).map(|sink| fingerprint_of(spec, &[sink])).collect();
        let addresses = SinkSummary::of_source(spec).iter().map(SinkSummary::address).collect();

        Ok(Self {
            fields,
            filters,
            interactive,
            keepers,
            unmatched: spec.unmatched.unwrap_or_default(),
            conflict: None,
            fingerprint,
            sink_fingerprints,
            addresses,
        })
    }

    /// Returns a digest of a sink's URL and headers. It is stored.
    pub fn address(&self, sink: usize) -> Option<u16> {
        self.addresses.get(sink).copied()
    }

    /// Returns the indexes of the sinks that count as keeping a hook.
    pub fn keepers(&self) -> &[usize] {
        &self.keepers
    }

    /// Identifies the event type and the filters of the [keepers](Self::keepers). It is stored.
    pub const fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// The same for the filter of one sink.
    pub fn sink_fingerprint(&self, sink: usize) -> Option<u64> {
        self.sink_fingerprints.get(sink).copied()
    }

    /// Returns the id of each JSON path of each filter.
    pub fn paths(&self) -> impl Iterator<Item = u64> {
        self.filters.iter().flatten().flat_map(|filter| filter.ids(PathSet::MAX))
    }

    /// Returns the sinks that get `hook`. Decodes the body at most once, and only if a result or a first fit depends on it.
    pub fn select(&self, hook: &Envelope) -> Selection {
        self.select_with(hook, &[])
    }

    /// Like [`Self::select`], given the [paths](Self::paths) that have fitted. It selects the same sinks.
    pub fn select_with(&self, hook: &Envelope, fitted: &[u64]) -> Selection {
        // All filters share one reader, so that the body is parsed only once.
        let reader = FieldReader::new(&self.fields, hook);
        let mut selection = Selection::default();
        for (sink, filter) in self.filters.iter().enumerate() {
            let truth = match filter {
                None => Truth::Holds,
                Some(filter) => {
                    let decision = filter.decide(&reader, fitted);
                    selection.first_fits.extend(filter.ids(decision.fits).map(|id| (sink, id)));
                    selection.problems.extend(FilterProblem::of(sink, filter, &decision, &reader));
                    decision.truth
                }
            };

            selection.selected.push(truth != Truth::Fails);
            selection.undecided.extend((truth == Truth::Undecided).then_some(sink));
            selection.is_matched |= truth == Truth::Holds && self.keepers.contains(&sink);
        }

        let is_kept = self.keepers.iter().any(|sink| selection.contains(*sink));
        if self.has_filters() && !is_kept {
            selection.fate = Some(match self.unmatched {
                Unmatched::Archive => MissedFate::Archived,
                Unmatched::Discard if self.is_in_doubt(&selection) => MissedFate::ArchivedOrDead,
                Unmatched::Discard => MissedFate::Discarded,
            });
        }
        selection
    }

    /// Whether `reply.interactive` selects the hook. In doubt it is an event, because a late delivery loses nothing.
    pub fn is_interactive(&self, hook: &Envelope) -> bool {
        let Some(filter) = &self.interactive else { return false };
        let decision = filter.decide(&FieldReader::new(&self.fields, hook), PathSet::MAX);
        decision.truth == Truth::Holds && decision.mismatch.is_none()
    }

    /// Whether the source has `reply.interactive`.
    pub const fn has_interactive(&self) -> bool {
        self.interactive.is_some()
    }

    /// Returns the durable sinks that are left out only because their filters are mismatched.
    pub fn misfiltered(&self, selection: &Selection) -> impl Iterator<Item = usize> {
        let sinks = selection.problems.iter().map(|problem| problem.sink);
        sinks.filter(|sink| self.keepers.contains(sink) && !selection.contains(*sink))
    }

    /// Whether any sink is [misfiltered](Self::misfiltered).
    pub fn is_in_doubt(&self, selection: &Selection) -> bool {
        self.misfiltered(selection).next().is_some()
    }

    /// Returns the result of [`Self::select`] for one sink, with its cause.
    pub fn explain(&self, hook: &Envelope, sink: usize) -> Explanation {
        self.explain_with(hook, sink, &[])
    }

    /// The same for [`Self::select_with`].
    pub fn explain_with(&self, hook: &Envelope, sink: usize, fitted: &[u64]) -> Explanation {
        let Some(Some(filter)) = self.filters.get(sink) else {
            return Explanation { is_selected: true, reason: None };
        };

        let reader = FieldReader::new(&self.fields, hook);
        let FilterDecision { truth, test, mismatch, .. } = filter.decide(&reader, fitted);
        let reason = if truth == Truth::Holds && mismatch.is_none() {
            None
        } else {
            test.map(|test| test.describe(&reader, mismatch))
        };
        Explanation { is_selected: truth != Truth::Fails, reason }
    }

    /// Returns the event type, if the source defines one and the hook has a usable value for it.
    pub fn event_type(&self, hook: &Envelope) -> Option<String> {
        if !self.defines_event_type() {
            return None;
        }
        FieldReader::new(&self.fields, hook).event_type()
    }

    /// Returns the first place of the event type, and the name or the path in it.
    pub fn event_type_place(&self) -> Option<(&'static str, &[String])> {
        let first_place = *self.fields.event_type.first()?;
        match self.fields.get(first_place)? {
            HookField::Header(name) => Some(("header", std::slice::from_ref(name))),
            HookField::Form(name) => Some(("form", std::slice::from_ref(name))),
            HookField::Query(name) => Some(("query", std::slice::from_ref(name))),
            HookField::Json(path) => Some(("json", path)),
            HookField::Tenant
            | HookField::ContentType
            | HookField::Subpath
            | HookField::Items(_) => None,
        }
    }

    /// Whether the source has an `event_type`.
    pub fn defines_event_type(&self) -> bool {
        !self.fields.event_type.is_empty()
    }

    /// Whether any sink has a filter.
    pub fn has_filters(&self) -> bool {
        !self.filters.is_empty()
    }

    /// Whether some hook could [need the archive](Selection::needs_archive).
    pub fn needs_archive(&self) -> bool {
        let has_filter = |sink: &usize| self.filters.get(*sink).is_some_and(Option::is_some);
        self.has_filters() && self.keepers.iter().all(has_filter) && !self.discards()
    }

    /// Whether the source has `unmatched: discard`.
    pub fn discards(&self) -> bool {
        self.unmatched == Unmatched::Discard
    }

    /// Returns an error for each header or query parameter that is read here but not stored as it was sent. From now on,
    /// the tests of those fields are undecided.
    pub fn check_stored(&mut self, stored: &StoredHeaders) -> Vec<VerifySpecError> {
        let mut errors = Vec::new();
        for (slot, ConfiguredField { field, key }) in self.fields.all.iter().enumerate() {
            let cause = match field {
                HookField::Header(name) => stored.header_change(name),
                HookField::Query(name) if stored.drops_parameter(name) => Some("drops"),
                HookField::Query(_)
                | HookField::Tenant
                | HookField::ContentType
                | HookField::Subpath
                | HookField::Json(_)
                | HookField::Items(_)
                | HookField::Form(_) => None,
            };

            if let Some(cause) = cause {
                let sentence = format!("cannot read {field}: store_headers {cause} it");
                errors.push(VerifySpecError { key: key.clone(), sentence });
                self.fields.unstored.push(slot);
            }
        }
        errors
    }

    /// Returns the reason that these rules cannot work on this node. Only a source that was stored under another
    /// configuration has one.
    pub fn conflict(&self) -> Option<&str> {
        self.conflict.as_deref()
    }

    /// Records the [conflict](Self::conflict). It changes no selection.
    pub fn set_conflict(&mut self, conflict: Option<String>) {
        self.conflict = conflict;
    }

    /// Returns the key and the text of a warning for each test that is valid, but probably not what its author meant.
    pub fn warnings(&self) -> Vec<(String, String)> {
        let mut warnings = Vec::new();
        let of_sinks = self.filters.iter().flatten().map(|filter| &filter.node);
        for filter in of_sinks.chain(&self.interactive) {
            lint::check(filter, &self.fields, &mut warnings);
        }
        warnings
    }
}

/// Parses the filter of each sink, and adds the fields that they read to `fields`. Empty if no sink has a filter.
fn parse_filters(
    spec: &SourceSpec,
    fields: &mut FieldTable,
) -> Result<Vec<Option<SinkFilter>>, VerifySpecError> {
    let mut filters = Vec::new();
    for (at, sink) in spec.sinks.iter().enumerate() {
        let Some(written) = sink.filter() else {
            filters.push(None);
            continue;
        };
        let key = format!("sinks[{at}].filter");
        let node = parse::filter(written, &key, fields)?;
        filters.push(Some(SinkFilter::new(node, &key, fields, spec.event_type.as_ref())));
    }

    if filters.iter().all(Option::is_none) {
        filters.clear();
    }
    Ok(filters)
}

/// Returns the indexes of the durable sinks, or of all sinks if none is durable.
fn keeper_indexes(sinks: &[SinkSpec]) -> Vec<usize> {
    let has_durable = sinks.iter().any(SinkSpec::is_durable);
    (0..sinks.len()).filter(|at| sinks[*at].is_durable() || !has_durable).collect()
}

/// Returns a digest of the source's event type and of the filters of the sinks with these indexes.
fn fingerprint_of(spec: &SourceSpec, sinks: &[usize]) -> u64 {
    let filters: Vec<_> = sinks.iter().map(|at| spec.sinks[*at].filter()).collect();
    digest(&json!([spec.event_type, filters]))
}

impl FilterProblem {
    /// Returns `None` unless the decision is mismatched or undecided.
    fn of(
        sink: usize,
        filter: &SinkFilter,
        decision: &FilterDecision<'_>,
        reader: &FieldReader<'_>,
    ) -> Option<Self> {
        let advice = decision.problem(reader)?;
        let is_mismatch = decision.mismatch.is_some();
        let path = match decision.test {
            Some(test) if is_mismatch => filter.ids(test.path).next(),
            Some(_) | None => None,
        };
        Some(Self { sink, is_mismatch, path, advice })
    }
}

impl Selection {
    /// Whether the sink at this index gets a delivery. Its filter may be undecided.
    pub fn contains(&self, sink: usize) -> bool {
        self.selected.get(sink).is_none_or(|is_selected| *is_selected)
    }

    /// Whether the sink at this index has no filter, or one that holds.
    pub fn is_sure_of(&self, sink: usize) -> bool {
        self.contains(sink) && !self.is_undecided_for(sink)
    }

    /// Whether the filter of the sink at this index is undecided.
    pub fn is_undecided_for(&self, sink: usize) -> bool {
        self.undecided.contains(&sink)
    }

    /// Whether every sink has a filter that fails.
    pub fn is_unmatched(&self) -> bool {
        !self.selected.is_empty() && !self.selected.contains(&true)
    }

    /// Whether a durable sink's filter holds, or it has none, in a source with filters.
    pub const fn is_matched(&self) -> bool {
        self.is_matched
    }

    /// Whether no durable sink is selected. A `log` sink may be.
    pub const fn is_missed(&self) -> bool {
        self.fate.is_some()
    }

    /// Whether the hook is missed, and must not be lost: its source does not accept that, or a filter is mismatched.
    pub const fn needs_archive(&self) -> bool {
        matches!(self.fate, Some(MissedFate::Archived | MissedFate::ArchivedOrDead))
    }

    /// Returns the selection for a node without an archive. There, a hook that is kept only because of a mismatch becomes a dead
    /// letter of no sink, so that a replay applies the corrected filters.
    #[must_use]
    pub fn without_archive(mut self) -> Self {
        if self.fate == Some(MissedFate::ArchivedOrDead) {
            self.fate = Some(MissedFate::Dead);
            self.selected.fill(false);
        }
        self
    }

    pub const fn is_dead_letter(&self) -> bool {
        matches!(self.fate, Some(MissedFate::Dead))
    }

    pub fn problems(&self) -> &[FilterProblem] {
        &self.problems
    }

    /// Returns the sink and the id of each path that has fitted for the first time.
    pub fn first_fits(&self) -> &[(usize, u64)] {
        &self.first_fits
    }

    /// Whether the hook is missed, and its source accepts its loss.
    pub const fn is_discarded(&self) -> bool {
        matches!(self.fate, Some(MissedFate::Discarded))
    }

    /// Whether the filter of any sink is undecided.
    pub const fn is_undecided(&self) -> bool {
        !self.undecided.is_empty()
    }
}
