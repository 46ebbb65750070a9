//! Asks whether the workers still have the [deliveries that this store has skipped](crate::store::skipped).

use super::findings::Severity::Critical;
use super::findings::{Finder, Subject};
use super::{Health, Kind};
use crate::store::skipped::SinkSkips;

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    for SinkSkips { source_id, sink_id, open, total } in &health.skips {
        let finding = finder
            .add(Kind::DeliveriesSkipped, Critical, Subject::Sink(source_id, sink_id))
            .detail(open.to_string())
            .affects(*open, 0)
            .dismissible(*total, 0);

        // An item shows the steps of its first sinks only, so several sinks share one command.
        let step = finding.step();
        finding.next(if health.skips.len() == 1 {
            step.replace("--skipped", &finding.filled("--skipped --source {source} --sink {name}"))
        } else {
            format!("{step} If only some workers were reset, add --source and --sink to the resend, and then dismiss the item.")
        });
    }
}
