//! The rules, on readings that are built by hand. The simulation tests them on a running node.

use std::net::IpAddr;
use std::sync::Arc;

use serde_json::{Value, from_value, json};

use super::{Health, Kind, RestoreHealth, SinkStatus, SourceHealth};
use crate::admin::Backlog;
use crate::catch_up::{CatchUpActivity, CatchUpStatus};
use crate::dispatch::{QueueStatus, SinkHealth};
use crate::model::filter::Selector;
use crate::model::pull::PullPolicy;
use crate::model::units::DAY_MS;
use crate::ports::sim::SimSink;
use crate::sources::Source;
use crate::sources::tallies::Tallies;
use crate::sources::tally::{
    Evidence, LastRejection, PathTally, Requests, Selections, SourceTally,
};
use crate::store::losses::{self, Dismissal};
use crate::store::restore_record::Window;

const NOW_MS: u64 = 10 * DAY_MS;

/// Returns the list of a reading as `severity kind` pairs.
fn list(change: impl FnOnce(&mut Health)) -> String {
    let mut health = Health { now_ms: NOW_MS, ..Health::default() };
    change(&mut health);
    let items = health.evaluate().findings.items(|_| true);
    let pairs = items.iter().map(|item| format!("{} {}", item.severity.name(), item.kind));
    pairs.collect::<Vec<_>>().join(", ")
}

/// One request per letter, `step_ms` apart and ending `age_ms` ago: accepted, with a wrong signature, unavailable or limited.
fn requests(letters: &str, step_ms: u64, age_ms: u64) -> Requests {
    let mut requests = Requests::default();
    for (left, letter) in (0..letters.len() as u64).rev().zip(letters.chars()) {
        let at = NOW_MS - age_ms - left * step_ms;
        let rejection = |status| LastRejection { reason: "why".into(), status: Some(status), at };
        match letter {
            'a' => _ = requests.accept(at),
            'w' => requests.fail(rejection(401), Evidence::Doubtful),
            'u' => requests.fail(rejection(503), Evidence::Hook),
            _ => requests.fail(rejection(429), Evidence::Hook),
        }
    }
    requests
}

fn source(id: &str, requests: Requests) -> SourceHealth {
    SourceHealth::new(
        &Source::new(id, Vec::new()),
        SourceTally { requests, ..SourceTally::default() },
        true,
    )
}

#[test]
fn a_source_is_judged_by_its_failed_requests_against_its_accepted_ones() {
    let (none, some) = ("critical source_accepting_none", "warning source_rejecting");
    for (letters, step_ms, at_once, a_day_later) in [
        ("", 1, "", ""),
        ("w", 1, "", ""),
        ("aw", 1, "", ""),
        ("ww", 1, some, some),
        ("www", 1, none, none),
        ("aaaaaaaaaaaaaaaaaaaawww", 1, some, none),
        ("wwawwaww", 1, some, some),
        ("wwwa", 1, some, ""),
        ("aaaaauaaaaa", 1, some, ""),
        (&"aaw".repeat(9), 1, "", ""),
        (&"aaw".repeat(10), 1, some, ""),
        (&"aau".repeat(3), 60_000, "critical source_rejecting", ""),
        (&"aal".repeat(3), 60_000, some, ""),
    ] {
        let at =
            |age_ms| list(|it| it.sources = vec![source("a", requests(letters, step_ms, age_ms))]);
        assert_eq!([at(0), at(DAY_MS)], [at_once, a_day_later], "{letters}");
    }
}

#[test]
fn a_clock_that_was_set_back_hides_neither_a_failing_nor_a_silent_source() {
    let failing = source("a", requests("awww", 1, 0));
    assert_eq!(
        list(|it| (it.now_ms, it.sources) = (1, vec![failing])),
        "critical source_accepting_none"
    );
    for (since, last, is_silent) in [
        (90, None, false),
        (89, None, true),
        (1, Some(90), false),
        (1, Some(89), true),
        (500, Some(500), true),
    ] {
        let mut source = source("a", Requests::default());
        (source.expect_every_ms, source.expected_since, source.last_accepted_at) =
            (Some(10), Some(since), last);
        let found = list(|it| (it.now_ms, it.sources) = (100, vec![source]));
        assert_eq!(found == "warning source_silent", is_silent, "{since} {last:?}");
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
        let requests = requests("auuu", 60_000, 0);
        let path = PathTally { source_id: source_id.to_owned(), requests, ..PathTally::default() };
        let found = list(|it| {
            it.sources = vec![source("a", Requests::default())];
            (it.sources[0].is_off, it.has_source_store) = (is_off, source_id != "acme.lost");
            it.paths.insert("/webhooks/a".to_owned(), path);
        });
        assert_eq!(found, format!("{expected} path_rejecting"), "{source_id}");
    }
}

