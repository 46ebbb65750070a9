//! The rules, on readings that are built by hand. The simulation tests them on a running node.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, from_value, json};

use super::{Health, Incident, Kind, RestoreHealth, SinkStatus, SourceHealth};
use crate::admin::Backlog;
use crate::catch_up::{CatchUpActivity, CatchUpStatus};
use crate::dispatch::inspect::failures::FailureSample;
use crate::dispatch::{QueueStatus, SinkHealth};
use crate::fleet::{Fleet, Member};
use crate::model::filter::Selector;
use crate::model::pull::PullPolicy;
use crate::model::units::DAY_MS;
use crate::ports::sim::SimSink;
use crate::sources::Source;
use crate::store::losses::{self, Dismissal};
use crate::store::restore_record::Window;
use crate::tallies::missing_hooks::{FailedRequest, MissingHooksTable, Origin, RequestFailure};
use crate::tallies::requests::{
    FilterSelections, HookCount, LastRejection, PathTally, RequestTally, SkippedHooks, SourceTally,
};

mod lost_hooks;
mod messages;

const NOW_MS: u64 = 10 * DAY_MS;

/// Returns the list of a reading as `severity kind` pairs.
fn list(change: impl FnOnce(&mut Health)) -> String {
    let mut health = Health { now_ms: NOW_MS, ..Health::default() };
    change(&mut health);
    let items = health.evaluate().findings.items(|_| true);
    let pairs = items.iter().map(|item| format!("{} {}", item.severity.name(), item.kind));
    pairs.collect::<Vec<_>>().join(", ")
}

/// One request per letter, `step_ms` apart and ending `age_ms` ago: accepted (`a`), doubtful (`w`), or another failure.
fn requests(letters: &str, step_ms: u64, age_ms: u64) -> RequestTally {
    let mut requests = RequestTally::default();
    for (left, letter) in (0..letters.len() as u64).rev().zip(letters.chars()) {
        let at = NOW_MS - age_ms - left * step_ms;
        if letter == 'a' {
            requests.accept(at);
        } else {
            (if letter == 'w' { &mut requests.doubtful } else { &mut requests.hooks }).add(at);
            requests.fail(LastRejection { reason: "why".into(), status: None, at });
        }
    }
    requests
}

/// Adds a source, and its requests to a path. The failures are also quarantined (`q`), or have a digit as their event id.
fn send(health: &mut Health, (id, path): (&str, &str), letters: &str, age_ms: u64) {
    let mut missing_hooks = MissingHooksTable::default();
    for letter in letters.split_inclusive(|_| true) {
        let (failure, reason) = match letter {
            "w" => (RequestFailure::Implausible, "why"),
            "q" => (RequestFailure::Quarantined, "no_match"),
            _ => (RequestFailure::Refused, "why"),
        };
        let (event_id, at_ms) = (Some(letter).filter(|it| *it <= "9"), NOW_MS - age_ms);
        match letter {
            "a" => missing_hooks.accept(id, "", None),
            _ => missing_hooks.add(
                id,
                path,
                FailedRequest {
                    failure,
                    origin: Origin::Provider,
                    tenant: "",
                    event_id,
                    reason,
                    at_ms,
                    bytes: None,
                },
            ),
        }
    }
    let requests = requests(letters, 1, age_ms);
    health.missing_hooks.extend(missing_hooks.all);
    health.sources.push(source(id, requests.clone()));
    health.paths.extend(
        (!path.is_empty()).then(|| (path.into(), PathTally { requests, ..PathTally::default() })),
    );
}

fn source(id: &str, requests: RequestTally) -> SourceHealth {
    SourceHealth::new(
        &Source::new(id, Vec::new()),
        SourceTally { requests, ..SourceTally::default() },
        true,
    )
}

