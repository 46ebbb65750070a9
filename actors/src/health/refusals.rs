//! Are hooks refused? The [missing hooks](crate::tallies::missing_hooks) of each source and path, the failed connections, and the
//! hooks that a provider reports as missing.
//!
//! The failed requests of a source or a path are one finding, which shows the first of these:
//!
//! | Requests | Critical |
//! | --- | --- |
//! | The provider's missing hooks | From `critical_from` overdue hooks, or if they end in a series |
//! | A series of the provider's quarantined hooks | Always |
//! | A long run of strangers' requests without a verified hook | Always |
//! | A shorter run with quarantined hooks | Never |
//! | Other refused requests of strangers, until they come again or are dismissed | Never |
//! | A series of implausible requests | Never |

use std::time::Duration;

use super::dependencies::Dependency;
use super::findings::Severity::{Critical, Warning};
use super::findings::{CAUSE, Finder, Finding, Severity, Subject};
use super::verification::VerificationFacts;
use super::words::{between, count, exactly, shell_word};
use super::{Health, Kind, SourceHealth};
use crate::fleet::State;
use crate::model::fleet::Incident;
use crate::model::input::format_instant;
use crate::model::units::millis;
use crate::store::losses::{Extent, LossKey};
use crate::tallies::missing_hooks::{
    FailureCount, MissingHooks, Origin, RequestFailure, SourcePath,
};
use crate::tallies::reasons::explain;
use crate::tallies::requests::FailureBurst;
use crate::tallies::{
    IPV4_NETWORK_BITS, IPV6_NETWORK_BITS, MISSING_HOOKS_KINDS, MissingHooksDismissal, is_private,
};

/// This many failures in a row are a series, at any rate of hooks. The second number applies if they may be a stranger's.
const SERIES: u64 = 3;
const MANY_DOUBTFUL: u64 = 10;

/// A series is critical if the last accepted hook is this old. A rate limit admits hooks between its rejections.
const ACCEPTED_WITHIN_MS: u64 = 60_000;

const CHECK_SENDER: &str = "First check at the provider that these requests are its own. ";

const ACCEPT_SUBPATHS: &str = "Remove the rest of the path at the provider, or accept such paths with `subpaths: true` on the source, and \
    pass them on with `as_provider: true` on its sink. ";

pub(super) fn find(health: &Health, finder: &mut Finder<'_>) {
    let none = MissingHooks::default();
    for key in health.missing_hooks.keys() {
        let of = |origin| health.missing_hooks.get(&key.with_origin(origin)).map(|entry| &**entry);
        let missing = of(Origin::Provider);
        if key.origin == Origin::Provider || missing.is_none() {
            let strangers = of(Origin::Stranger).unwrap_or(&none);
            refused(health, key, missing.unwrap_or(&none), strangers, finder);
        }
    }
    for source in health.sources.iter().filter(|source| !source.is_off) {
        of_source(health, source, finder);
    }
    senders(health, finder);
    port(health, finder);

    for status in health.catch_up.iter().filter(|status| status.missing > 0) {
        let missing = count(status.missing, "hook");
        let failed = status.failed_again;
        let grace = if failed == 0 { health.settings.late_after } else { Duration::ZERO };
        finder
            .add_escalating(Kind::CatchUpMissing, Subject::Source(&status.source_id), grace)
            .dismissible(status.missing, status.last_missing_ms)
            .detail(match failed {
                0 => format!(
                    "GitHub failed to deliver {missing}. Catch-up is requesting redeliveries."
                ),
                _ => format!(
                    "GitHub failed to deliver {missing}, and {failed} also when it was asked again."
                ),
            });
    }
}

/// Returns a dismissal as the tallies apply it, if its item shows missing hooks.
pub(crate) fn missing_hooks_dismissal(
    key: &LossKey,
    seen: Extent,
) -> Option<MissingHooksDismissal<'_>> {
    MISSING_HOOKS_KINDS.contains(&&*key.kind).then_some(MissingHooksDismissal {
        source_id: &key.source_id,
        path: &key.name,
        serial: seen.count,
        last_ms: seen.last_ms,
    })
}

fn is_recent(accepted_ms: Option<u64>, health: &Health) -> bool {
    accepted_ms.is_some_and(|at| health.now_ms.abs_diff(at) < ACCEPTED_WITHIN_MS)
}

