//! The rules that decide what needs an operator's attention. They are pure, and the number of their items does not grow
//! with the number of sources.

use ankusa_actors::admin::SinkStatus;
use ankusa_actors::catch_up::{CatchUpActivity, CatchUpStatus};
use ankusa_actors::model::input::format_instant;
use serde::Serialize;
use serde_json::Value;

use self::Severity::{Critical, Warning};
use crate::telemetry::metrics::{RejectedHeaders, SourceHealth, SourceState};

/// Disk space is low below one part in this many.
const LOW_DISK_PARTS: u64 = 10;
/// A restart needs attention for this long.
const RECENT_RESTART_MS: u64 = 3_600_000;
/// A window of possible loss needs attention for this long after its end.
const RECENT_LOSS_MS: u64 = 86_400_000;
/// The number of sources or sinks in one state that are named.
const NAMED: usize = 3;

/// The state of the node. A fact that was not read has its default, which raises no item. Each `Value` is the response of
/// the API's route of that name.
#[derive(Default)]
pub(super) struct Facts {
    pub(super) now_ms: u64,
    pub(super) ready: Value,
    pub(super) node: Value,
    pub(super) tree: Value,
    pub(super) archive: Value,
    pub(super) backup: Value,
    pub(super) replays: Value,
    pub(super) sources: Vec<SourceHealth>,
    /// The id of each stored source that cannot be used, and the reason.
    pub(super) unreadable: Vec<(String, String)>,
    /// The id of each stored source that conflicts with the configuration, and the cause.
    pub(super) misconfigured: Vec<(String, String)>,
    /// The id of each source whose public keys cannot be fetched, and the error.
    pub(super) key_failures: Vec<(String, String)>,
    /// The id of each source whose SNS subscription was deleted, and the topic.
    pub(super) unsubscribed: Vec<(String, String)>,
    pub(super) is_source_store_down: bool,
    pub(super) catch_up: Vec<CatchUpStatus>,
    pub(super) sinks: Vec<SinkStatus>,
    pub(super) has_reload_failed: bool,
    pub(super) proxy_headers: RejectedHeaders,
    pub(super) rollback_check_error: Option<String>,
    pub(super) awaits_erase_markers: bool,
    /// Free and total bytes.
    pub(super) disk: Option<(u64, u64)>,
    pub(super) dead: u64,
    pub(super) quarantined: u64,
}

