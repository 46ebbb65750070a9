//! Decides which sink of a new list continues each sink of the previous one.
//!
//! The evidence is used from the strongest to the weakest: the name, then the destination, and last the position. The position
//! counts only if the list has no other reading, so a delivery never goes to another worker on a guess.

use serde::{Deserialize, Serialize};

use super::sink_spec::LOG_MODULE;

/// The properties by which a sink is recognized.
///
/// They are stored, so each digest has 16 bits: that distinguishes the sinks of a source, and cannot confirm the guess of a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SinkTraits {
    pub(super) module: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) name: Option<String>,
    pub(super) url: u16,
    /// Includes `auth`.
    pub(super) headers: u16,
    /// The filter and the transform.
    pub(super) rules: u16,
}

impl SinkTraits {
    /// The digest that the sink's delivery rows store.
    pub(super) const fn digest(&self) -> u16 {
        self.url ^ self.headers.rotate_left(5) ^ self.rules.rotate_left(10)
    }

    /// A named sink can change its type, but not to `log`, which would discard its deliveries.
    pub(super) fn passes_name_to(&self, new: &Self) -> bool {
        let keeps_deliveries = self.module == new.module || new.module != LOG_MODULE;
        self.name.is_some() && self.name == new.name && keeps_deliveries
    }

    fn has_url_of(&self, other: &Self) -> bool {
        self.module == other.module && self.url == other.url
    }

    pub(super) fn has_address_of(&self, other: &Self) -> bool {
        self.has_url_of(other) && self.headers == other.headers
    }

    fn is_equivalent(&self, other: &Self) -> bool {
        self.has_address_of(other) && self.rules == other.rules
    }

    /// Another name together with other credentials is another account at the same service.
    fn may_have_new_headers_in(&self, new: &Self) -> bool {
        self.has_url_of(new) && (self.name.is_none() || new.name.is_none())
    }
}

/// The fate of one sink in a change of the list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Successor {
    /// The sink's new position.
    At(usize),
    Removed,
    /// The sink was either removed, or is one of the new sinks with another URL.
    Ambiguous,
}

/// Returns the successor of each sink of `before`.
pub(super) fn successors(before: &[SinkTraits], after: &[SinkTraits]) -> Vec<Successor> {
    let mut pairing = Pairing { before, after, pairs: vec![None; before.len()] };
    pairing.pair_any(SinkTraits::passes_name_to);
    pairing.pair_any(SinkTraits::is_equivalent);
    pairing.pair_any(SinkTraits::has_address_of);
    pairing.pair_unique(SinkTraits::may_have_new_headers_in);
    pairing.pair_corrected();

    let successor = |(old, pair): (&SinkTraits, &Option<usize>)| match pair {
        Some(new) => Successor::At(*new),
        None if pairing.free_after().any(|(_, new)| may_have_new_url_in(old, new)) => {
            Successor::Ambiguous
        }
        None => Successor::Removed,
    };
    before.iter().zip(&pairing.pairs).map(successor).collect()
}

/// A named sink keeps its name when it gets a new URL.
fn may_have_new_url_in(old: &SinkTraits, new: &SinkTraits) -> bool {
    old.name.is_none() && old.module == new.module
}

type Resemblance = fn(&SinkTraits, &SinkTraits) -> bool;

struct Pairing<'a> {
    before: &'a [SinkTraits],
    after: &'a [SinkTraits],
    /// The position in `after` of each sink of `before`.
    pairs: Vec<Option<usize>>,
}

impl<'a> Pairing<'a> {
    fn free_before(&self) -> Vec<(usize, &'a SinkTraits)> {
        let sinks = self.before.iter().enumerate().zip(&self.pairs);
        sinks.filter(|(_, pair)| pair.is_none()).map(|(sink, _)| sink).collect()
    }

    fn free_after(&self) -> impl Iterator<Item = (usize, &'a SinkTraits)> {
        self.after.iter().enumerate().filter(|(at, _)| !self.pairs.contains(&Some(*at)))
    }

    /// Pairs the sink at `from` with the first free sink that `fits`.
    fn pair(&mut self, from: usize, fits: impl Fn(usize, &SinkTraits) -> bool) {
        let found = self.free_after().find(|(to, new)| fits(*to, new)).map(|(to, _)| to);
        if let Some(pair) = self.pairs.get_mut(from) {
            *pair = found;
        }
    }