#[test]
fn a_dead_letter_of_a_source_that_the_configuration_lacks_is_critical() {
    for (source_id, expected) in [("gone", "critical"), ("a", "warning"), ("acme.gone", "warning")]
    {
        let mut health = Health { now_ms: NOW_MS, has_source_store: true, ..Health::default() };
        health.sources = vec![source("a", Requests::default())];
        let backlog = Backlog { dead: 1, ..Backlog::default() };
        health.orphans.insert((source_id.to_owned(), "w".to_owned()), backlog);
        let items = health.evaluate().findings.items(|_| true);
        assert_eq!((items[0].kind, items[0].severity.name()), ("dead_letters", expected));
        let names_cause = items[0].detail.contains("gone → w (1; the configuration lacks");
        assert_eq!(names_cause, expected == "critical", "{source_id}");
    }
}

#[test]
fn a_pending_delivery_of_a_source_that_the_configuration_lacks_is_critical() {
    let found = |source_id: &str| {
        list(|health| {
            health.sources = vec![source("a", Requests::default())];
            let backlog = Backlog { rows: 1, ..Backlog::default() };
            health.orphans.insert((source_id.to_owned(), "w".to_owned()), backlog);
        })
    };
    assert_eq!([found("gone"), found("a")], ["critical source_misconfigured", ""]);
}

#[test]
fn a_path_that_accepts_hooks_again_reports_its_rejections_as_past() {
    for (letters, age_ms, expected) in [
        ("auuu", 120_000, "are rejected"),
        ("auuua", 0, "are rejected"),
        ("auuua", 120_000, "were rejected"),
    ] {
        let requests = requests(letters, 1, age_ms);
        let path = PathTally { source_id: "a".to_owned(), requests, ..PathTally::default() };
        let mut health = Health { now_ms: NOW_MS, ..Health::default() };
        health.sources = vec![source("a", Requests::default())];
        health.paths.insert("/webhooks/a".to_owned(), path);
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
    for (sinks, has_matched, [unmatched, undecided, unselected], expected) in [
        (paid(), false, [49, 0, 49], ""),
        (paid(), false, [50, 0, 50], none),
        (paid(), true, [999, 0, 999], ""),
        (paid(), true, [1_000, 0, 1_000], none),
        (paid(), true, [0, 50, 0], "warning source_unfiltered"),
        (paid(), true, [0, 0, 1_000], "warning sinks_unselected"),
        (json!([{"type": "log"}, http("paid")]), false, [50, 0, 50], none),
        (json!([http("sent")]), false, [50, 0, 50], ""),
    ] {
        let selections = Selections {
            fingerprint,
            has_matched,
            unmatched,
            undecided,
            unselected: vec![unselected],
        };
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
fn a_few_denied_strangers_and_other_methods_on_a_known_path_are_not_critical() {
    for (method, reason, failures, has_hooks_between, expected) in [
        ("POST", "ip_denied", 9, false, "warning"),
        ("POST", "ip_denied", 10, false, "critical"),
        ("POST", "no_route", 9, false, "warning"),
        ("PUT", "route_method", 10, true, "warning"),
        ("POST", "no_route", 10, true, "critical"),
    ] {
        let tallies = Tallies::default();
        for at in (0..failures).rev().map(|left| NOW_MS - left * 60_000) {
            tallies.paths.update("/a", |path| {
                (path.source_id, path.method) = ("a".to_owned(), "POST".to_owned());
                has_hooks_between && path.requests.accept(at)
            });
            let rejection = LastRejection { reason: reason.into(), status: Some(404), at };
            tallies.refuse_path((method, "/a"), rejection, Evidence::Hook);
        }
        let found = list(|it| {
            it.sources = vec![source("a", Requests::default())];
            it.paths = tallies.paths.select(|_| true);
        });
        assert_eq!(found, format!("{expected} path_rejecting"), "{reason} {failures}");
    }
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
        health.sources.push(source(&source_id, requests("www", 1, 0)));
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
