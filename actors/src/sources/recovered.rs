//! The deliveries of a hook that was accepted by another store.

use std::collections::BTreeSet;

use super::Source;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::selected::SelectedSinks;
use crate::model::sink_binding::RowSink;

impl Source {
    fn row_sinks(&self) -> impl Iterator<Item = RowSink<'_>> + Clone {
        (0..).zip(self.modules.iter()).map(|(index, module)| {
            let name = self.sinks.get(usize::from(index)).and_then(|sink| sink.name());
            RowSink { index, module: Some(module), name }
        })
    }

    /// Returns the record of `selection`, which is stored with its hook.
    pub(crate) fn record(&self, selection: &Selection) -> SelectedSinks {
        let selected = self.row_sinks().filter(|sink| selection.contains(sink.index.into()));
        SelectedSinks::new(&selected.collect::<Vec<_>>())
    }

    /// Returns a row for each of `selected`, by index. The row of a sink that no longer exists follows the present ones,
    /// and Dispatch dead-letters it.
    pub(crate) fn recovered_rows(
        &self,
        hook: &Envelope,
        selected: &SelectedSinks,
        (size, at_ms): (u32, u64),
    ) -> Vec<(u16, DeliveryRow)> {
        let lanes = self.lanes.lanes(&self.id, &hook.headers, &hook.body);
        let present = self.row_sinks().map(|it| (it.module.unwrap_or_default(), it.name, it));
        let first_free = u16::try_from(self.modules.len()).unwrap_or(u16::MAX);
        let (mut taken, mut rows) = (BTreeSet::new(), Vec::new());
        for recorded in selected.sinks() {
            let bound = recorded.bind(&self.id, present.clone()).ok();
            let others = recorded.index.max(first_free)..u16::MAX;
            let mut indexes = bound.map(|sink| sink.index).into_iter().chain(others);
            let Some(index) = indexes.find(|index| taken.insert(*index)) else { continue };
            let RowSink { module, name, .. } = bound.unwrap_or(recorded);
            let row = DeliveryRow {
                lane: bound.and_then(|sink| *lanes.get(usize::from(sink.index))?),
                ..DeliveryRow::pending(module.unwrap_or_default(), &self.id, size, at_ms)
            };
            rows.push((index, row.with_sink_name(name)));
        }
        rows.sort_by_key(|(index, _)| *index);
        rows
    }
}
