//! The item about the quarantined hooks of a source.

use super::findings::{CAUSE, Finder, Finding, Severity, Subject};
use super::refusals::{as_clause, remedy};
use super::words::{count, shell_word};
use super::{Health, Kind};
use crate::dispatch::inspect::quarantined::QuarantineCounts;
use crate::last_error::LastError;
use crate::tallies::reasons::explain;

const WRONG_TIME: &str = "timestamp_out_of_tolerance";

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    for (id, quarantined) in &health.quarantined {
        let QuarantineCounts { undelivered: plausible, overdue, implausible, .. } = *quarantined;
        let total = plausible + implausible;
        let finding = finder.add(Kind::QuarantinedHooks, Severity::Warning, Subject::Source(id));
        finding
            .title(format!("{} of {id}", count(total, "quarantined hook")))
            .affects(plausible, overdue)
            .dismissible(total, 0);

        if plausible == 0 {
            explain_doubtful(health, quarantined, finding);
        } else {
            explain_providers(health, quarantined, finding);
        }
    }
}

fn command(verb: &str, finding: &Finding) -> String {
    format!("`ankusa ctl quarantine {verb} --source {}`", shell_word(&finding.key.source_id))
}

fn may_be_a_scanners(hooks: u64) -> String {
    format!("{} may come from a scanner or a test.", count(hooks, "hook"))
}

/// No hook comes from a network that has sent a verified one. That is also true of every hook after a wrong first secret.
fn explain_doubtful(health: &Health, quarantined: &QuarantineCounts, finding: &mut Finding) {
    // Every scanner sends unsigned requests, so their number says little.
    let signed = &quarantined.signed;
    finding.doubtful_requests = signed.count;

    let reason = if signed.count > 0 { &signed.last_reason } else { "missing_signature" };
    finding.detail(match signed.count {
        0 => format!("{} None has a signature.", may_be_a_scanners(quarantined.implausible)),
        hooks => format!(
            "Verification failed for {}: {}. The sender may be the provider, a scanner or a test.",
            count(hooks, "signed hook"),
            explain(reason)
        ),
    });

    let (_, repair) = remedy(health, &finding.key.source_id, reason);
    finding.next(format!(
        "Check with {} whether the provider sent them. If so, {}Then run {}. If not, {}.",
        command("list", finding),
        as_clause(&repair),
        command("release", finding),
        finding.dismissal()
    ));
}

fn explain_providers(health: &Health, quarantined: &QuarantineCounts, finding: &mut Finding) {
    let QuarantineCounts { commonest_reason: reason, hooks_with_reason, .. } = quarantined;
    if quarantined.implausible > 0 {
        finding.detail(may_be_a_scanners(quarantined.implausible));
    }
    let label =
        if *hooks_with_reason == quarantined.undelivered { CAUSE } else { "Commonest cause" };
    finding.note(label, explain(reason)).error = Some(LastError::other(explain(reason)));

    if reason == WRONG_TIME {
        finding.next(format!(
            "If the host's clock was wrong, correct it, and run {} with its error. Otherwise these may be replayed requests.",
            command("release --clock-error 15m", finding)
        ));
        return;
    }

    let (_, repair) = remedy(health, &finding.key.source_id, reason);
    let otherwise = match reason.as_str() {
        "missing_signature" => "check that they are genuine, and add --force".to_owned(),
        _ => format!("have the provider resend them if it can, and {}", finding.dismissal()),
    };
    let release = command("release", finding);
    finding.next(format!("{repair}Then run {release}. If hooks remain, {otherwise}."));
}
