//! Builds the row that history keeps of a committed hook.

use std::borrow::Cow;

use crate::model::envelope::Envelope;
use crate::model::history::{Record, SinkSummary, Summary};
use crate::model::ops::UNROUTED_SINK;
use crate::sources::Source;

/// `replay_id` is the replay that commits the hook, if any. `is_selected` returns whether the filter of the sink at an index
/// selects the hook. Without `source`, the row lists none of its sinks.
pub(crate) fn summary_row(
    hook: &Envelope,
    source: Option<&Source>,
    replay_id: Option<&str>,
    is_selected: impl Fn(u16) -> bool,
) -> Record {
    let event_type = source.and_then(|source| source.selector().event_type(hook));
    let mut summary = Summary::of(hook, event_type.as_deref());
    summary.replay_id = replay_id;

    if is_selected(UNROUTED_SINK) {
        let id = Cow::Borrowed("*");
        summary.sinks.push(SinkSummary {
            index: UNROUTED_SINK,
            id,
            is_selected: true,
            digest: None,
        });
    } else if let Some(source) = source {
        summary.sinks.extend((0..).zip(&source.sinks).map(|(index, sink)| {
            let id = match sink.name() {
                Some(name) => Cow::Borrowed(name),
                None => Cow::Owned(format!("{}:{index}", sink.kind())),
            };
            let digest = source.sink_digest(index.into());
            SinkSummary { index, id, is_selected: is_selected(index), digest }
        }));
    }
    Record::summary(hook.id, &summary)
}
