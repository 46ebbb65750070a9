//! The deliveries of a hook that was accepted by another store.

use std::collections::BTreeSet;

use super::Source;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::selected::{Selected, SelectedSinks};
use crate::model::sink_binding::RowSink;

impl Source {
    /// Returns the sinks that the source has now, in the form in which they are recorded.
    fn present(&self) -> impl Iterator<Item = Selected<'_>> + Clone {
        (0..).zip(self.modules.iter()).map(|(index, module)| {
            let name = self.sinks.get(usize::from(index)).and_then(|sink| sink.name());
            let address = self.selector().address(index.into());
            Selected { sink: RowSink { index, module: Some(module), name, digest: None }, address }
        })
    }

    /// Returns the record of `selection`, which is stored with its hook.
    pub(crate) fn record(&self, selection: &Selection) -> SelectedSinks {
        let selected =
            self.present().filter(|present| selection.contains(present.sink.index.into()));
        SelectedSinks::new(&selected.collect::<Vec<_>>())
    }

    /// Returns the record of a selection that has only the sink at `index`.
    pub(crate) fn record_only(&self, index: usize) -> SelectedSinks {
        SelectedSinks::new(self.present().nth(index).as_slice())
    }

    /// Returns the ids of the durable sinks that a mismatched filter leaves out. They are stored with the hook too.
    pub(crate) fn misfiltered(&self, selection: &Selection) -> Vec<String> {
        let id = |index: usize| {
            let sink = self.sinks.get(index)?;
            Some(sink.name().map_or_else(|| format!("{}:{index}", sink.kind()), str::to_owned))
        };
        self.selector().misfiltered(selection).filter_map(id).collect()
    }

    /// Returns the present sink of each recorded one. A sink without a name is found by its address, because another host may
    /// list it elsewhere. If its address has changed, a sink of its type takes its place, provided that it selects the hook.
    fn bind(&self, selection: &Selection, recorded: &[Selected<'_>]) -> Vec<Option<RowSink<'_>>> {
        let mut binder = SinkBinder { source: self, selection, taken: BTreeSet::new() };

        // Bind every unchanged sink first, so that no substitute takes one of them.
        let mut bound: Vec<_> = recorded.iter().map(|wanted| binder.take_same(wanted)).collect();
        for (present, wanted) in bound.iter_mut().zip(recorded) {
            if present.is_none() && wanted.sink.name.is_none() {
                *present = binder.take_substitute(wanted);
            }
        }
        bound
    }

    /// Returns a row for each of `selected`, by index. The row of a sink that no longer exists follows the present ones and
    /// always has a name, so that Dispatch dead-letters it.
    pub(crate) fn recovered_rows(
        &self,
        hook: &Envelope,
        selected: &SelectedSinks,
        size: u32,
        at_ms: u64,
    ) -> Vec<(u16, DeliveryRow)> {
        let lanes = self.lanes.lanes(&self.id, &hook.headers, &hook.body);
        let selection = self.selector().select(hook);
        let recorded = selected.sinks();
        let mut unused_indexes = u16::try_from(self.modules.len()).unwrap_or(u16::MAX)..u16::MAX;

        let mut rows = Vec::new();
        for (present, wanted) in self.bind(&selection, &recorded).into_iter().zip(&recorded) {
            let Some(module) = wanted.sink.module else { continue };
            let row = DeliveryRow::pending(module, &self.id, size, at_ms);
            if let Some(RowSink { index, .. }) = present {
                let lane = lanes.get(usize::from(index)).copied().flatten();
                let is_undecided = selection.is_undecided_for(index.into());
                rows.push((
                    index,
                    self.assign(DeliveryRow { lane, is_undecided, ..row }, index.into()),
                ));
            } else if let Some(index) = unused_indexes.next() {
                let name = match wanted.sink.name {
                    Some(name) => name.to_owned(),
                    None => format!("unnamed-{}", wanted.sink.index),
                };
                rows.push((index, DeliveryRow { sink_name: Some(name), ..row }));
            }
        }

        rows.sort_by_key(|(index, _)| *index);
        rows
    }
}

/// Assigns the present sinks of a source to the recorded sinks of one hook, each at most once.
struct SinkBinder<'s, 'h> {
    source: &'s Source,
    /// The result of the present filters.
    selection: &'h Selection,
    /// The indexes of the sinks that are assigned.
    taken: BTreeSet<u16>,
}

impl<'s> SinkBinder<'s, '_> {
    /// Takes the sink with the recorded name, or else address, or else index.
    fn take_same(&mut self, wanted: &Selected<'_>) -> Option<RowSink<'s>> {
        let sink = self.best_free(wanted.sink, |present| {
            if wanted.sink.name.is_some() {
                present.sink.name == wanted.sink.name
            } else if wanted.address.is_some() {
                present.address == wanted.address
            } else {
                present.sink.index == wanted.sink.index
            }
        })?;
        self.taken.insert(sink.index);
        Some(sink)
    }

    /// Takes any sink of the recorded type that selects the hook.
    fn take_substitute(&mut self, wanted: &Selected<'_>) -> Option<RowSink<'s>> {
        let sink = self.best_free(wanted.sink, |present| self.selects(&present.sink))?;
        self.taken.insert(sink.index);
        Some(sink)
    }

    /// Returns a free candidate of the wanted type. Of several, it prefers one that selects the hook, and then the one at the
    /// wanted index.
    fn best_free(
        &self,
        wanted: RowSink<'_>,
        is_candidate: impl Fn(&Selected<'_>) -> bool,
    ) -> Option<RowSink<'s>> {
        let rank = |sink: &RowSink<'_>| (!self.selects(sink), sink.index != wanted.index);
        self.source
            .present()
            .filter(|present| present.sink.module.is_some_and(|module| wanted.allows(module)))
            .filter(|present| is_candidate(present) && !self.taken.contains(&present.sink.index))
            .map(|present| present.sink)
            .min_by_key(rank)
    }

    fn selects(&self, sink: &RowSink<'_>) -> bool {
        self.selection.contains(sink.index.into())
    }
}

#[cfg(test)]
#[cfg(feature = "sim")]
mod tests {
    use std::sync::Arc;

    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::model::filter::Selector;
    use crate::model::ids::HookId;
    use crate::ports::sim::SimSink;
    use crate::sources::Answers;

    #[test]
    fn a_recovered_row_is_marked_if_its_filter_is_undecided() {
        let source = source(&[("a", "paid")]);
        for (body, is_undecided) in [(r#"{"type":"paid"}"#, false), ("<paid/>", true)] {
            let hook = Envelope::new(HookId::v7(1, 2), "a", body);
            let record = source.record(&source.selector().select(&hook));
            let rows = source.recovered_rows(&hook, &record, 1, 0);
            assert_eq!(rows[0].1.is_undecided, is_undecided, "{body}");
        }
    }

    /// Each unnamed sink is given by the path of its URL and the event type that it selects.
    fn source(sinks: &[(&str, &str)]) -> Source {
        let spec = |(path, wanted): &(&str, &str)| json!({"type": "http", "url": format!("https://w.example/{path}"), "filter": {"json.type": wanted}});
        let spec = from_value(json!({"sinks": sinks.iter().map(spec).collect::<Value>()})).unwrap();
        let sinks = sinks.iter().map(|_| Arc::new(SimSink::new("Http", "http")) as _).collect();
        Source {
            answers: Answers { selector: Selector::of(&spec).unwrap(), ..Answers::default() },
            ..Source::new("s", sinks)
        }
    }

    #[test]
    fn an_unnamed_sink_is_found_by_its_address_and_no_other_gets_its_hook() {
        let (hook, before) = (
            Envelope::new(HookId::v7(1, 2), "s", r#"{"type":"a"}"#),
            source(&[("A", "a"), ("B", "b")]),
        );
        let record = before.record(&before.selector().select(&hook));
        for (after, expected) in [
            (&[("B", "b"), ("A", "narrowed")][..], (1, None)),
            (&[("B", "b"), ("moved", "a")], (1, None)),
            (&[("A", "b"), ("A", "a")], (1, None)),
            (&[("B", "b")], (1, Some("unnamed-0"))),
        ] {
            let rows = source(after).recovered_rows(&hook, &record, 1, 0);
            assert_eq!(
                rows.iter()
                    .map(|(index, row)| (*index, row.sink_name.as_deref()))
                    .collect::<Vec<_>>(),
                [expected]
            );
        }
    }
}
