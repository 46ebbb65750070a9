use ankusa_actors::admin::{Backlog, SinkStatus};
use ankusa_actors::catch_up::{CatchUpActivity, CatchUpStatus};
use ankusa_actors::dispatch::{QueueStatus, SinkHealth};
use ankusa_actors::model::input::format_instant;
use ankusa_actors::model::pull::PullPolicy;
use serde_json::json;

use super::rules::{Facts, Severity, items};
use crate::telemetry::metrics::{RejectedHeaders, SourceHealth, SourceState};

fn healthy() -> Facts {
    Facts { now_ms: 100_000_000, ready: json!({"status": "ready"}), ..Facts::default() }
}

fn kinds(change: impl FnOnce(&mut Facts)) -> Vec<&'static str> {
    let mut facts = healthy();
    change(&mut facts);
    items(&facts).iter().map(|item| item.kind).collect()
}

#[test]
fn each_problem_has_an_item_and_critical_ones_come_first() {
    let found = kinds(|facts| {
        facts.ready = json!({"status": "unavailable", "reasons": {"disk": "no_space"}});
        facts.tree = json!({"children": [
            {"id": "a", "state": "running", "for_ms": 5, "last_failure": "panicked"},
            {"id": "b", "state": "down"},
        ]});
        facts.node = json!({"scrub": {"findings": [{}]}, "intake": {"last_gap_at": 99_000_000}});
        facts.unreadable = vec![("acme.a".to_owned(), "unknown key".to_owned())];
        facts.misconfigured = vec![("acme.b".to_owned(), "no archive".to_owned())];
        facts.is_source_store_down = true;
        facts.archive = json!({"failures": 1});
        facts.backup = json!({"fresh": false, "diverged": 1, "verified": {"primary": {"error": "x"}},
            "restore": {"resend": {"to_ms": 99_000_000}}});
        facts.replays = json!({"replays": [{"state": "paused"}, {"state": "running"}]});
        (facts.has_reload_failed, facts.awaits_erase_markers) = (true, true);
        facts.rollback_check_error = Some("denied".to_owned());
        (facts.disk, facts.dead, facts.quarantined) = (Some((9, 100)), 1, 1);
    });
    let expected = "not_ready actor_down store_corrupt intake_gap source_unreadable \
        source_misconfigured archive_failing \
        backup_stale backup_corrupt actor_restarted reload_failed disk_low source_store_down \
        backups_diverged restore_needs_resend rollback_check_failing \
        restore_waiting dead_letters quarantined_hooks replay_paused";
    assert_eq!(found.join(" "), expected);
}

#[test]
fn rejected_proxy_headers_are_critical_unless_others_are_valid() {
    for (proxy_headers, severity) in
        [(RejectedHeaders::Some, Severity::Warning), (RejectedHeaders::All, Severity::Critical)]
    {
        let items = items(&Facts { proxy_headers, ..healthy() });
        let found: Vec<_> = items.iter().map(|it| (it.kind, it.severity)).collect();
        assert_eq!(found, [("proxy_headers_rejected", severity)]);
    }
}

#[test]
fn a_detail_agrees_with_the_count_in_its_title() {
    let details = |count: u64| {
        let backup = json!({"diverged": count});
        let items = items(&Facts { backup, dead: count, quarantined: count, ..healthy() });
        items.into_iter().map(|item| item.detail).collect::<Vec<_>>()
    };
    let one = [
        "It may hold hooks that this store never had.",
        "This delivery is not retried until you replay it.",
        "Its signature could not be verified.",
    ];
    let several = [
        "They may hold hooks that this store never had.",
        "These deliveries are not retried until you replay them.",
        "Their signatures could not be verified.",
    ];
    assert_eq!(details(1), one);
    assert_eq!(details(2), several);
}