#[test]
fn a_source_is_judged_by_its_owed_hooks() {
    let (none, some) = ("critical source_accepting_none", "warning source_rejecting");
    for (letters, at_once, a_day_later) in [
        ("ww", "", ""),
        ("www", some, some),
        ("wwwa", "", ""),
        ("111", none, none),
        ("auuu", some, none),
        ("aua", some, some),
        ("uuuuuuuuuua", some, some),
        ("0123456788a", some, some),
        ("0123456789a", some, "critical source_rejecting"),
        // The quarantine no longer has them.
        ("qqq", "", ""),
    ] {
        let at = |age_ms| {
            list(|it| {
                it.settings.critical_from = 10;
                send(it, ("a", ""), letters, age_ms);
            })
        };
        assert_eq!([at(0), at(DAY_MS)], [at_once, a_day_later], "{letters}");
    }
}

#[test]
fn the_first_collisions_after_a_dismissal_are_a_warning() {
    for (all, first_ms, count, expected) in
        [(3, 1, 0, "warning"), (4, 1, 0, "critical"), (10, 1, 9, "warning"), (5, 2, 9, "critical")]
    {
        let found = list(|it| {
            it.settings.critical_from = 1;
            it.collisions.insert("a".into(), HookCount { hooks: all, first_ms, last_ms: 2 });
            let dismissal = Dismissal { at_ms: 1, seen: losses::Extent { count, last_ms: 1 } };
            it.dismissals.insert(losses::LossKey::new("a", "dedupe_collision", ""), dismissal);
        });
        assert_eq!(found, format!("{expected} dedupe_collision"));
    }
}

#[test]
fn the_step_for_old_timestamps_warns_of_replayed_requests() {
    let mut health = Health::default();
    let held = health.quarantined.entry("a".into()).or_default();
    held.undelivered = 1;
    held.hooks_with_reason = 1;
    held.commonest_reason = "timestamp_out_of_tolerance".into();
    let step = health.evaluate().findings.open[0].step();
    assert!(step.contains("--clock-error 15m --source a`") && step.contains("replayed"), "{step}");
}

#[test]
fn a_clock_that_was_set_back_hides_neither_a_failing_nor_a_silent_source() {
    let found = list(|it| {
        send(it, ("a", ""), "auuu", 0);
        it.now_ms = 1;
    });
    assert_eq!(found, "critical source_accepting_none");
    for (since, last, is_silent) in [
        (90, None, false),
        (89, None, true),
        (1, Some(90), false),
        (1, Some(89), true),
        (500, Some(500), true),
    ] {
        let mut source = source("a", RequestTally::default());
        (source.expect_every_ms, source.expected_since, source.last_accepted_at) =
            (Some(10), Some(since), last);
        let found = list(|it| (it.now_ms, it.sources) = (100, vec![source]));
        assert_eq!(found == "critical source_silent", is_silent, "{since} {last:?}");
    }
}

#[test]
fn a_path_that_has_stopped_is_critical_unless_its_source_was_disabled_or_deleted() {
    for (source_id, is_off, expected) in [
        ("gone", false, "critical"),
        ("a", false, "critical"),
        ("a", true, "warning"),
        ("acme.gone", false, "warning"),
        ("acme.lost", false, "critical"),
    ] {
        let found = list(|it| {
            send(it, (source_id, "/a"), "auuu", 0);
            it.sources = vec![source("a", RequestTally::default())];
            (it.sources[0].is_off, it.has_source_store) = (is_off, source_id != "acme.lost");
        });
        assert_eq!(found, format!("{expected} path_rejecting"), "{source_id}");
    }
}

#[test]
fn a_dead_letter_of_a_source_that_the_configuration_lacks_is_critical() {
    for (source_id, expected) in [("gone", "critical"), ("a", "warning"), ("acme.gone", "warning")]
    {
        let mut health = Health { now_ms: NOW_MS, has_source_store: true, ..Health::default() };
        health.sources = vec![source("a", RequestTally::default())];
        let backlog = Backlog { dead: 1, ..Backlog::default() };
        health.orphans.insert((source_id.to_owned(), "w".to_owned()), backlog);
        let items = health.evaluate().findings.items(|_| true);
        assert_eq!((items[0].kind.as_str(), items[0].severity.name()), ("dead_letters", expected));
        let names_cause = items[0].detail.contains("gone → w (1; the configuration lacks");
        assert_eq!(names_cause, expected == "critical", "{source_id}");
    }
}