    /// Pairs sinks that reach the same worker in any case. Those that have kept their position come first.
    fn pair_any(&mut self, resembles: Resemblance) {
        for (from, old) in self.free_before() {
            self.pair(from, |to, new| to == from && resembles(old, new));
        }
        for (from, old) in self.free_before() {
            self.pair(from, |_, new| resembles(old, new));
        }
    }

    /// Pairs the sinks that resemble only each other.
    fn pair_unique(&mut self, resembles: Resemblance) {
        let free = self.free_before();
        for &(from, old) in &free {
            let candidates = self.free_after().filter(|(_, new)| resembles(old, new)).count();
            let rivals =
                |new: &SinkTraits| free.iter().filter(|(_, rival)| resembles(rival, new)).count();
            if candidates == 1 {
                self.pair(from, |_, new| resembles(old, new) && rivals(new) == 1);
            }
        }
    }

    /// Pairs an unnamed sink with the new one in its place among the sinks of its type, unless their number has changed.
    fn pair_corrected(&mut self) {
        for (from, old) in self.free_before() {
            let of_type = |sinks: &[SinkTraits]| -> Vec<usize> {
                let sinks = sinks.iter().enumerate();
                sinks.filter(|(_, sink)| sink.module == old.module).map(|(at, _)| at).collect()
            };
            let (before, after) = (of_type(self.before), of_type(self.after));
            if before.len() == after.len()
                && let Some((_, place)) = before.into_iter().zip(after).find(|(at, _)| *at == from)
            {
                self.pair(from, |to, new| to == place && may_have_new_url_in(old, new));
            }
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::model::sink_change::SinkSummary;
    use crate::model::source::SourceSpec;

    /// Parses sinks written as `[name=]url[+header][?filter]`. The URLs `log` and `pull` stand for those types.
    pub(in crate::model::sources) fn summaries(list: &str) -> Vec<SinkSummary> {
        let sink = |text: &str| {
            let (name, rest) = text.split_once('=').map_or((None, text), |(a, b)| (Some(a), b));
            let (rest, filter) = rest.split_once('?').unwrap_or((rest, "any"));
            let (url, header) = rest.split_once('+').unwrap_or((rest, ""));
            let spec = match url {
                "log" | "pull" => json!({"type": url, "name": name}),
                _ => json!({"type": "http", "name": name, "url": url, "headers": {"x-a": header},
                    "filter": {"tenant": filter}}),
            };
            from_value(spec).unwrap()
        };
        SinkSummary::of_source(&SourceSpec::open(list.split_whitespace().map(sink).collect()))
    }

    /// The result has a character for each previous sink: its new position, `-` if it is removed, or `?` if that is ambiguous.
    #[test]
    fn each_sink_has_its_successor() {
        for (before, after, expected) in [
            ("a b", "b a", "10"),
            ("a", "new a", "1"),
            ("a b", "b", "-0"),
            ("a b", "y=b x=a", "10"),
            ("x=a y=b", "z=a b", "01"),
            ("x=a y=b", "x=b y=a", "01"),
            ("x=a", "y=b", "-"),
            ("x=a", "b", "-"),
            ("x=a", "x=pull", "0"),
            ("x=a", "x=log", "-"),
            ("a b", "a fixed", "01"),
            ("a b", "c x=d", "01"),
            ("log a", "fixed", "-0"),
            ("a+old b", "b c a+new", "20"),
            ("x=a+1", "y=a+2", "-"),
            ("a+1 a+2", "a+2", "-0"),
            ("a+1 a+2", "a+3 a+4", "01"),
            ("a+1 a+2", "a+3", "??"),
            ("a?1 a?2", "a?2 a?1", "10"),
            ("a?1 a?2", "a?2 a?2", "01"),
            ("a a", "a", "0-"),
            ("a b", "b c", "?0"),
            ("a b", "c", "??"),
            ("a", "b c", "?"),
        ] {
            let traits = |list| summaries(list).iter().map(SinkSummary::traits).collect::<Vec<_>>();
            let found = successors(&traits(before), &traits(after)).into_iter();
            let found = found.map(|successor| match successor {
                Successor::At(at) => at.to_string(),
                Successor::Removed => "-".to_owned(),
                Successor::Ambiguous => "?".to_owned(),
            });
            assert_eq!(found.collect::<String>(), expected, "{before} -> {after}");
        }
    }
}