/// The state of a source or a path that has refused requests.
struct RefusalState {
    /// No enabled source has the id.
    is_gone: bool,
    /// It is gone because an operator has disabled the source or deleted it through the API.
    is_intended: bool,
    /// The failures since the last accepted hook, while their hooks are missing or in the quarantine.
    series: FailureCount,
    /// It accepts no hooks any more.
    has_stopped: bool,
    /// A dismissal with this time retires the path, however often its provider still sends.
    retired_ms: Option<u64>,
}

/// `total` is the sum of the hooks in `missing`.
fn refusal_state(
    health: &Health,
    key: &SourcePath,
    missing: &MissingHooks,
    total: &FailureCount,
) -> RefusalState {
    let SourcePath { source_id: id, path, .. } = key;
    let source = health.source(id);
    let is_unreadable = health.unreadable_sources.iter().any(|(other, _)| other == id);
    let is_gone = source.is_none_or(|source| source.is_off) && !is_unreadable && !id.is_empty();
    // Only a source of the API has a dot in its id.
    let is_intended =
        is_gone && (source.is_some() || (id.contains('.') && health.has_source_store));

    let refused = missing.series(RequestFailure::Refused);
    let mut series = if total.count > 0 { refused.clone() } else { FailureCount::default() };
    if total.without_ready_peer() == 0 {
        // The series also counts dismissed hooks.
        series.ready_peer.proven = series.count;
        series.ready_peer.pending = 0;
    }
    let still_quarantined = health.quarantined.get(id).map_or(0, |hooks| hooks.undelivered);
    series.add(&quarantined_series(missing, still_quarantined));

    let known_path = health.paths.get(path).map(|tally| &tally.requests);
    let accepted_ms = source.and_then(|source| source.last_accepted_at);
    let has_stopped = match known_path.filter(|_| total.reason != "invalid_request") {
        Some(requests) => {
            total.without_ready_peer() > 0
                && requests.failed_in_a_row.saturating_sub(refused.ready_peer.count()) >= SERIES
        }
        None => {
            series.without_ready_peer() >= SERIES && !is_recent(accepted_ms, health) && !is_gone
        }
    };

    let retired_ms = known_path
        .filter(|_| has_stopped && is_gone)
        .and_then(|requests| requests.last_accepted_ms);
    RefusalState { is_gone, is_intended, series, has_stopped, retired_ms }
}

/// Returns the series of quarantined hooks, of which the quarantine has at most `remaining`.
fn quarantined_series(missing: &MissingHooks, remaining: u64) -> FailureCount {
    let series = missing.series(RequestFailure::Quarantined);
    FailureCount { count: series.count.min(remaining), ..series.clone() }
}

/// Returns the failures of strangers since the source's last verified hook, if they are a series. A scanner sends many
/// requests too, so the run must also last for the delivery target.
fn lasting_run(health: &Health, source_id: &str, strangers: &MissingHooks) -> Option<FailureCount> {
    let still_quarantined = health.quarantined.get(source_id).map_or(0, |hooks| hooks.implausible);
    let mut run = quarantined_series(strangers, still_quarantined);
    run.add(strangers.series(RequestFailure::Refused));
    run.add(strangers.series(RequestFailure::Implausible));

    let has_lasted = run.last_ms.abs_diff(run.first_ms) >= millis(health.settings.late_after);
    (run.without_ready_peer() >= SERIES && has_lasted).then_some(run)
}

/// The failed requests that a finding shows.
struct ShownFailures {
    failures: FailureCount,
    noun: &'static str,
    effect: &'static str,
    /// They may be a stranger's, so nothing may need a repair.
    is_doubtful: bool,
}

impl ShownFailures {
    fn of_provider(failures: FailureCount, effect: &'static str) -> Self {
        Self { failures, noun: "hook", effect, is_doubtful: false }
    }

    fn missing(missing: &MissingHooks) -> Option<Self> {
        let total = missing.total();
        let effect = match (total.count, missing.has_all_ids()) {
            (0, _) => return None,
            (1, true) => "was refused and has not come again",
            (_, true) => "were refused and have not come again",
            (1, false) => "was refused and may not have come again",
            (_, false) => "were refused and may not have come again",
        };
        Some(Self::of_provider(total, effect))
    }

    fn long_run(failures: FailureCount) -> Self {
        let effect = "in a row failed, and no hook was verified meanwhile";
        Self { failures, noun: "request", effect, is_doubtful: false }
    }

    /// Scanners can keep the other items open for weeks, so this run takes precedence over their refusals.
    fn short_run(failures: FailureCount) -> Self {
        Self { is_doubtful: true, ..Self::long_run(failures) }
    }