#[test]
fn a_pending_delivery_of_a_source_that_the_configuration_lacks_is_critical() {
    let found = |source_id: &str| {
        list(|health| {
            health.sources = vec![source("a", RequestTally::default())];
            let backlog = Backlog { rows: 1, ..Backlog::default() };
            health.orphans.insert((source_id.to_owned(), "w".to_owned()), backlog);
        })
    };
    assert_eq!([found("gone"), found("a")], ["critical source_misconfigured", ""]);
}

#[test]
fn a_path_that_accepts_hooks_again_reports_its_rejections_as_past() {
    for (letters, expected) in [("auuu", "are rejected"), ("auuua", "were rejected")] {
        let mut health = Health { now_ms: NOW_MS, ..Health::default() };
        send(&mut health, ("a", "/a"), letters, 0);
        let items = health.evaluate().findings.items(|_| true);
        assert!(items[0].title.contains(expected), "{}", items[0].title);
    }
}

#[test]
fn failed_connections_from_a_private_address_may_be_those_of_scanners() {
    for (address, letters, expected) in [
        ([192, 0, 2, 0], "awww", "warning connections_failing"),
        ([192, 0, 2, 0], "auuu", "critical connections_failing"),
        ([192, 0, 2, 0], "awwwwwwwwww", "critical connections_failing"),
        ([10, 0, 0, 0], "awww", ""),
        ([10, 0, 0, 0], "awwwwwwwwww", "warning connections_failing"),
        ([10, 0, 0, 0], "auuu", "warning connections_failing"),
        ([10, 0, 0, 0], "auauauauauaua", ""),
        ([10, 0, 0, 0], "auuuuuuuuuu", "critical connections_failing"),
    ] {
        let found =
            list(|it| it.senders = [(IpAddr::from(address), requests(letters, 60_000, 0))].into());
        assert_eq!(found, expected, "{address:?} {letters}");
    }
}

#[test]
fn filters_are_judged_by_the_hooks_since_they_last_changed() {
    let with_sinks = |sinks: Value| {
        let mut source = Source::new("a", vec![Arc::new(SimSink::new("Http", "http"))]);
        source.answers.selector =
            Selector::of(&from_value(json!({"sinks": sinks})).unwrap()).unwrap();
        source
    };
    let http = |kind: &str| json!({"type": "http", "url": "a", "filter": {"json.type": kind}});
    let fingerprint = with_sinks(json!([http("paid")])).selector().fingerprint();
    let none = "warning source_matching_none";
    let paid = || json!([http("paid")]);
    for (sinks, has_matched, [unmatched, unselected], expected) in [
        (paid(), false, [49, 49], ""),
        (paid(), false, [50, 50], none),
        (paid(), true, [999, 999], ""),
        (paid(), true, [1_000, 1_000], none),
        (paid(), true, [0, 1_000], "warning sinks_unselected"),
        (json!([{"type": "log"}, http("paid")]), false, [50, 50], none),
        (json!([http("sent")]), false, [50, 50], ""),
    ] {
        let selections =
            FilterSelections { fingerprint, has_matched, unmatched, unselected: vec![unselected] };
        let tally = SourceTally { selections, ..SourceTally::default() };
        let source = SourceHealth::new(&with_sinks(sinks), tally, true);
        assert_eq!(list(|it| it.sources = vec![source]), expected);
    }
}

#[test]
fn failures_of_the_port_are_critical_once_no_hook_is_accepted_between_them() {
    for (problem, failures, accepted_ago_ms, expected) in [
        ("missing", 5, 0, "warning proxy_headers_rejected"),
        ("missing", 5, 120_000, "critical proxy_headers_rejected"),
        ("unexpected", 9, 120_000, "warning proxy_headers_rejected"),
        ("unexpected", 10, 120_000, "critical proxy_headers_rejected"),
        ("stranger", 10, DAY_MS, "warning proxy_headers_rejected"),
        ("stranger", 20, 120_000, "warning proxy_headers_rejected"),
        ("stranger", 20, DAY_MS, "critical proxy_headers_rejected"),
        ("limit", 2, 120_000, "warning connections_failing"),
        ("limit", 3, 120_000, "critical connections_failing"),
    ] {
        let found = list(|it| {
            it.sources = vec![source("a", requests("a", 1, accepted_ago_ms))];
            it.port.insert(problem.to_owned(), requests(&"u".repeat(failures), 60_000, 0).hooks);
        });
        assert_eq!(found, expected, "{problem} {failures}");
    }
}