impl Facts {
    /// Whether the node delivers hooks, but got no report on its sinks. A single sink lacks one just after its creation.
    pub(super) fn lacks_sink_health(&self) -> bool {
        let delivers = !self.node["dispatch"].is_null() || !self.node["direct"].is_null();
        delivers
            && self.sinks.iter().any(|sink| !sink.is_disabled)
            && self.sinks.iter().all(|sink| sink.health.is_none())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Severity {
    Critical,
    Warning,
}

#[derive(Debug, Serialize)]
pub(super) struct Item {
    pub(super) severity: Severity,
    /// A stable name for scripts. The title and the detail may change.
    pub(super) kind: &'static str,
    pub(super) title: String,
    pub(super) detail: String,
    /// The console's view that has more.
    view: Option<&'static str>,
    source_id: Option<String>,
}

impl Item {
    fn detail(&mut self, detail: impl Into<String>) -> &mut Self {
        self.detail = detail.into();
        self
    }

    fn view(&mut self, view: &'static str) -> &mut Self {
        self.view = Some(view);
        self
    }
}

struct List(Vec<Item>);

impl List {
    fn add(
        &mut self,
        severity: Severity,
        kind: &'static str,
        title: impl Into<String>,
    ) -> &mut Item {
        let (title, detail) = (title.into(), String::new());
        self.0.push_mut(Item { severity, kind, title, detail, view: None, source_id: None })
    }

    /// Adds an item for the sources that have a problem and are not named, if there are any.
    fn more_sources(&mut self, severity: Severity, kind: &'static str, more: usize, problem: &str) {
        let more = match more {
            0 => return,
            1 => "1 more source is".to_owned(),
            more => format!("{more} more sources are"),
        };
        self.add(severity, kind, format!("{more} {problem}")).view("sources");
    }
}

/// Returns the items, most serious first.
pub(super) fn items(facts: &Facts) -> Vec<Item> {
    let mut list = List(Vec::new());
    for rule in [
        readiness,
        node,
        proxies,
        store,
        stored_sources,
        keys,
        sources,
        sinks,
        catch_up,
        lifecycle,
        copies,
        restore,
        waiting,
    ] {
        rule(facts, &mut list);
    }
    list.0.sort_by_key(|item| item.severity);
    list.0
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn number(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn count(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

const fn singular_or(count: u64, singular: &'static str, plural: &'static str) -> &'static str {
    if count == 1 { singular } else { plural }
}

/// Formats a size in whole MiB, or from 1 GiB on in tenths of a GiB. Both are rounded down.
fn size(bytes: u64) -> String {
    let mib = bytes >> 20;
    match (mib / 1_024, mib % 1_024 * 10 / 1_024) {
        (0, _) => format!("{mib} MiB"),
        (gib, 0) => format!("{gib} GiB"),
        (gib, tenths) => format!("{gib}.{tenths} GiB"),
    }
}

fn is_superseded(facts: &Facts) -> bool {
    facts.ready["reasons"]["backup"] == "not_current"
}

fn readiness(facts: &Facts, list: &mut List) {
    let ready = &facts.ready;
    if is_superseded(facts) {
        let advice = facts.backup["advice"].as_str().unwrap_or(text(&ready["advice"]));
        list.add(Critical, "store_not_current", "This store is not current")
            .detail(advice)
            .view("backups");
    }
    let reasons = members(&ready["reasons"]);
    let mut parts: Vec<_> =
        reasons.map(|(check, why)| format!("{check}: {}", text(why).replace('_', " "))).collect();
    if ready["status"] != "ready" && !(is_superseded(facts) && parts.len() == 1) {
        parts.insert(0, text(&ready["status"]).to_owned());
        parts.extend(ready["advice"].as_str().map(str::to_owned));
        list.add(Critical, "not_ready", "The node is not accepting hooks").detail(parts.join("; "));
    }
}

fn node(facts: &Facts, list: &mut List) {
    for child in elements(&facts.tree["children"]) {
        let (id, failure, ms) =
            (text(&child["id"]), &child["last_failure"], number(&child["for_ms"]));
        let item = if child["state"] == "down" {
            list.add(Critical, "actor_down", format!("{id} is down"))
        } else if !failure.is_null() && ms < RECENT_RESTART_MS {
            let ago = if ms < 60_000 {
                count(ms / 1_000, "second")
            } else {
                count(ms / 60_000, "minute")
            };
            list.add(Warning, "actor_restarted", format!("{id} restarted {ago} ago"))
        } else {
            continue;
        };
        item.detail(text(failure)).view("tree");
    }
    if facts.has_reload_failed {
        list.add(Warning, "reload_failed", "The last reload failed").detail(
            "The previous configuration is still active. The log and `ankusa ctl reload` show the error.",
        );
    }
    if let Some((free, total)) = facts.disk.filter(|(free, total)| *free < total / LOW_DISK_PARTS) {
        let detail = format!("{} of {} is free.", size(free), size(total));
        list.add(Warning, "disk_low", "Disk space is low").detail(detail);
    }
}

fn proxies(facts: &Facts, list: &mut List) {
    let (severity, which) = match facts.proxy_headers {
        RejectedHeaders::None => return,
        RejectedHeaders::Some => (Warning, "Some connections"),
        RejectedHeaders::All => (Critical, "Connections"),
    };
    let title = format!("{which} from trusted proxies have no valid PROXY protocol header");
    list.add(severity, "proxy_headers_rejected", title).detail(
        "They are closed, and the log names the peer. Enable the protocol on it, or remove it from http.trusted_proxies.",
    );
}

fn store(facts: &Facts, list: &mut List) {
    let scrub = &facts.node["scrub"];
    // A new round starts without findings, so those of the last round count until it ends.
    if elements(&scrub["findings"]).next().is_some() || number(&scrub["last"]["findings"]) > 0 {
        list.add(Critical, "store_corrupt", "The store has a corrupt file")
            .detail("Reads of the hooks in it fail. `ankusa ctl scrub` names the file.");
    }
    let gap = facts.node["intake"]["last_gap_at"].as_u64();
    if let Some(at) = gap.filter(|at| facts.now_ms.saturating_sub(*at) < RECENT_LOSS_MS) {
        list.add(Critical, "intake_gap", "The intake log has a gap").detail(format!(
            "The node could not read a part of the log at {}.",
            format_instant(at)
        ));
    }
}

fn stored_sources(facts: &Facts, list: &mut List) {
    for (found, kind, problem, effect) in [
        (&facts.unreadable, "source_unreadable", "unreadable", "Its hooks get 503"),
        (
            &facts.misconfigured,
            "source_misconfigured",
            "misconfigured",
            "Some hooks get 503 or reach the wrong sinks",
        ),
    ] {
        for (id, reason) in found.iter().take(NAMED) {
            let item = list.add(Critical, kind, format!("Source {id} is {problem}"));
            item.detail(format!("{effect}: {reason}")).source_id = Some(id.clone());
        }
        list.more_sources(Critical, kind, found.len().saturating_sub(NAMED), problem);
    }
    if facts.is_source_store_down {
        list.add(Warning, "source_store_down", "The shared sources cannot be read from Redis")
            .detail(
                "This node keeps its last copy. A source that was created since then gets 404.",
            );
    }
}

fn keys(facts: &Facts, list: &mut List) {
    let (kind, problem) = ("keys_failing", "failing to fetch public keys");
    for (id, error) in facts.key_failures.iter().take(NAMED) {
        let item = list.add(Warning, kind, format!("Source {id} is {problem}"));
        let detail = format!("Hooks that need a new key get 503: {error}");
        item.detail(detail).view("sources").source_id = Some(id.clone());
    }
    list.more_sources(Warning, kind, facts.key_failures.len().saturating_sub(NAMED), problem);
    let (kind, problem) = ("sns_unsubscribed", "unsubscribed from an SNS topic");
    for (id, topic) in facts.unsubscribed.iter().take(NAMED) {
        let item = list.add(Critical, kind, format!("Source {id} is {problem}"));
        let detail = format!("{topic} sends no hooks until you subscribe the source's URL again.");
        item.detail(detail).view("sources").source_id = Some(id.clone());
    }
    list.more_sources(Critical, kind, facts.unsubscribed.len().saturating_sub(NAMED), problem);
}

fn sources(facts: &Facts, list: &mut List) {
    type Detail = fn(&SourceHealth) -> String;
    let rules: [(_, _, _, _, Detail); 4] = [
        (
            SourceState::AcceptingNone,
            Critical,
            "source_accepting_none",
            "accepting no hooks",
            failures,
        ),
        (SourceState::Rejecting, Warning, "source_rejecting", "rejecting most hooks", failures),
        (SourceState::Silent, Warning, "source_silent", "silent", silence),
        (
            SourceState::MatchingNone,
            Warning,
            "source_matching_none",
            "delivering no hooks",
            unmatched,
        ),
    ];
    for (state, severity, kind, problem, detail) in rules {
        let mut found = facts.sources.iter().filter(|source| source.state == state);
        for source in found.by_ref().take(NAMED) {
            let item =
                list.add(severity, kind, format!("Source {} is {problem}", source.source_id));
            item.detail(detail(source)).view("sources").source_id = Some(source.source_id.clone());
        }
        list.more_sources(severity, kind, found.count(), problem);
    }
}

fn failures(source: &SourceHealth) -> String {
    let SourceHealth { failed_in_a_row, recent, recent_failed, .. } = source;
    let which = if failed_in_a_row >= recent_failed {
        format!("The last {failed_in_a_row}")
    } else {
        format!("{recent_failed} of the last {recent}")
    };
    let last = source.last_rejection.map(|last| {
        let status = last.status.map(|status| format!(" ({status})")).unwrap_or_default();
        format!(" Latest: {}{status} at {}.", last.reason, format_instant(last.at))
    });
    format!("{which} requests were rejected or quarantined.{}", last.unwrap_or_default())
}

fn silence(source: &SourceHealth) -> String {
    let every_ms = source.expect_every_ms.unwrap_or(0);
    let units = [(86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"), (1_000, "second")];
    let whole = units.into_iter().find(|(unit_ms, _)| every_ms.is_multiple_of(*unit_ms));
    let (unit_ms, unit) = whole.unwrap_or((1, "millisecond"));
    let since = source.last_accepted_at.or(source.expected_since).unwrap_or(0);
    format!(
        "This node has accepted no hook since {}, and expects one within {}.",
        format_instant(since),
        count(every_ms / unit_ms, unit)
    )
}

fn unmatched(source: &SourceHealth) -> String {
    let hooks = source.filters.map_or(0, |filters| filters.without_match);
    format!("Its filters matched none of {hooks} hooks.")
}

fn sinks(facts: &Facts, list: &mut List) {
    type Applies = fn(&SinkStatus) -> bool;
    let rules: [(_, _, _, Applies); 3] = [
        (Critical, "sinks_failing", "failing", |it| it.paused_at_ms.is_none() && it.is_failing()),
        (Warning, "sinks_paused", "paused", |it| it.paused_at_ms.is_some()),
        (Warning, "sinks_unpolled", "waiting for a consumer", SinkStatus::is_unpolled),
    ];
    for (severity, kind, state, applies) in rules {
        let found = facts.sinks.iter().filter(|sink| !sink.is_disabled && applies(sink));
        let title = match found.clone().count() {
            0 => continue,
            1 => format!("1 sink is {state}"),
            many => format!("{many} sinks are {state}"),
        };
        let names = found.take(NAMED + 1).enumerate().map(|(at, sink)| match at {
            NAMED => "…".to_owned(),
            _ => format!("{} → {}", sink.source_id, sink.sink_id),
        });
        list.add(severity, kind, title)
            .detail(names.collect::<Vec<_>>().join(", "))
            .view("sources");
    }
}

fn catch_up(facts: &Facts, list: &mut List) {
    type Detail = fn(&CatchUpStatus) -> Option<String>;
    let rules: [(_, _, _, Detail); 4] = [
        (Critical, "catch_up_denied", "denied access to GitHub", |it| {
            it.error.clone().filter(|_| it.state == CatchUpActivity::Denied)
        }),
        (Warning, "catch_up_failing", "failing to catch up", |it| {
            it.error.clone().filter(|_| it.state != CatchUpActivity::Denied)
        }),
        (Critical, "catch_up_abandoned", "missing hooks", |it| {
            let (hooks, id) = (count(it.abandoned, "hook"), &it.source_id);
            (it.abandoned > 0).then(|| {
                format!("Catch-up abandoned {hooks}. Fix the cause, then run `ankusa ctl catch-up {id} --since 7d`.")
            })
        }),
        (Critical, "catch_up_gap", "possibly missing hooks", |it| {
            let (from, to) = (format_instant(it.gap_from_at?), format_instant(it.gap_to_at?));
            Some(format!("Catch-up could not check the deliveries from {from} to {to}."))
        }),
    ];
    for (severity, kind, problem, detail) in rules {
        let mut found = facts.catch_up.iter().filter_map(|it| Some((&it.source_id, detail(it)?)));
        for (id, detail) in found.by_ref().take(NAMED) {
            let item = list.add(severity, kind, format!("Source {id} is {problem}"));
            item.detail(detail).view("sources").source_id = Some(id.clone());
        }
        list.more_sources(severity, kind, found.count(), problem);
    }
}

/// A sink that has dropped events is listed while its latest attempt is a failure.
fn lifecycle(facts: &Facts, list: &mut List) {
    for (id, sink) in members(&facts.node["lifecycle"]["sinks"]) {
        let dropped = number(&sink["dropped"]);
        if dropped > 0 && number(&sink["consecutive_failures"]) > 0 {
            let title = format!("Lifecycle sink {id} dropped {}", count(dropped, "event"));
            list.add(Warning, "lifecycle_dropped", title).detail(text(&sink["last_error"]));
        }
    }
}

fn copies(facts: &Facts, list: &mut List) {
    let Facts { archive, backup, .. } = facts;
    if number(&archive["failures"]) > 0 {
        list.add(Critical, "archive_failing", "The archive is failing")
            .detail(text(&archive["last_error"]));
    }
    if number(&backup["failures"]) > 0 && !is_superseded(facts) {
        list.add(Critical, "backup_failing", "Backups are failing")
            .detail(text(&backup["last_error"]))
            .view("backups");
    } else if backup["fresh"] == false {
        list.add(Critical, "backup_stale", "The last backup is too old")
            .detail("It is older than backup.max_age_ms.")
            .view("backups");
    }
    if let diverged @ 1.. = number(&backup["diverged"]) {
        let subject = singular_or(diverged, "It", "They");
        list.add(Warning, "backups_diverged", count(diverged, "diverged backup"))
            .detail(format!("{subject} may hold hooks that this store never had."))
            .view("backups");
    }
    for (target, result) in members(&backup["verified"]) {
        if let Some(error) = result["error"].as_str() {
            list.add(
                Critical,
                "backup_corrupt",
                format!("The {target} backup failed verification"),
            )
            .detail(error)
            .view("backups");
        }
    }
}

fn restore(facts: &Facts, list: &mut List) {
    let restore = &facts.backup["restore"];
    let (loss_ended, advice) = (restore["resend"]["to_ms"].as_u64(), text(&restore["advice"]));
    if loss_ended.is_some_and(|at| facts.now_ms.saturating_sub(at) < RECENT_LOSS_MS) {
        list.add(Warning, "restore_needs_resend", "A restore may have lost hooks")
            .detail(advice)
            .view("backups");
    } else if restore["archive"] == "pending" {
        list.add(Warning, "restore_incomplete", "A restore has not read the archive yet")
            .detail(advice)
            .view("backups");
    }
    if let Some(error) = &facts.rollback_check_error {
        let title = "The check for a rollback of the volume is failing";
        list.add(Warning, "rollback_check_failing", title).detail(error);
    }
    if facts.awaits_erase_markers {
        let title = "The search of the archive is waiting for the erase markers";
        list.add(Warning, "restore_waiting", title).detail(
            "Hooks that this store lacks are not queued until the markers are read and applied. Check the access to the \
             backup's object store.",
        );
    }
}

/// Hooks and jobs that wait for an operator.
fn waiting(facts: &Facts, list: &mut List) {
    if facts.dead > 0 {
        list.add(Warning, "dead_letters", count(facts.dead, "dead letter"))
            .detail(singular_or(
                facts.dead,
                "This delivery is not retried until you replay it.",
                "These deliveries are not retried until you replay them.",
            ))
            .view("dead-letters");
    }
    if facts.quarantined > 0 {
        let subject = singular_or(facts.quarantined, "Its signature", "Their signatures");
        list.add(Warning, "quarantined_hooks", count(facts.quarantined, "quarantined hook"))
            .detail(format!("{subject} could not be verified."))
            .view("quarantine");
    }
    for job in elements(&facts.replays["replays"]).filter(|job| job["state"] == "paused") {
        list.add(Warning, "replay_paused", "A replay job is paused")
            .detail(text(&job["error"]))
            .view(if job["kind"] == "quarantine" { "quarantine" } else { "dead-letters" });
    }
}