    fn doubtful(missing: &MissingHooks, strangers: &MissingHooks, is_gone: bool) -> Option<Self> {
        let mut implausible = missing.series(RequestFailure::Implausible).clone();
        implausible.add(strangers.series(RequestFailure::Implausible));

        let refused = strangers.total();
        let (failures, effect) = match refused.count {
            0 if implausible.count < SERIES || is_gone => return None,
            0 => (implausible, "in a row failed, and may be a scanner's"),
            1 => (refused, "was refused, and may be a scanner's"),
            _ => (refused, "were refused, and may be a scanner's"),
        };
        Some(Self { failures, noun: "request", effect, is_doubtful: true })
    }
}

/// Adds the finding of a source or a path. `missing` has the provider's requests, and `strangers` the others.
fn refused(
    health: &Health,
    key: &SourcePath,
    missing: &MissingHooks,
    strangers: &MissingHooks,
    finder: &mut Finder<'_>,
) {
    let SourcePath { source_id: id, path, .. } = key;
    let total = missing.total();
    let RefusalState { is_gone, is_intended, series, has_stopped, retired_ms } =
        refusal_state(health, key, missing, &total);

    // Without a source, no verified hook could end a run.
    let has_source = !is_gone && !id.is_empty();
    let lasting_run = lasting_run(health, id, strangers).filter(|_| has_source);
    let run = lasting_run.clone().filter(|run| run.without_ready_peer() >= MANY_DOUBTFUL);
    let has_quarantined = strangers.series(RequestFailure::Quarantined).count > 0;
    let quarantined = ShownFailures::of_provider(series.clone(), "in a row were quarantined");
    let shown = ShownFailures::missing(missing)
        .or(has_stopped.then_some(quarantined))
        .or(run.clone().map(ShownFailures::long_run))
        .or(lasting_run.filter(|_| has_quarantined).map(ShownFailures::short_run))
        .or_else(|| ShownFailures::doubtful(missing, strangers, is_gone));
    let Some(ShownFailures { failures, noun, effect, is_doubtful }) = shown else { return };

    // The requests of a long run are taken for the provider's.
    let has_stopped = has_stopped || run.is_some();
    let hooks = total.count + if run.is_some() { strangers.total().count } else { 0 };
    let has_all_ids = missing.has_all_ids() && (run.is_none() || strangers.has_all_ids());

    let kind = if has_stopped { Kind::SourceAcceptingNone } else { Kind::SourceRejecting };
    let kind = if path.is_empty() { kind } else { Kind::PathRejecting };
    let severity = Severity::critical_if(has_stopped && !is_intended);
    let overdue = missing.overdue(health.now_ms, millis(health.settings.late_after));
    let finding = finder.add(kind, severity, Subject::Path(id, path));
    finding.affects(hooks, if is_intended { 0 } else { overdue });
    finding.dismissible(missing.serial().max(strangers.serial()), retired_ms.unwrap_or(0));

    let are = if series.count > 0 || has_stopped || total.count == 0 { "are" } else { "were" };
    let target = if id.is_empty() { "a source".to_owned() } else { format!("source {id}") };
    let period = between(failures.first_ms, failures.last_ms);
    finding.title(format!("Hooks to {path} {are} rejected before reaching {target}"));
    finding.detail(format!("{} {effect} ({period}).", count(failures.count, noun)));
    finding.note(CAUSE, explain(&failures.reason));

    let (dependency, mut repair) = remedy(health, id, if is_gone { "" } else { &failures.reason });
    if has_source && failures.reason == "unknown_source" && is_below_source(key) {
        repair = ACCEPT_SUBPATHS.to_owned();
    }
    let step = if is_doubtful {
        finding.doubtful_requests = failures.count;
        check_first(finding, &repair)
    } else {
        // A scanner that comes back can make a long run too.
        let is_only_run = run.is_some() && series.count == 0 && total.count == 0;
        let check = if is_only_run { CHECK_SENDER } else { "" };
        format!("{check}{repair}{}", after_repair(finding, has_all_ids && has_source))
    };
    finding.about(dependency).next(step.trim_end());
    explain_ready_peer(&total, finding);
}

/// Whether a wrong path continues after the id of its source.
fn is_below_source(key: &SourcePath) -> bool {
    let parent = key.path.strip_suffix("/...").and_then(|path| path.rsplit_once('/'));
    parent.is_some_and(|(_, last)| last == key.source_id)
}

/// Returns the steps for requests that may be a stranger's.
fn check_first(finding: &Finding, repair: &str) -> String {
    let check = match finding.key.source_id.as_str() {
        "" => "Check whether a provider sent them.".to_owned(),
        id => format!(
            "Check with `ankusa ctl rejections {}` whether its provider sent them.",
            shell_word(id)
        ),
    };
    format!(
        "{check} If so, {}Have the provider resend any real hook, and {}.",
        as_clause(repair),
        finding.dismissal()
    )
}