#[test]
fn a_size_of_a_gib_or_more_is_shown_in_gib() {
    for (free_mib, total_mib, expected) in [
        (20_u64, 256_u64, "20 MiB of 256 MiB is free."),
        (1_023, 20_480, "1023 MiB of 20 GiB is free."),
        (1_024, 20_479, "1 GiB of 19.9 GiB is free."),
        (9_728, 512_000, "9.5 GiB of 500 GiB is free."),
    ] {
        let disk = Some((free_mib << 20, total_mib << 20));
        assert_eq!(items(&Facts { disk, ..healthy() })[0].detail, expected);
    }
}

#[test]
fn a_silent_source_is_listed_with_its_last_hook_and_its_limit() {
    let source = SourceHealth {
        source_id: "github".to_owned(),
        state: SourceState::Silent,
        expect_every_ms: Some(21_600_000),
        expected_since: Some(1_000),
        last_accepted_at: Some(60_000),
        ..SourceHealth::default()
    };
    let item = items(&Facts { sources: vec![source], ..healthy() }).remove(0);
    assert_eq!([item.kind, item.title.as_str()], ["source_silent", "Source github is silent"]);
    let since = format_instant(60_000);
    assert_eq!(
        item.detail,
        format!("This node has accepted no hook since {since}, and expects one within 6 hours.")
    );
}

#[test]
fn catch_up_has_items_for_errors_and_losses_but_not_for_pending_hooks() {
    let found = kinds(|facts| {
        let mut sources = vec![CatchUpStatus::default(); 4];
        sources[0].missing = 9;
        (sources[1].state, sources[1].error) = (CatchUpActivity::Denied, Some("401".to_owned()));
        (sources[2].state, sources[2].error) = (CatchUpActivity::Failing, Some("502".to_owned()));
        (sources[3].abandoned, sources[3].gap_from_at, sources[3].gap_to_at) =
            (1, Some(1), Some(2));
        facts.catch_up = sources;
    });
    assert_eq!(
        found,
        ["catch_up_denied", "catch_up_abandoned", "catch_up_gap", "catch_up_failing"]
    );
}

#[test]
fn only_a_few_sources_that_cannot_fetch_keys_are_named() {
    let found = kinds(|facts| facts.key_failures = vec![("a".to_owned(), "timeout".to_owned()); 9]);
    assert_eq!(found, ["keys_failing"; 4]);
}

#[test]
fn a_deleted_subscription_has_an_item() {
    let found = kinds(|facts| facts.unsubscribed = vec![("a".to_owned(), "orders".to_owned())]);
    assert_eq!(found, ["sns_unsubscribed"]);
}

#[test]
fn past_problems_have_no_item() {
    let found = kinds(|facts| {
        facts.tree =
            json!({"children": [{"state": "running", "for_ms": 3_600_000, "last_failure": "x"}]});
        facts.backup =
            json!({"fresh": true, "restore": {"resend": {"to_ms": 1}, "archive": "complete"}});
        facts.node = json!({"scrub": {"findings": [], "last": {"findings": 0}}, "intake": {"last_gap_at": 1}});
        facts.disk = Some((10, 100));
    });
    assert_eq!(found, [""; 0]);
}

#[test]
fn a_superseded_store_has_one_item() {
    let found = kinds(|facts| {
        facts.ready = json!({"status": "unavailable", "reasons": {"backup": "not_current"}});
        facts.backup = json!({"failures": 3});
    });
    assert_eq!(found, ["store_not_current"]);
}

#[test]
fn many_failing_sources_and_sinks_make_a_short_list() {
    let mut facts = healthy();
    for at in 0..10_000 {
        let (source_id, state) = (format!("s{at}"), SourceState::AcceptingNone);
        let (mut sink, mut health) = (SinkStatus::default(), SinkHealth::default());
        health.consecutive_failures = 1;
        (sink.source_id, sink.sink_id, sink.health) =
            (source_id.clone(), "w".to_owned(), Some(health));
        (sink.paused_at_ms, sink.is_disabled) = ((at == 0).then_some(1), at == 1);
        facts.sinks.push(sink);
        facts.sources.push(SourceHealth { source_id, state, ..SourceHealth::default() });
    }
    let items = items(&facts);
    let titles: Vec<_> = items.iter().skip(2).map(|item| item.title.as_str()).collect();
    let expected = [
        "Source s2 is accepting no hooks",
        "9997 more sources are accepting no hooks",
        "9998 sinks are failing",
        "1 sink is paused",
    ];
    assert_eq!(titles, expected);
    assert_eq!(items[4].detail, "s2 → w, s3 → w, s4 → w, …");
}