#[test]
fn other_methods_on_a_known_path_are_not_critical() {
    assert_eq!(list(|it| send(it, ("a", "/a"), "wwwwwwwwww", 0)), "warning path_rejecting");
}

#[test]
fn strangers_page_only_as_a_long_run_to_a_source_that_exists() {
    let warning = "warning source_rejecting";
    for (source_id, requests, gap_ms, is_followed_by_hook, expected) in [
        ("a", 1, 0, false, warning),
        ("a", 9, DAY_MS, false, warning),
        ("a", 900, 1_000, false, warning),
        ("a", 10, 100_000, false, "critical source_accepting_none"),
        ("a", 10, 100_000, true, warning),
        ("gone", 10, 100_000, false, warning),
    ] {
        let mut table = MissingHooksTable::default();
        for number in 0..requests {
            let event_id = number.to_string();
            let request = FailedRequest {
                failure: RequestFailure::Refused,
                origin: Origin::Stranger,
                tenant: "",
                event_id: Some(&event_id),
                reason: "no_match",
                at_ms: number * gap_ms,
                bytes: None,
            };
            table.add(source_id, "", request);
        }
        table.accept_test(source_id, "", None);
        if is_followed_by_hook {
            table.accept(source_id, "", None);
        }

        let found = list(|health| {
            health.settings.critical_from = 1;
            health.sources = vec![source("a", RequestTally::default())];
            health.missing_hooks = table.all;
        });
        assert_eq!(found, expected, "{source_id} {requests} {gap_ms}");
    }
}

#[test]
fn a_silent_source_pages_unless_a_live_peer_may_get_its_hooks() {
    let silent = json!([{"is_critical": false, "thing": "the source a", "title": "", "kinds": ["source_silent"]}]);
    for (state, incidents, expected) in [
        ("alive", json!([]), "warning"),
        ("alive", silent, "critical"),
        ("stopped", json!([]), "critical"),
    ] {
        let peer = json!({
            "node": "b", "prefix": "b", "is_self": false, "state": state, "is_ready": true,
            "written_ms": 0, "silent_ms": 0, "incidents": incidents,
        });
        let nodes: Vec<Member> = vec![from_value(peer).unwrap()];
        let mut source = source("a", RequestTally::default());
        source.expect_every_ms = Some(10);
        source.expected_since = Some(0);

        let found = list(|health| {
            health.sources = vec![source];
            health.fleet = Some(Arc::new(Fleet { nodes, ..Fleet::default() }));
        });
        assert_eq!(found, format!("{expected} source_silent"), "{state}");
    }
}

/// Returns the only incident of a node with this sink. The delivery target is zero, so a late backlog has no grace.
fn incident_of(sink: SinkStatus) -> Incident {
    let mut health = Health { now_ms: NOW_MS, ..Health::default() };
    health.settings.late_after = std::time::Duration::ZERO;
    health.settings.critical_from = 1;
    health.sinks.sinks.push(SinkStatus {
        source_id: "a".into(),
        sink_id: "w".into(),
        kind: "http",
        ..sink
    });
    let mut incidents = health.evaluate().findings.incidents(|_| true);
    assert_eq!(incidents.len(), 1, "{incidents:?}");
    incidents.remove(0)
}

fn late_sink() -> SinkStatus {
    let backlog = Backlog { rows: 1, waited_ms: 9, owed_waited_ms: 9, ..Backlog::default() };
    SinkStatus { backlog: Some(backlog), ..SinkStatus::default() }
}