/// Returns a repair of [`remedy`] in the form that continues a sentence.
pub(super) fn as_clause(repair: &str) -> String {
    let (initial, rest) = if repair.is_empty() { "Repair the cause. " } else { repair }.split_at(1);
    initial.to_lowercase() + rest
}

fn explain_ready_peer(missing: &FailureCount, finding: &mut Finding) {
    if missing.count == 0 || missing.ready_peer.is_zero() {
        return;
    }

    let hooks = count(missing.ready_peer.count().min(missing.count), "hook");
    finding.detail += &match missing.ready_peer.pending {
        0 => format!(
            " A peer was ready for {hooks}, but this node cannot see the load balancer's retries."
        ),
        _ => format!(" The node is checking that a peer was ready for {hooks}."),
    };

    if missing.without_ready_peer() == 0 && finding.severity == Warning {
        let resend = finding.step().replacen("Have the", "Otherwise have the", 1);
        finding.next(format!(
            "If the load balancer retries a 503 on another node, {}. {resend}",
            finding.dismissal()
        ));
    }
}

/// Returns the steps that end a finding. It `ends_by_itself` if a resend or the release of its hooks suffices.
fn after_repair(finding: &Finding, ends_by_itself: bool) -> String {
    let resend = match finding.key.source_id.as_str() {
        _ if finding.hooks == 0 => String::new(),
        "" => "Have the provider resend the hooks of that period. ".to_owned(),
        id => format!(
            "Have the provider resend the hooks in `ankusa ctl rejections {}`. ",
            shell_word(id)
        ),
    };
    match (ends_by_itself, finding.hooks) {
        (true, 0) => resend,
        (true, _) => {
            format!("{resend}If the provider cannot resend them, {}.", finding.dismissal())
        }
        _ => format!("{resend}Then {}.", finding.dismissal()),
    }
}

/// Returns the cause of a rejection, and its repair unless the cause has its own item. A source that is gone has no reason.
pub(super) fn remedy(health: &Health, source_id: &str, reason: &str) -> (Dependency, String) {
    let disk_works = !health.is_disk_failing();
    let unknown = VerificationFacts::default();
    let verification = health.source(source_id).map_or(&unknown, |source| &source.verification);

    let has = |words: &[&str]| words.iter().any(|word| reason.contains(word));
    let (dependency, repair) = match reason {
        "" => (
            Dependency::Config,
            "Add or enable the source and {apply}, or change the provider's URL. ",
        ),
        "unknown" | "response_timeout" if disk_works && health.intake.is_some() => {
            (Dependency::Log, "")
        }
        "store_unavailable" | "unknown" | "response_timeout" => (Dependency::Disk, ""),
        "intake_unavailable" | "intake_pending" => (Dependency::Log, ""),
        "overload" | "node_starting" => (Dependency::Node, ""),
        "invalid_request" => (
            Dependency::Config,
            "Check the proxy, or raise http.max_header_bytes and http.max_headers. ",
        ),
        "tls_on_plain_port" => {
            (Dependency::Config, "Use http:// in the proxy's upstream, or set http.tls. ")
        }
        "invalid_path" => (
            Dependency::Config,
            "Make the provider use a path without dot segments, double slashes and escaped slashes. ",
        ),
        "timestamp_out_of_tolerance" => (Dependency::Secret, "Correct the host's clock. "),
        "missing_signature" => return (Dependency::Secret, verification.repair_of_missing()),
        _ if has(&["signature", "no_match", "bad_", "quarantine_"]) => {
            return (Dependency::Secret, verification.repair_of_mismatch(source_id));
        }
        _ if has(&["unknown_source", "route", "method", "ip_denied", "tls_"]) => (
            Dependency::Config,
            "Check the provider's URL, the proxy, the routes and http.prefix. ",
        ),
        _ if has(&["too_large", "limit", "quota"]) => (Dependency::Source, "Raise the limit. "),
        _ => (Dependency::Source, ""),
    };
    (dependency, repair.to_owned())
}

/// Whether a live peer may get the hooks of a source that is silent here, as behind a load balancer with a standby node.
fn may_reach_peer(health: &Health, source_id: &str) -> bool {
    let name = format!("the source {source_id}");
    let is_silent = |incident: &Incident| {
        [name.as_str(), "others"].contains(&incident.thing.as_str())
            && incident.kinds.iter().any(|kind| kind == Kind::SourceSilent.name())
    };
    let mut peers = health.fleet.iter().flat_map(|fleet| fleet.peers());
    peers.any(|peer| peer.state == State::Alive && !peer.incidents.iter().any(is_silent))
}

