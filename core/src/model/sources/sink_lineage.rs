//! Follows the sinks of one source through every change of their list, so that a change rewrites no delivery row.
//!
//! A row stores the position, the name and a digest that its sink had at the ack. The *lineage* of a source knows each such form
//! of each sink, and so finds the sink as it is now. A row of an earlier release has no digest, and belongs to the first list
//! that the lineage has seen.
//!
//! Each sink also has a permanent number, and keeps its first name. Its lanes and its overflow queues are derived from those.

use serde::{Deserialize, Serialize};

use super::sink_binding::RowSink;
use super::sink_change::SinkSummary;
use super::sink_pairing::{SinkTraits, Successor, successors};

const VERSION: u32 = 1;

/// The most earlier forms of one sink, and the most removed sinks. The oldest are forgotten first.
const MAX_REMEMBERED: usize = 128;

/// The sinks of a source, and their past. It contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SinkLineage {
    v: u32,
    /// The first list. The position of a sink in it is the sink's number.
    first: Vec<SinkTraits>,
    /// The current list.
    sinks: Vec<KnownSink>,
    /// Oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    removed: Vec<KnownSink>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KnownSink {
    number: u16,
    /// `None` if the sink began without a name, or with the first name of another sink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_name: Option<String>,
    /// The change that added the sink also removed another.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_replacement: bool,
    /// The latest ones.
    traits: SinkTraits,
    /// Oldest first. The last is that of `traits`.
    forms: Vec<SinkForm>,
}

/// A sink as its rows store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SinkForm {
    index: u16,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    digest: u16,
}

/// The sink of a row, according to a lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TracedSink {
    /// The sink's current position.
    At(usize),
    Removed,
    /// The lineage has not seen the sink.
    Unknown,
}

/// The change of one sink's id between two states of a lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SinkMove<'a> {
    pub from: RowSink<'a>,
    /// The current position; `None` if the sink is removed.
    pub to: Option<usize>,
}

impl KnownSink {
    fn new(number: u16, first_name: Option<String>, traits: &SinkTraits) -> Self {
        Self {
            number,
            first_name,
            is_replacement: false,
            traits: traits.clone(),
            forms: Vec::new(),
        }
    }

    /// Returns the sink once it has these traits and this position.
    fn changed_to(mut self, index: u16, traits: &SinkTraits) -> Self {
        let form = SinkForm { index, name: traits.name.clone(), digest: traits.digest() };
        self.forms.retain(|earlier| *earlier != form);
        self.forms.push(form);
        forget_oldest(&mut self.forms);
        Self { traits: traits.clone(), ..self }
    }
}

fn forget_oldest<T>(list: &mut Vec<T>) {
    list.drain(..list.len().saturating_sub(MAX_REMEMBERED));
}

impl SinkLineage {
    /// Begins a lineage with this list.
    pub fn of(sinks: &[SinkSummary]) -> Self {
        Self::starting_with(sinks.iter().map(SinkSummary::traits).collect())
    }

    fn starting_with(first: Vec<SinkTraits>) -> Self {
        let known = |(index, traits): (u16, &SinkTraits)| {
            KnownSink::new(index, traits.name.clone(), traits).changed_to(index, traits)
        };
        let sinks = (0..).zip(&first).map(known).collect();
        Self { v: VERSION, first, sinks, removed: Vec::new() }
    }

    /// Returns the lineage as it was at its beginning.
    #[must_use]
    pub fn at_beginning(&self) -> Self {
        Self::starting_with(self.first.clone())
    }

    /// Returns `None` for a corrupt row, or one of another version.
    pub fn decode(row: &[u8]) -> Option<Self> {
        serde_json::from_slice(row).ok().filter(|lineage: &Self| lineage.v == VERSION)
    }

    pub fn encode(&self) -> Vec<u8> {
        // Strings and integers always serialize.
        serde_json::to_vec(self).unwrap_or_default()
    }

    fn traits(&self) -> impl Iterator<Item = &SinkTraits> {
        self.sinks.iter().map(|sink| &sink.traits)
    }

    /// Returns this lineage continued with the current list of `newer`, or `None` if that list is the same.
    ///
    /// A sink whose successor is ambiguous counts as removed: its deliveries become dead letters, which loses nothing.
    pub fn followed_by(&self, newer: &Self) -> Option<Self> {
        if self.traits().eq(newer.traits()) {
            return None;
        }
        let before: Vec<_> = self.traits().cloned().collect();
        let after: Vec<_> = newer.traits().cloned().collect();
        let fates = || self.sinks.iter().zip(successors(&before, &after));

        let mut next = Self { sinks: Vec::new(), ..self.clone() };
        let mut kept = vec![None; after.len()];
        for (sink, successor) in fates() {
            match successor {
                Successor::At(at) => kept.get_mut(at).into_iter().for_each(|to| *to = Some(sink)),
                Successor::Removed | Successor::Ambiguous => next.removed.push(sink.clone()),
            }
        }

        let is_replacement = next.removed.len() > self.removed.len();
        for ((index, traits), kept) in (0..).zip(&after).zip(kept) {
            let sink = kept.cloned().or_else(|| next.take_removed(traits));
            let sink = sink
                .unwrap_or_else(|| KnownSink { is_replacement, ..self.new_sink(&next, traits) });
            next.sinks.push(sink.changed_to(index, traits));
        }
        forget_oldest(&mut next.removed);
        Some(next)
    }

