//! Keeps a hook from a sink whose filter could not decide it. No I/O.
//!
//! A commit only [marks](DeliveryRow::is_undecided) such a row. Its claim evaluates the sink's current filter, and makes the row a
//! dead letter unless the filter selects the hook. The dead letter keeps the mark, so every replay evaluates the filter again.
//! Only a replay that names the hook removes the mark. A row without the mark costs no second parse of its body.

use super::sink_ref::SinkRef;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::reason::FILTER_PREFIX;

/// Returns the reason of the dead letter that the row must become, or `None` if it may be attempted.
pub(crate) fn filter_failure(
    sink: SinkRef<'_>,
    row: &DeliveryRow,
    hook: &Envelope,
) -> Option<String> {
    if !row.is_undecided {
        return None;
    }

    let selection = sink.source.selector().select(hook);
    if selection.is_sure_of(sink.index) {
        return None;
    }

    let problem = selection.problems().iter().find(|problem| problem.sink == sink.index);
    let cause = problem.map_or("the changed filter does not select the hook", |own| &own.advice);
    Some(format!("{FILTER_PREFIX}{cause}"))
}
