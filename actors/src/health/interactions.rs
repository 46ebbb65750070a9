//! The dead letters of interactive hooks. Nobody expects them any more, so they are a warning while their sink works.

use super::delays::LONG_PAUSE_MS;
use super::findings::Finding;
use super::words::shell_word;
use super::{Health, SinkStatus};
use crate::dispatch::inspect::backlog::Backlog;

/// Whether an interactive hook failed more than the delivery target ago and the sink has not succeeded since, or it failed in
/// a forgotten pause. An app that has only commands never has a late backlog, so nothing else would report its outage.
pub(super) fn are_failing(health: &Health, sink: &SinkStatus) -> bool {
    let backlog = sink.backlog.unwrap_or_default();
    let Some(newest) = backlog.dead_interactions.newest_overdue else { return false };
    if let Some(at_ms) = sink.paused_at_ms {
        return backlog.last_dead_ms >= at_ms && health.now_ms.abs_diff(at_ms) > LONG_PAUSE_MS;
    }

    let failing_from = sink.health.as_ref().and_then(|attempts| attempts.failing_from);
    failing_from.is_some_and(|first| newest >= first)
}

/// Adds them to the finding about a sink's dead letters, whose usual step leaves them out.
pub(super) fn explain(backlog: Backlog, finding: &mut Finding) {
    let hooks @ 1.. = backlog.dead_interactions.count else { return };
    finding.note("Interactive hooks", format!("{hooks}, which will not run by themselves"));

    let step = format!(
        "List the interactive hooks with `ankusa ctl dlq list --source {} --reason interactive`. If the handler has not run one, \
         and it should still run, use `ankusa ctl resend ID`. Then {}.",
        shell_word(&finding.key.source_id),
        finding.dismissal()
    );
    if backlog.dead_owed() == 0 {
        finding.next(step);
    } else {
        finding.next(format!("{} {step}", finding.step()));
    }
}
