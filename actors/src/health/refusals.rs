//! Are hooks refused? The failed requests of each source, path and sender against the accepted ones, and the hooks that a
//! provider reports as missing.
//!
//! A series of failures is counted in requests instead of time, so the rule applies equally to a source with three hooks per
//! day and to one with thousands per second.

use std::net::IpAddr;

use super::findings::Severity::{Critical, Warning};
use super::findings::{Finder, Severity, Subject};
use super::words::{count, exactly};
use super::{Health, Kind, SourceHealth};
use crate::model::input::format_instant;
use crate::ports::RefusedReason;
use crate::sources::tally::{BURST_MS, Burst, Requests};

/// This many failures in a row are a series. Fewer can be a scanner's.
const SERIES: u64 = 3;

/// After this time without a rejection, a path that has accepted a hook again counts as repaired.
const QUIET_MS: u64 = 120_000;

/// A series is critical if the last accepted hook is this old. A rate limit admits hooks between its rejections.
const ACCEPTED_WITHIN_MS: u64 = 60_000;

/// Doubtful failures between accepted hooks count from this number, if they are at least one request in [`DOUBTFUL_PARTS`].
const MANY_DOUBTFUL: u64 = 10;
const DOUBTFUL_PARTS: u64 = 100;

pub(super) fn find(health: &Health, to: &mut Finder<'_>) {
    for source in health.sources.iter().filter(|source| !source.is_off) {
        of_source(source, health.now_ms, to);
    }
    paths(health, to);
    senders(health, to);
    port(health, to);
    for status in health.catch_up.iter().filter(|status| status.missing > 0) {
        let subject = Subject::Source(&status.source_id);
        let finding = to.add_escalating(Kind::CatchUpMissing, subject, health.settings.late_after);
        let (missing, failed) = (count(status.missing, "hook"), status.failed_again);
        if failed > 0 {
            finding.severity = Critical;
            // The requests continue for three days.
            finding.dismissible(status.missing, status.last_missing_ms).detail(format!(
                "GitHub failed to deliver {missing}, and {failed} also when it was asked again. Check the webhook's URL, \
                 DNS, the certificate and the load balancer."
            ));
        } else {
            finding.detail(format!(
                "GitHub failed to deliver {missing}. Catch-up is requesting redeliveries."
            ));
        }
    }
}

/// The verdict on some requests.
struct Refusals {
    /// The latest requests have all failed, and no hook is being accepted.
    is_total: bool,
    may_be_strangers: bool,
    severity: Severity,
    detail: String,
}

fn refusals(requests: &Requests, now_ms: u64) -> Option<Refusals> {
    let (last, in_a_row) = (requests.last_rejection.as_ref()?, requests.failed_in_a_row);
    let (recent, recent_failed) = (requests.recent, requests.recent_failed());
    let is_lasting = in_a_row > 0 || now_ms.abs_diff(last.at) < BURST_MS;
    let fails_most = is_lasting && recent_failed > 1 && recent_failed * 2 > recent;
    let hooks = requests.hooks.current(now_ms);
    let is_many = |it: &Burst| it.failed >= MANY_DOUBTFUL.max(it.accepted / DOUBTFUL_PARTS);
    let which = if in_a_row >= SERIES {
        format!("The last {in_a_row} requests were rejected or quarantined")
    } else if fails_most {
        format!("{recent_failed} of the last {recent} requests were rejected or quarantined")
    } else {
        let burst = hooks.or(requests.doubtful.current(now_ms).filter(is_many))?;
        format!(
            "{} failed since {}",
            count(burst.failed, "request"),
            format_instant(burst.first_ms)
        )
    };
    let is_accepting =
        requests.last_accepted_ms.is_some_and(|at| now_ms.abs_diff(at) < ACCEPTED_WITHIN_MS);
    // The purpose of the IP rules, and of the routes on a path that has had no hook, is to deny strangers.
    let is_denied = last.reason == RefusedReason::IpDenied.as_str()
        || (last.reason == RefusedReason::NoRoute.as_str() && u64::from(recent) == in_a_row);
    let may_be_strangers = is_denied && in_a_row < MANY_DOUBTFUL;
    let is_total = in_a_row >= SERIES && !is_accepting && !may_be_strangers;
    // A limit that an operator has set works as intended.
    let is_limit = matches!(last.status, Some(413 | 429));
    let is_sustained = hooks.is_some_and(|it| it.is_sustained(now_ms)) && !is_limit;
    let status = last.status.map(|status| format!(" ({status})")).unwrap_or_default();
    let detail =
        format!("{which}. Latest: {}{status} at {}.", last.reason, format_instant(last.at));
    let severity = Severity::critical_if((is_total || is_sustained) && !may_be_strangers);
    Some(Refusals { is_total, may_be_strangers, severity, detail })
}