    /// Takes the removed sink that returns with these traits.
    fn take_removed(&mut self, traits: &SinkTraits) -> Option<KnownSink> {
        let by_name = self.removed.iter().rposition(|sink| sink.traits.passes_name_to(traits));
        let by_address =
            || self.removed.iter().rposition(|sink| sink.traits.has_address_of(traits));
        let at = by_name.or_else(by_address)?;
        Some(self.removed.remove(at))
    }

    /// Returns a sink whose number and first name no sink of this lineage or of `next` has.
    fn new_sink(&self, next: &Self, traits: &SinkTraits) -> KnownSink {
        let known = || self.all().chain(&next.sinks);
        let mut numbers = u16::try_from(self.first.len()).unwrap_or(u16::MAX)..u16::MAX;
        let number = numbers.find(|number| known().all(|sink| sink.number != *number));

        let is_free = known().all(|sink| sink.first_name != traits.name);
        KnownSink::new(number.unwrap_or(u16::MAX), traits.name.clone().filter(|_| is_free), traits)
    }

    /// The current sinks, and then the removed ones from the newest.
    fn all(&self) -> impl Iterator<Item = &KnownSink> {
        self.sinks.iter().chain(self.removed.iter().rev())
    }

    fn position_of(&self, number: u16) -> Option<usize> {
        self.sinks.iter().position(|sink| sink.number == number)
    }

    /// Whether the sink at this position was added by a change that removed another sink.
    pub fn is_replacement(&self, index: usize) -> bool {
        self.sinks.get(index).is_some_and(|sink| sink.is_replacement)
    }

    /// The digest that a new row of the sink at this position stores.
    pub fn digest(&self, index: usize) -> Option<u16> {
        self.sinks.get(index).map(|sink| sink.traits.digest())
    }

    /// The permanent number and the first name of each current sink.
    pub fn origins(&self) -> impl Iterator<Item = (u16, Option<&str>)> {
        self.sinks.iter().map(|sink| (sink.number, sink.first_name.as_deref()))
    }

    /// Returns what has become of each sink of an `earlier` state of this lineage.
    pub fn moves_since<'a>(&self, earlier: &'a Self) -> impl Iterator<Item = SinkMove<'a>> {
        (0..).zip(&earlier.sinks).map(|(index, sink)| {
            let SinkTraits { module, name, .. } = &sink.traits;
            let from = RowSink { index, module: Some(module), name: name.as_deref(), digest: None };
            SinkMove { from, to: self.position_of(sink.number) }
        })
    }

    /// Finds the sink of a row.
    pub fn trace(&self, row: RowSink<'_>) -> TracedSink {
        let number = self.number_of(row);
        if let Some(at) = number.and_then(|number| self.position_of(number)) {
            return TracedSink::At(at);
        }

        // A sink that has the row's name now takes the rows that no other sink claims.
        let has_name = |sink: &SinkTraits| {
            row.name.is_some() && sink.name.as_deref() == row.name && row.allows(&sink.module)
        };
        if let Some(at) = self.traits().position(has_name) {
            return TracedSink::At(at);
        }
        if number.is_some() {
            return TracedSink::Removed;
        }
        self.guess(row).map_or(TracedSink::Unknown, TracedSink::At)
    }

    /// Returns the current position of a sink that this lineage has seen in exactly this form. The module may be unknown.
    pub fn position_of_form(&self, sink: RowSink<'_>) -> Option<usize> {
        let first = self.first.get(usize::from(sink.index));
        let module = sink.module.or(first.map(|first| first.module.as_str()));
        self.position_of(self.number_of(RowSink { module, ..sink })?)
    }

    fn number_of(&self, row: RowSink<'_>) -> Option<u16> {
        match row.digest {
            Some(digest) => self.number_by_form(row, digest),
            None => self.number_in_first(row),
        }
    }

    /// A row that was replayed to another sink keeps its index, so the index only decides between sinks that are alike.
    fn number_by_form(&self, row: RowSink<'_>, digest: u16) -> Option<u16> {
        let is_alike = |form: &SinkForm| form.digest == digest && form.name.as_deref() == row.name;
        let is_same = |form: &SinkForm| form.index == row.index && is_alike(form);

        let in_place = self.sinks.get(usize::from(row.index));
        let sink = in_place
            .filter(|sink| sink.forms.last().is_some_and(is_same))
            .or_else(|| self.all().find(|sink| sink.forms.iter().any(is_same)))
            .or_else(|| self.all().find(|sink| sink.forms.iter().any(is_alike)))?;
        Some(sink.number)
    }

    fn number_in_first(&self, row: RowSink<'_>) -> Option<u16> {
        let first = self.first.iter().zip(0..);
        let sinks =
            first.map(|(sink, number)| (sink.module.as_str(), sink.name.as_deref(), number));
        // The source's id is only for the error.
        row.bind("", sinks).ok()
    }

    /// Finds the sink of a row that another lineage has written: by its digest, or by a name that a sink once had.
    fn guess(&self, row: RowSink<'_>) -> Option<usize> {
        let fits = |form: &SinkForm| {
            Some(form.digest) == row.digest
                || (row.name.is_some() && form.name.as_deref() == row.name)
        };
        let is_of_row = |sink: &KnownSink| {
            row.module == Some(&sink.traits.module) && sink.forms.iter().any(fits)
        };
        self.sinks.iter().position(is_of_row)
    }
}

