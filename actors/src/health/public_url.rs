//! The item about `http.public_url`. The [notifier](crate::notify) makes the checks.

use super::findings::Severity::{Critical, Warning};
use super::findings::{Finder, Subject};
use super::words::between;
use super::{Health, Kind};
use crate::model::input::format_instant;
use crate::monitor::PublicUrlHealth;
use crate::store::losses::Loss;

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    let Some(PublicUrlHealth { address, error, failing_since_ms, outage }) =
        &health.reports.notifier.public_url
    else {
        return;
    };

    // A load balancer leaves out a node that is not ready, and that has its own item.
    let is_ready = health.ready.as_ref().is_none_or(|ready| ready.cause().is_none());
    match (error.as_ref().filter(|_| is_ready), failing_since_ms) {
        (Some(error), Some(since_ms)) => {
            finder
                .add(Kind::PublicUrlFailing, Critical, Subject::Node)
                .title("The public URL does not lead to the node")
                .detail(format!(
                    "Providers cannot deliver their hooks to {address}, since about {}.",
                    format_instant(*since_ms)
                ))
                .note("Error", error);
        }
        (Some(error), None) => {
            let finding = finder.add(Kind::PublicUrlFailing, Warning, Subject::Part("check"));
            let step = format!(
                "Check the proxy, and send a test event from the provider. If that arrives, this host cannot reach its own public \
                 address: add the proxy's local address to /etc/hosts and to egress.allow, or {}.",
                finding.dismissal()
            );
            finding
                .title("The node cannot check its public URL")
                .detail(format!(
                    "It does not reach itself at {address}, so it would not notice a dead proxy."
                ))
                .note("Error", error)
                .next(step)
                .dismissible(1, 0);
        }
        (None, _) => {}
    }

    if let Some(outage) = outage.filter(|_| failing_since_ms.is_none()) {
        past_outage(health, outage, finder);
    }
}

/// The end of an outage does not bring back the hooks that it has cost.
fn past_outage(health: &Health, outage: Loss, finder: &mut Finder<'_>) {
    let Loss { hooks: outages, first_ms, last_ms } = outage;
    let finding = finder.add(Kind::PublicUrlFailing, Warning, Subject::Part("outage"));
    let dismissed = health.dismissals.get(&finding.key).map_or(0, |dismissal| dismissal.seen.count);
    let others = if outages > dismissed + 1 { ", and in earlier outages" } else { "" };
    let step = format!("Have the providers resend those hooks. Then {}.", finding.dismissal());
    finding
        .title("The public URL has had an outage")
        .detail(format!(
            "The node may have missed the hooks {}{others}.",
            between(first_ms, last_ms)
        ))
        .next(step)
        .dismissible(outages, last_ms);
}