fn of_source(health: &Health, source: &SourceHealth, finder: &mut Finder<'_>) {
    let subject = Subject::Source(&source.source_id);
    let tally = &source.tally;

    // A time far in the future counts as old, so that a clock that was set back does not hide the silence.
    if let Some((every_ms, since)) = source.expect_every_ms.zip(source.expected_since)
        && source
            .last_accepted_at
            .into_iter()
            .chain([since])
            .all(|at| health.now_ms.abs_diff(at) > every_ms)
    {
        let severity = Severity::critical_if(!may_reach_peer(health, &source.source_id));
        finder.add(Kind::SourceSilent, severity, subject).detail(format!(
            "This node has accepted no hook since {}, and expects one within {}.",
            format_instant(source.last_accepted_at.unwrap_or(since)),
            exactly(every_ms)
        ));
    }

    if let Some(last_ms) = tally.unsubscribed.values().max() {
        let topics: Vec<_> = tally.unsubscribed.keys().map(String::as_str).collect();
        finder
            .add(Kind::SnsUnsubscribed, Critical, subject)
            .detail(format!("{} sends no more hooks.", topics.join(", ")))
            .dismissible(0, *last_ms);
    }
}

fn senders(health: &Health, finder: &mut Finder<'_>) {
    for (network, requests) in &health.senders {
        let Some(last) = &requests.last_rejection else { continue };
        let failed =
            |burst: FailureBurst| burst.current(health.now_ms).map_or(0, |burst| burst.failed);
        let certain = failed(requests.hooks);
        let doubtful = failed(requests.doubtful);

        // A private network may be a load balancer that also forwards scanners, so it has higher limits.
        let in_a_row = |failed: u64| failed.min(requests.failed_in_a_row);
        let is_total = match (is_private(*network), in_a_row(certain), in_a_row(doubtful)) {
            (false, SERIES.., _) | (false, _, MANY_DOUBTFUL..) | (_, MANY_DOUBTFUL.., _) => true,
            (false, _, SERIES..) | (_, SERIES.., _) | (_, _, MANY_DOUBTFUL..) => false,
            (false, ..) if certain > 0 || doubtful >= MANY_DOUBTFUL => false,
            _ => continue,
        };

        let is_critical = is_total && !is_recent(requests.last_accepted_ms, health);
        let bits = if network.is_ipv4() { IPV4_NETWORK_BITS } else { IPV6_NETWORK_BITS };
        let name = format!("{network}/{bits}");
        finder
            .add(Kind::ConnectionsFailing, Severity::critical_if(is_critical), Subject::Part(&name))
            .title(format!("Connections from {name}, which has sent hooks before, are failing"))
            .detail(format!("At {}, {}.", format_instant(last.at), explain(&last.reason)))
            .dismissible(0, last.at);
    }
}

/// The connections that failed before their sender was known.
fn port(health: &Health, finder: &mut Finder<'_>) {
    let last_accepted_ms = health.sources.iter().filter_map(|source| source.last_accepted_at).max();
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
                "Enable the protocol on the proxy that the log names, or remove it from http.trusted_proxies.",
            ),
            _ if burst.failed < SERIES => continue,
            _ => (
                Kind::ProxyHeadersRejected,
                MANY_DOUBTFUL,
                "start with a PROXY protocol header that the node does not expect",
                "Set http.proxy_protocol, and list the peer that the log names in \
                 http.trusted_proxies. A load balancer must connect from its own address.",
            ),
        };

        let is_total = last_accepted_ms.is_none_or(|at_ms| {
            at_ms <= burst.first_ms.max(burst.last_ms.saturating_sub(ACCEPTED_WITHIN_MS))
        });
        let which = if is_total { "Connections" } else { "Some connections" };
        let is_long_run = last_accepted_ms.is_none_or(|at_ms| at_ms <= burst.first_ms)
            && burst.last_ms.abs_diff(burst.first_ms) >= millis(health.settings.late_after);
        let may_page = problem != "stranger" || is_long_run;
        let severity = Severity::critical_if(may_page && is_total && burst.failed >= critical_from);
        finder
            .add(kind, severity, Subject::Part(problem))
            .title(format!("{which} {title}"))
            .next(remedy)
            .dismissible(0, burst.last_ms);
    }
}
