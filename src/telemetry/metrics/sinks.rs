//! The series of provider headers that do not reach a worker.

use std::collections::BTreeMap;

use prometheus_client::metrics::counter::Counter;

use ankusa_actors::model::forward::DropReason;

use super::Registrar;

#[derive(Debug)]
pub(super) struct SinkHeaderSeries(BTreeMap<DropReason, Counter>);

impl SinkHeaderSeries {
    pub(super) fn new(to: &mut Registrar) -> Self {
        let dropped = to.counters(
            "ankusa_sink_headers_dropped",
            "Provider headers that were not forwarded to a worker, by reason",
        );
        Self(
            DropReason::ALL
                .map(|reason| (reason, dropped.of([("reason", reason.as_str())])))
                .into(),
        )
    }

    pub(super) fn dropped(&self, reason: DropReason, headers: u64) {
        if let Some(counter) = self.0.get(&reason) {
            counter.inc_by(headers);
        }
    }
}
