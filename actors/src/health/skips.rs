//! Asks whether the workers still have the [deliveries that this store has skipped](crate::store::skipped).

use super::findings::Severity::Critical;
use super::findings::{Finder, Subject};
use super::{Health, Kind};
use crate::store::skipped::SinkSkips;

/// An item shows the steps of its first sinks only, so several sinks share one command.
const STEP_FOR_SEVERAL_SINKS: &str = "Was the workers' data reset too, as by a snapshot of the whole machine? If so, run `ankusa ctl \
     resend --skipped`, which leaves out interactive and superseded hooks. If not, run `ankusa ctl attention dismiss deliveries_skipped`. \
     If only some workers were reset, add --source and --sink to the resend, and then dismiss the item.";

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    for SinkSkips { source_id, sink_id, open, total } in &health.skips {
        let finding = finder
            .add(Kind::DeliveriesSkipped, Critical, Subject::Sink(source_id, sink_id))
            .detail(open.to_string())
            .affects(*open, 0)
            .dismissible(*total, 0);

        if health.skips.len() > 1 {
            finding.next(STEP_FOR_SEVERAL_SINKS);
        }
    }
}
