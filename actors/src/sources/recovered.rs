//! The deliveries of a hook that was accepted by another store.

use std::cell::LazyCell;
use std::collections::BTreeSet;

use super::Source;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::selected::{Selected, SelectedSinks};
use crate::model::sink_binding::RowSink;

impl Source {
    fn present(&self) -> impl Iterator<Item = Selected<'_>> + Clone {
        (0..).zip(self.modules.iter()).map(|(index, module)| {
            let name = self.sinks.get(usize::from(index)).and_then(|sink| sink.name());
            let address = self.selector().address(index.into());
            Selected { sink: RowSink { index, module: Some(module), name }, address }
        })
    }

    /// Returns the record of `selection`, which is stored with its hook.
    pub(crate) fn record(&self, selection: &Selection) -> SelectedSinks {
        let selected = self.present().filter(|it| selection.contains(it.sink.index.into()));
        SelectedSinks::new(&selected.collect::<Vec<_>>())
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
    fn bind(&self, hook: &Envelope, recorded: &[Selected<'_>]) -> Vec<Option<RowSink<'_>>> {
        let (mut taken, selection) =
            (BTreeSet::new(), LazyCell::new(|| self.selector().select(hook)));
        let selects = |sink: &RowSink<'_>| selection.contains(sink.index.into());
        let mut take = |wanted: RowSink<'_>, is_candidate: &dyn Fn(&Selected<'_>) -> bool| {
            let candidates = self.present().filter(|it| {
                it.sink.module.is_some_and(|it| wanted.allows(it)) && is_candidate(it)
            });
            let free = candidates.map(|it| it.sink).filter(|sink| !taken.contains(&sink.index));
            // The filters are evaluated only to choose between several.
            let rank = |sink: &RowSink<'_>| (!selects(sink), sink.index != wanted.index);
            let sink = free.min_by(|a, b| rank(a).cmp(&rank(b)))?;
            taken.insert(sink.index);
            Some(sink)
        };
        let same = |&Selected { sink, address }: &Selected<'_>| {
            take(sink, &|it| {
                if sink.name.is_some() {
                    it.sink.name == sink.name
                } else {
                    address.map_or(it.sink.index == sink.index, |_| it.address == address)
                }
            })
        };
        let mut bound: Vec<_> = recorded.iter().map(same).collect();
        for (bound, it) in bound
            .iter_mut()
            .zip(recorded)
            .filter(|(bound, it)| bound.is_none() && it.sink.name.is_none())
        {
            *bound = take(it.sink, &|it| selects(&it.sink));
        }
        bound
    }

    /// Returns a row for each of `selected`, by index. The row of a sink that no longer exists follows the present ones and
    /// always has a name, so that Dispatch dead-letters it.
    pub(crate) fn recovered_rows(
        &self,
        hook: &Envelope,
        selected: &SelectedSinks,
        (size, at_ms): (u32, u64),
    ) -> Vec<(u16, DeliveryRow)> {
        let (lanes, recorded) =
            (self.lanes.lanes(&self.id, &hook.headers, &hook.body), selected.sinks());
        let mut free = u16::try_from(self.modules.len()).unwrap_or(u16::MAX)..u16::MAX;
        let row = |(bound, it): (Option<RowSink<'_>>, &Selected<'_>)| {
            let row = DeliveryRow::pending(it.sink.module?, &self.id, size, at_ms);
            let Some(RowSink { index, name, .. }) = bound else {
                let name = it
                    .sink
                    .name
                    .map_or_else(|| format!("unnamed-{}", it.sink.index), str::to_owned);
                return Some((free.next()?, row.with_sink_name(Some(&name))));
            };
            let lane = lanes.get(usize::from(index)).copied().flatten();
            Some((index, DeliveryRow { lane, ..row }.with_sink_name(name)))
        };
        let mut rows: Vec<_> =
            self.bind(hook, &recorded).into_iter().zip(&recorded).filter_map(row).collect();
        rows.sort_by_key(|(index, _)| *index);
        rows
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
            let rows = source(after).recovered_rows(&hook, &record, (1, 0));
            assert_eq!(
                rows.iter().map(|(index, row)| (*index, row.sink_name())).collect::<Vec<_>>(),
                [expected]
            );
        }
    }
}