#[test]
fn hooks_that_may_be_lost_or_are_behind_a_short_pause_do_not_page() {
    let with = |backlog| SinkStatus { backlog: Some(backlog), ..SinkStatus::default() };
    let paused = |ago_ms| SinkStatus { paused_at_ms: Some(NOW_MS - ago_ms), ..late_sink() };
    let dead = Backlog { dead: 10, dead_overdue: 10, ..Backlog::default() };
    for (case, sink, expected) in [
        ("late", late_sink(), "critical"),
        (
            "a late test",
            with(Backlog { rows: 1, tests: 1, waited_ms: 9, ..Backlog::default() }),
            "warning",
        ),
        ("late in an expiring queue", SinkStatus { expires: true, ..late_sink() }, "warning"),
        ("dead", with(dead), "critical"),
        ("dead tests", with(Backlog { dead_tests: 10, dead_overdue: 0, ..dead }), "warning"),
        ("dead in an expiring queue", SinkStatus { expires: true, ..with(dead) }, "warning"),
        ("paused for a day", paused(DAY_MS), "warning"),
        ("paused for longer", paused(DAY_MS + 1), "critical"),
    ] {
        assert_eq!(incident_of(sink).severity.name(), expected, "{case}");
    }
}

#[test]
fn the_step_for_a_late_queue_names_its_consumer_and_no_worker() {
    let check =
        "Check that the consumer of a/w and its handler are running, and that they keep up.";
    let start = "Start the consumer of a/w, and check its token.";
    let remove = "If that consumer will not return, remove its sink.";
    for (expires, idle_ms, error, expected) in [
        (false, 0, None, check.to_owned()),
        (true, 0, None, format!("{check} {remove}")),
        (true, 0, Some("connection refused by w:80"), format!("{check} {remove}")),
        (true, 60_000, None, format!("{start} {remove}")),
    ] {
        let pull = Some(QueueStatus {
            policy: PullPolicy { visibility_timeout_ms: 1, expire_after_ms: expires.then_some(1) },
            leases: 0,
            waiting_requests: 0,
            last_poll_ms: None,
            idle_ms,
            expired: 0,
        });
        let health = Some(SinkHealth { pull, ..SinkHealth::default() });
        let mut sink = SinkStatus { expires, health, ..late_sink() };
        sink.failures.waiting =
            FailureSample { rows: 1, error: error.map(Into::into), ..FailureSample::default() };
        assert_eq!(incident_of(sink).next, expected);
    }
}

#[test]
fn the_step_fits_the_class_of_the_error() {
    for (error, step) in [
        ("connection refused by w:80", "Repair the worker"),
        ("egress denied: w resolves only to 10.0.0.1 (private)", "egress.allow,"),
        ("TLS with w:443 failed: invalid peer certificate: UnknownIssuer", "tls.ca_file"),
        ("transform: undefined value", "transform"),
        ("worker answered 404", "path"),
        ("worker answered 301; the request lacked X-Forwarded-Proto: https", "x-forwarded-proto"),
        ("worker answered 301; the request lacked the public name in Host", "as `host`"),
        ("worker answered 401; not signed as the provider, because it is flagged", "does not sign"),
    ] {
        let mut sink = late_sink();
        sink.failures.waiting =
            FailureSample { rows: 1, error: Some(error.into()), ..FailureSample::default() };
        let next = incident_of(sink.clone()).next;
        assert!(next.contains(step), "{next}");
        assert_eq!(next.contains("Repair the worker"), step == "Repair the worker", "{next}");

        let paused = incident_of(SinkStatus { paused_at_ms: Some(1), ..sink });
        assert_eq!(paused.next, "Run `ankusa ctl sinks resume --source a --sink w`.");
    }
}

#[test]
fn a_step_names_only_what_the_worker_has_got() {
    let step = |status: u16, lacks_public_host, sends_no_credentials| {
        let mut sink = SinkStatus { keeps_host: true, sends_no_credentials, ..late_sink() };
        let error = Some(format!("worker answered {status}"));
        sink.failures.waiting =
            FailureSample { rows: 1, error, lacks_public_host, ..FailureSample::default() };
        incident_of(sink).next
    };
    assert!(step(400, false, false).contains("keep_host"));
    assert!(step(400, true, false).starts_with("Repair the worker"));
    assert!(step(401, true, false).contains("that the sink uses"));
    assert!(step(401, true, true).starts_with("The sink sends no signature"));
}