fn of_source(source: &SourceHealth, now_ms: u64, to: &mut Finder<'_>) {
    let (subject, tally) = (Subject::Source(&source.source_id), &source.tally);
    if let Some(Refusals { is_total, severity, detail, .. }) = refusals(&tally.requests, now_ms) {
        let kind = if is_total { Kind::SourceAcceptingNone } else { Kind::SourceRejecting };
        let last_ms = tally.requests.last_rejection.as_ref().map_or(0, |last| last.at);
        to.add(kind, severity, subject).detail(detail).dismissible(0, last_ms);
    }
    // A time far in the future counts as old, so that a clock that was set back does not hide the silence.
    if let Some((every_ms, since)) = source.expect_every_ms.zip(source.expected_since)
        && source
            .last_accepted_at
            .into_iter()
            .chain([since])
            .all(|at| now_ms.abs_diff(at) > every_ms)
    {
        to.add(Kind::SourceSilent, Warning, subject).detail(format!(
            "This node has accepted no hook since {}, and expects one within {}.",
            format_instant(source.last_accepted_at.unwrap_or(since)),
            exactly(every_ms)
        ));
    }
    if let Some(last_ms) = tally.unsubscribed.values().max() {
        let topics: Vec<_> = tally.unsubscribed.keys().map(String::as_str).collect();
        to.add(Kind::SnsUnsubscribed, Critical, subject)
            .detail(format!(
                "{} sends no hooks until you subscribe the source's URL again.",
                topics.join(", ")
            ))
            .dismissible(0, *last_ms);
    }
}

fn paths(health: &Health, to: &mut Finder<'_>) {
    for (path, tally) in &health.paths {
        let (id, requests) = (&tally.source_id, &tally.requests);
        let source = health.sources.binary_search_by(|it| it.source_id.cmp(id));
        let source = source.ok().map(|at| &health.sources[at]);
        let is_unreadable = health.unreadable_sources.iter().any(|(other, _)| other == id);
        let is_gone = source.is_none_or(|source| source.is_off) && !is_unreadable;
        let Some(found) = refusals(requests, health.now_ms) else { continue };
        // An operator has disabled the source, or deleted it through the API. Only such a source has a dot in its id.
        let is_intended =
            is_gone && (source.is_some() || (id.contains('.') && health.has_source_store));
        let has_stopped = requests.failed_in_a_row >= SERIES;
        let last = requests.last_rejection.as_ref();
        // A request that the parser has rejected has no status, and may be a scanner's.
        let is_unrouted =
            requests.hooks.failed >= SERIES && last.is_some_and(|it| it.status.is_some());
        let severity = match found.severity {
            _ if is_intended || found.may_be_strangers => Warning,
            _ if has_stopped && (is_gone || is_unrouted) => Critical,
            Critical => Critical,
            Warning => Warning,
        };
        // A rule that denies some of a provider's addresses alternates between accepted and rejected hooks.
        let is_quiet = last.is_some_and(|it| it.at.saturating_add(QUIET_MS) <= health.now_ms);
        let has_recovered =
            requests.failed_in_a_row == 0 && is_quiet && !is_gone && severity == Warning;
        let (are, reach) = if has_recovered { ("were", "reached") } else { ("are", "reach") };
        let cause = match source {
            _ if last.is_some_and(|it| it.reason == "node_starting") => {
                "The node took too long to start. Have the provider resend them."
            }
            _ if has_recovered => {
                "The path accepts hooks again. Have the provider resend the rejected hooks."
            }
            _ if !is_gone => "Check the routes, their IP rules, http.prefix and the TLS settings.",
            Some(_) => "The source is disabled. Enable it, or remove the provider's webhook.",
            None => "The source no longer exists. Restore it, or change the provider's URL.",
        };
        // A dismissal retires the path of a source that is gone, however often its provider still sends. The count lets that
        // state outgrow the dismissal of an earlier warning.
        let is_retired = has_stopped && is_gone;
        let last_ms = if is_retired { requests.last_accepted_ms } else { last.map(|it| it.at) };
        to.add(Kind::PathRejecting, severity, Subject::Path(id, path))
            .title(format!("Hooks to {path} {are} rejected before they {reach} source {id}"))
            .detail(format!("{} {cause}", found.detail))
            .dismissible(is_retired.into(), last_ms.unwrap_or(0));
    }
}