#[cfg(test)]
mod tests {
    use super::super::sink_pairing::tests::summaries;
    use super::*;

    /// Returns the lineage after each of the lists, which `|` separates.
    fn states(lists: &str) -> Vec<SinkLineage> {
        let mut states: Vec<SinkLineage> = Vec::new();
        for list in lists.split('|') {
            let own = SinkLineage::of(&summaries(list));
            states.push(states.last().map_or(own.clone(), |last| last.followed_by(&own).unwrap()));
        }
        states
    }

    /// Returns a character for each sink of `writer`: the position in `last` of its rows, or `-` if the sink is removed.
    fn traced(writer: &SinkLineage, last: &SinkLineage, has_digest: bool) -> String {
        let rows = writer.moves_since(writer).map(|SinkMove { from, to }| {
            let digest = writer.digest(to.unwrap()).filter(|_| has_digest);
            match last.trace(RowSink { digest, ..from }) {
                TracedSink::At(at) => at.to_string(),
                TracedSink::Removed => "-".to_owned(),
                TracedSink::Unknown => "?".to_owned(),
            }
        });
        rows.collect()
    }

    #[test]
    fn the_rows_of_every_list_find_their_sinks_in_the_last() {
        for (lists, expected) in [
            ("a b|b a", "10|01"),
            ("a b|b a|b fixed", "10|01|01"),
            ("a b|x=a y=b|y=b x=fixed", "10|10|01"),
            ("x=a|y=a|x=b y=a", "1|1|01"),
            ("a b|b|c b", "-1|1|01"),
            ("a b|b|b a", "10|0|01"),
            ("x=a y=b|y=b|y=b x=c", "10|0|01"),
            ("x=a|x=log|x=b", "0|0|0"),
            ("a b|c", "--|0"),
            ("a a|a b", "01|01"),
        ] {
            let states = states(lists);
            let last = SinkLineage::decode(&states.last().unwrap().encode()).unwrap();
            let found: Vec<_> = states.iter().map(|writer| traced(writer, &last, true)).collect();
            assert_eq!(found.join("|"), expected, "{lists}");
            assert_eq!(traced(&states[0], &last, false), found[0], "without digests: {lists}");
        }
    }

    #[test]
    fn a_row_of_another_lineage_is_found_by_its_name_or_its_digest() {
        let (writer, reader) = (states("a x=b y=c d"), states("z=c x=fixed a"));
        assert_eq!(traced(&writer[0], &reader[0], true), "210?");
    }

    #[test]
    fn a_sink_keeps_its_origin_and_shares_it_with_no_other() {
        let last = states("x=a b c|b y=a|d x=e z=f y=a b").pop().unwrap();
        let origins = [(3, None), (4, None), (5, Some("z")), (0, Some("x")), (1, None)];
        assert_eq!(last.origins().collect::<Vec<_>>(), origins);
    }

    #[test]
    fn only_a_sink_that_comes_while_another_goes_is_a_replacement() {
        for (lists, is_replacement) in [("x=a y=b|y=b z=c", true), ("x=a y=b|y=b|y=b z=c", false)] {
            let last = states(lists).pop().unwrap();
            assert_eq!([last.is_replacement(0), last.is_replacement(1)], [false, is_replacement]);
        }
    }

    #[test]
    fn the_format_is_stable() {
        let golden = br#"{"v":1,"first":[{"module":"M","name":"x","url":1,"headers":2,"rules":3}],"sinks":[{"number":0,"first_name":"x","traits":{"module":"M","url":1,"headers":2,"rules":3},"forms":[{"index":0,"name":"x","digest":3137},{"index":0,"digest":3137}]}]}"#;
        let lineage = SinkLineage::decode(golden).unwrap();
        assert_eq!((lineage.encode(), lineage.digest(0)), (golden.to_vec(), Some(3137)));
    }
}