#[test]
fn a_path_is_not_in_doubt_while_it_accepts_other_hooks() {
    for (success_ms, step) in [(NOW_MS - 20, "serves the path"), (NOW_MS, "accepted_responses")] {
        let mut sink = late_sink();
        sink.health.get_or_insert_default().last_real_success_ms = Some(success_ms);
        sink.failures.waiting = FailureSample {
            rows: 1,
            error: Some("worker answered 404".into()),
            received_ms: Some(NOW_MS - 10),
            ..FailureSample::default()
        };
        let next = incident_of(sink).next;
        assert!(next.contains(step), "{next}");
    }
}

#[test]
fn only_the_reported_hooks_of_an_earlier_filter_are_missed() {
    let mut skipped = SkippedHooks::default();
    let mut missed_after = |fingerprint: u64, is_reported, dismissed_ms| {
        skipped.add(10 * fingerprint, false);
        skipped.add(10 * fingerprint + 1, is_reported);
        skipped.follow_filter(fingerprint);
        skipped.missed(dismissed_ms).map(<(u64, u64, u64)>::from)
    };
    assert_eq!(missed_after(1, false, 0), None);
    assert_eq!(missed_after(2, true, 0), Some((2, 20, 21)));
    assert_eq!(missed_after(3, true, 0), Some((4, 20, 31)));
    // The replay must not repeat the period that was dismissed.
    assert_eq!(missed_after(4, true, 31), Some((6, 40, 41)));
}

#[test]
fn catch_up_reports_missing_hooks_errors_and_losses() {
    let of = |change: fn(&mut CatchUpStatus)| {
        let mut status = CatchUpStatus::default();
        change(&mut status);
        list(|it| it.catch_up = vec![status])
    };
    assert_eq!(of(|it| it.missing = 9), "warning catch_up_missing");
    assert_eq!(of(|it| (it.missing, it.failed_again) = (9, 1)), "critical catch_up_missing");
    assert_eq!(of(|it| it.error = Some("502".to_owned())), "warning catch_up_failing");
    let denied = of(|it| (it.state, it.error) = (CatchUpActivity::Denied, Some("401".to_owned())));
    assert_eq!(denied, "critical catch_up_denied");
    let lost = of(|it| (it.abandoned, it.gap_from_at, it.gap_to_at) = (1, Some(1), Some(2)));
    assert_eq!(lost, "critical catch_up_abandoned, critical catch_up_gap");
}

#[test]
fn the_window_of_a_restore_is_listed_at_any_age_until_it_is_dismissed() {
    let restore = |to_ms| {
        Some(RestoreHealth {
            windows: vec![Window { from_ms: 0, to_ms }],
            ..RestoreHealth::default()
        })
    };
    let health = Health { restore: restore(1), ..Health::default() }.evaluate();
    let finding = &health.findings.open[0];
    for (to_ms, expected) in [(1, ""), (2, "critical restore_needs_resend")] {
        let dismissal = Dismissal { seen: finding.extent.unwrap(), at_ms: 1 };
        let found = list(|it| {
            (it.restore, it.dismissals) =
                (restore(to_ms), [(finding.key.clone(), dismissal)].into())
        });
        assert_eq!(found, expected);
    }
}

#[test]
fn the_time_between_a_backup_and_its_restore_is_listed_unless_it_may_be_a_rollout() {
    let warning = "warning node_unavailable";
    for (is_optional, length_ms, expected) in
        [(true, 60_000, warning), (false, 60_000, ""), (false, DAY_MS, warning)]
    {
        // A later, prompt restore does not end the item.
        let windows = [length_ms, 0].map(|it| Window { from_ms: 0, to_ms: it + 120_000 });
        let restore = RestoreHealth { unconfirmed: windows.into(), ..Default::default() };
        let intake = super::IntakeHealth { is_optional, ..Default::default() };
        assert_eq!(list(|it| (it.restore, it.intake) = (Some(restore), Some(intake))), expected);
    }
}