/// Whether the address may be a load balancer's, which also forwards the connections of scanners.
fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(it) => it.is_private() || it.is_loopback() || it.to_bits() >> 22 == 0x191,
        IpAddr::V6(it) => it.is_unique_local() || it.is_unspecified(),
    }
}

fn senders(health: &Health, to: &mut Finder<'_>) {
    let now_ms = health.now_ms;
    for (network, requests) in &health.senders {
        let last = requests.last_rejection.as_ref().filter(|it| now_ms.abs_diff(it.at) < BURST_MS);
        let Some((last, found)) = last.zip(refusals(requests, now_ms)) else { continue };
        let in_a_row = |burst: Burst| {
            burst.current(now_ms).map_or(0, |it| it.failed.min(requests.failed_in_a_row))
        };
        // Only a rejected certificate counts as a hook here.
        let severity = match (in_a_row(requests.hooks), in_a_row(requests.doubtful)) {
            (SERIES.., _) | (_, MANY_DOUBTFUL..) if !is_private(*network) => found.severity,
            // A scanner may be a neighbour of the sender.
            _ if !is_private(*network) => Warning,
            (MANY_DOUBTFUL.., _) => Severity::critical_if(found.is_total),
            (SERIES.., _) | (_, MANY_DOUBTFUL..) => Warning,
            _ => continue,
        };
        let name = format!("{network}/{}", if network.is_ipv4() { 24 } else { 48 });
        to.add(Kind::ConnectionsFailing, severity, Subject::Part(&name))
            .title(format!("Connections from {name}, which has sent hooks before, are failing"))
            .detail(format!(
                "{} Check the certificate, and that both sides agree on TLS.",
                found.detail
            ))
            .dismissible(0, last.at);
    }
}

/// The connections that failed before their sender was known.
fn port(health: &Health, to: &mut Finder<'_>) {
    let last_accepted_ms = health.sources.iter().filter_map(|it| it.last_accepted_at).max();
    for (problem, burst) in &health.port {
        let Some(burst) = burst.current(health.now_ms) else { continue };
        let (kind, critical_from, title, remedy) = match problem.as_str() {
            "limit" => (
                Kind::ConnectionsFailing,
                SERIES,
                "are queueing, because the ingest port stays at its limit",
                "Raise http.max_connections, or lower http.body_timeout_ms if slow clients occupy it.",
            ),
            "missing" => (
                Kind::ProxyHeadersRejected,
                1,
                "from trusted proxies have no valid PROXY protocol header",
                "They are closed, and the log names the peer. Enable the protocol on the proxy, or remove it from \
                 http.trusted_proxies.",
            ),
            _ if burst.failed < SERIES => continue,
            _ => (
                Kind::ProxyHeadersRejected,
                MANY_DOUBTFUL,
                "start with a PROXY protocol header that the node does not expect",
                "They are closed, and the log names the peer. Set http.proxy_protocol, and list the peer in \
                 http.trusted_proxies. A load balancer must connect from its own address.",
            ),
        };
        let is_total = last_accepted_ms.is_none_or(|at_ms| {
            at_ms <= burst.first_ms.max(burst.last_ms.saturating_sub(ACCEPTED_WITHIN_MS))
        });
        let which = if is_total { "Connections" } else { "Some connections" };
        to.add(
            kind,
            Severity::critical_if(is_total && burst.failed >= critical_from),
            Subject::Part(problem),
        )
        .title(format!("{which} {title}"))
        .detail(remedy)
        .dismissible(0, burst.last_ms);
    }
}