#[test]
fn a_queue_is_listed_only_with_a_backlog_and_no_sign_of_a_consumer() {
    for (rows, leases, idle_ms, paused_at_ms, expected) in [
        (1, 0, 60_000, None, "sinks_unpolled"),
        (0, 0, 60_000, None, ""),
        (2, 1, 60_000, None, ""),
        (2, 1, 900_000, None, "sinks_unpolled"),
        (1, 0, 59_999, None, ""),
        (1, 0, 60_000, Some(1), "sinks_paused"),
    ] {
        let (mut sink, mut health) = (SinkStatus::default(), SinkHealth::default());
        let mut backlog = Backlog::default();
        backlog.rows = rows;
        // The failures of a consumer that has gone do not count.
        health.consecutive_failures = (expected == "sinks_unpolled").into();
        health.pull = Some(QueueStatus {
            policy: PullPolicy { visibility_timeout_ms: 1, expire_after_ms: None },
            leases,
            waiting_requests: 0,
            last_poll_ms: None,
            idle_ms,
            expired: 0,
        });
        (sink.health, sink.backlog, sink.paused_at_ms) =
            (Some(health), Some(backlog), paused_at_ms);
        assert_eq!(kinds(|facts| facts.sinks = vec![sink]).join(" "), expected);
    }
}

#[test]
fn a_corrupt_store_stays_listed_during_the_next_scrub() {
    let scrub = json!({"scrub": {"findings": [], "last": {"findings": 1}}});
    assert_eq!(kinds(|facts| facts.node = scrub), ["store_corrupt"]);
}

#[test]
fn unreadable_sources_are_named_with_their_reason() {
    let unreadable = (0..5).map(|at| (format!("acme.s{at}"), "unknown key".to_owned())).collect();
    let items = items(&Facts { unreadable, ..healthy() });
    assert_eq!(items[0].title, "Source acme.s0 is unreadable");
    assert_eq!(items[0].detail, "Its hooks get 503: unknown key");
    assert_eq!(items[3].title, "2 more sources are unreadable");
}

#[test]
fn sinks_without_health_are_unchecked_only_on_a_node_that_delivers() {
    let mut facts = Facts { sinks: vec![SinkStatus::default(); 2], ..healthy() };
    assert!(!facts.lacks_sink_health());
    for node in [json!({"dispatch": {}}), json!({"dispatch": null, "direct": {}})] {
        facts.node = node;
        assert!(facts.lacks_sink_health());
    }
    facts.sinks[0].health = Some(SinkHealth::default());
    assert!(!facts.lacks_sink_health());
}

#[test]
fn a_lifecycle_sink_that_drops_events_is_listed_until_it_accepts_one() {
    let node = json!({"lifecycle": {"sinks": {
        "chat": {"dropped": 3, "consecutive_failures": 3, "last_error": "transform: body: line 1"},
        "corrected": {"dropped": 3, "consecutive_failures": 0},
        "retrying": {"dropped": 0, "consecutive_failures": 1},
    }}});
    let items = items(&Facts { node, ..healthy() });
    let found: Vec<_> =
        items.iter().map(|it| [it.kind, it.title.as_str(), it.detail.as_str()]).collect();
    assert_eq!(
        found,
        [["lifecycle_dropped", "Lifecycle sink chat dropped 3 events", "transform: body: line 1"]]
    );
}