#[test]
fn a_superseded_store_has_one_item() {
    let checks = vec![("backup", Some("not_current"))];
    let ready = super::ReadyChecks { is_unavailable: true, checks, ..Default::default() };
    assert_eq!(list(|it| it.ready = Some(ready)), "critical store_not_current");
}

#[test]
fn many_failing_sources_and_sinks_make_a_short_list() {
    let mut health = Health { now_ms: NOW_MS, ..Health::default() };
    for at in 0..10_000 {
        let source_id = format!("s{at:04}");
        send(&mut health, (&source_id, ""), "uuu", 0);
        health.sinks.sinks.push(SinkStatus {
            source_id,
            sink_id: "w".to_owned(),
            health: Some(SinkHealth { consecutive_failures: 1, ..SinkHealth::default() }),
            paused_at_ms: (at == 0).then_some(1),
            is_disabled: at == 1,
            ..SinkStatus::default()
        });
    }
    let items = health.evaluate().findings.items(|_| true);
    let titles: Vec<_> = items.iter().skip(2).map(|item| item.title.as_str()).collect();
    let expected = [
        "Source s0002 is accepting no hooks",
        "9997 more sources are accepting no hooks",
        "9998 sinks are failing",
        "1 sink is paused",
    ];
    assert_eq!(titles, expected);
    assert_eq!(items[4].detail, "s0002 → w, s0003 → w, s0004 → w, …");
}

#[test]
fn a_queue_lacks_a_consumer_only_with_a_backlog_and_no_sign_of_one() {
    let unpolled = "warning sinks_unpolled";
    for (rows, leases, idle_ms, expected) in [
        (1, 0, 60_000, unpolled),
        (0, 0, 60_000, ""),
        (2, 1, 60_000, ""),
        (2, 1, 900_000, unpolled),
        (1, 0, 59_999, ""),
    ] {
        let policy = PullPolicy { visibility_timeout_ms: 1, expire_after_ms: None };
        let pull = Some(QueueStatus {
            policy,
            leases,
            waiting_requests: 0,
            last_poll_ms: None,
            idle_ms,
            expired: 0,
        });
        // The failures of a consumer that has gone do not count.
        let health = SinkHealth {
            pull,
            consecutive_failures: (expected == unpolled).into(),
            ..SinkHealth::default()
        };
        let backlog = Some(Backlog { rows, ..Backlog::default() });
        let sink = SinkStatus { health: Some(health), backlog, ..SinkStatus::default() };
        assert_eq!(list(|it| it.sinks.sinks = vec![sink]), expected);
    }
}

#[test]
fn every_stored_loss_has_a_kind_and_every_kind_is_in_the_manual() {
    let names: Vec<_> = Kind::ALL.iter().map(|kind| kind.name()).collect();
    for stored in [
        losses::DEAD,
        losses::EXPIRED,
        losses::EXPIRED_EARLY,
        losses::EVICTED,
        losses::MISSING,
        losses::UNVERIFIED,
        losses::ABANDONED,
        losses::UNLISTED,
    ] {
        assert!(names.contains(&stored), "{stored}");
    }
    let page = include_str!("../../../docs/reference/attention.md");
    for name in names {
        assert!(page.contains(&format!("`{name}`")), "{name}");
    }
}

#[test]
fn the_sinks_of_one_server_are_one_incident_and_the_incidents_are_bounded() {
    let mut health = Health::default();
    health.sinks.sinks.extend((0..24).map(|at| SinkStatus {
        source_id: format!("source {at}"),
        destination: Some(format!("host{}:80", at / 2)),
        paused_at_ms: Some(0),
        ..SinkStatus::default()
    }));
    let incidents = health.evaluate().findings.incidents(|_| true);
    let [first, .., last] = &incidents[..] else { panic!("{incidents:?}") };
    assert_eq!((first.thing.as_str(), first.items.len()), ("the worker at host0:80", 2));
    assert!(first.next.contains("resume --source 'source 1'"), "{}", first.next);
    assert_eq!((incidents.len(), last.title.as_str()), (10, "3 more incidents"));
}
