//! The wording of an incident, which is all that the person on call sees.

use std::time::Duration;

use super::{NOW_MS, incident_of, late_sink, list, send};
use crate::admin::Backlog;
use crate::dispatch::SinkHealth;
use crate::dispatch::inspect::failures::FailureSample;
use crate::health::copies::ArchiveHealth;
use crate::health::{Health, Incident, Kind, SinkStatus};
use crate::model::ids::Seq;
use crate::model::retry::{Retries, RetryPolicy};
use crate::model::units::DAY_MS;

fn sample(rows: u64, error: &str) -> FailureSample {
    FailureSample { rows, error: Some(error.into()), ..FailureSample::default() }
}

#[test]
fn an_incident_states_the_error_the_response_and_the_event_type_once() {
    let sample = FailureSample {
        response: Some("unknown\nprice".into()),
        event_type: Some("invoice.paid".into()),
        ..sample(1, "worker answered 400")
    };
    let mut sink = late_sink();
    sink.backlog = sink.backlog.map(|backlog| Backlog { dead: 1, ..backlog });
    sink.failures.waiting = sample.clone();
    sink.failures.dead = sample;

    let Incident { title, effects, .. } = incident_of(sink);
    let text = format!("{title} {}", effects.join(" "));
    for part in ["worker answered 400", "\"unknown price\"", "Event type: invoice.paid"] {
        assert_eq!(text.matches(part).count(), 1, "{text}");
    }
}

#[test]
fn waiting_hooks_and_dead_letters_each_have_the_line_of_their_own_cause() {
    let mut sink = late_sink();
    sink.backlog = sink.backlog.map(|backlog| Backlog { rows: 3, dead: 2, ..backlog });
    sink.failures.waiting = sample(3, "worker answered 500");
    sink.failures.dead = sample(2, "worker answered 422");

    let Incident { title, effects, .. } = incident_of(sink);
    let about_dead: Vec<_> = effects.iter().filter(|line| line.contains("dead letter")).collect();
    assert!(
        matches!(about_dead[..], [line] if line.contains("422") && !line.contains("500")),
        "{effects:?}"
    );
    assert!(format!("{title} {effects:?}").contains("500"), "{title} {effects:?}");
}

#[test]
fn the_sinks_of_one_worker_share_one_command() {
    let mut health = Health { now_ms: NOW_MS, ..Health::default() };
    health.settings.late_after = Duration::ZERO;
    for source_id in ["a", "b", "c", "d"] {
        let (source_id, sink_id) = (source_id.into(), "w".into());
        let destination = Some("w:80".into());
        let sink = SinkStatus { source_id, sink_id, kind: "http", destination, ..late_sink() };
        health.sinks.sinks.push(sink);
    }

    let incidents = health.evaluate().findings.incidents(|_| true);
    let steps: Vec<_> = incidents.iter().map(|incident| incident.next.as_str()).collect();
    assert_eq!(steps, ["Repair the worker, and run `ankusa ctl resend --outcome retrying`."]);
}

#[test]
fn sinks_that_fail_in_different_ways_have_each_step_once() {
    let mut health = Health { now_ms: NOW_MS, ..Health::default() };
    for (sink_id, status, rows, dead) in [("x", 500, 1, 0), ("y", 422, 0, 1), ("z", 422, 0, 1)] {
        let error = format!("worker answered {status}");
        let mut sink = SinkStatus {
            source_id: "a".into(),
            sink_id: sink_id.into(),
            kind: "http",
            destination: Some("w:80".into()),
            backlog: Some(Backlog { rows, dead, ..Backlog::default() }),
            health: Some(SinkHealth { consecutive_failures: 1, ..SinkHealth::default() }),
            ..SinkStatus::default()
        };
        sink.failures.waiting = sample(rows, &error);
        sink.failures.dead = sample(dead, &error);
        health.sinks.sinks.push(sink);
    }

    let expected = "Repair the worker, and run `ankusa ctl resend --outcome retrying`. Once the worker accepts them, \
        run `ankusa ctl resend --outcome dead --source a --sink y`, and run `ankusa ctl resend --outcome dead --source a --sink z`.";
    assert_eq!(health.evaluate().findings.incidents(|_| true)[0].next, expected);
}

#[test]
fn the_step_for_a_runtime_source_names_its_command_and_no_reload() {
    type Fault = fn(&mut Health);
    let faults: [(Fault, &str); 4] = [
        (|health| health.sources[0].is_off = true, "patch"),
        (|health| health.sources.clear(), "put"),
        (
            |health| {
                health.sources.clear();
                health.unreadable_sources.push(("acme.in".into(), "no key".into()));
            },
            "put",
        ),
        (
            |health| {
                let quarantined = health.quarantined.entry("acme.in".into()).or_default();
                quarantined.undelivered = 1;
                quarantined.commonest_reason = "no_match".into();
            },
            "patch",
        ),
    ];
    for (fault, verb) in faults {
        let mut health = Health { now_ms: NOW_MS, has_source_store: true, ..Health::default() };
        send(&mut health, ("acme.in", ""), "auuu", 0);
        fault(&mut health);

        let steps = format!("{:?}", health.evaluate().findings.incidents(|_| true));
        let command = format!("run `ankusa ctl sources {verb} acme in FILE`");
        assert!(steps.contains(&command) && !steps.contains("reload"), "{steps}");
    }
}

#[test]
fn only_a_failure_that_the_worker_may_have_caused_is_blamed_on_it() {
    for (error, is_of_worker) in [
        ("transform: json.release.name is undefined", false),
        ("filter: the body cannot be parsed", false),
        ("egress denied: 10.0.0.1 is private", false),
        ("auth: no token", false),
        ("sink disabled: w", false),
        ("sink gone: w", false),
        ("the sink panicked", false),
        ("connection refused by w:80", true),
        ("worker answered 422", true),
    ] {
        let mut sink = SinkStatus { kind: "http", destination: Some("w:80".into()), ..late_sink() };
        sink.backlog = sink.backlog.map(|backlog| Backlog { dead: 1, ..backlog });
        sink.failures.waiting = sample(1, error);
        sink.failures.dead = sample(1, error);

        let Incident { thing, next, .. } = incident_of(sink);
        let blames_worker =
            ["Repair the worker", "the worker accepts"].map(|words| next.contains(words));
        assert_eq!(thing == "the worker at w:80", is_of_worker, "{error}");
        assert_eq!(blames_worker, [is_of_worker; 2], "{error}: {next}");
    }
}

#[test]
fn an_incident_says_until_when_the_waiting_hooks_are_retried() {
    for (max_attempts, end) in
        [(10_000, "at least 1970-01-13T23:59:00Z"), (5, "the attempts run out")]
    {
        let mut sink = late_sink();
        sink.failures.waiting = sample(1, "worker answered 500");
        let backoff = RetryPolicy { max_attempts, ..RetryPolicy::default() };
        let retries = Retries::new(backoff, Some(3 * DAY_MS));
        sink.health.get_or_insert_default().retries = Some(retries);

        let effects = incident_of(sink).effects;
        let expected = format!("1 waiting hook is safe on the node. It retries until {end},");
        assert!(effects.iter().any(|line| line.starts_with(&expected)), "{effects:?}");
    }
}

#[test]
fn an_incident_states_the_cause_of_quarantined_hooks_once() {
    let mut health = Health { now_ms: NOW_MS, ..Health::default() };
    send(&mut health, ("a", ""), "qqq", 0);
    let held = health.quarantined.entry("a".into()).or_default();
    held.undelivered = 3;
    held.hooks_with_reason = 3;
    held.commonest_reason = "no_match".into();

    let incidents = health.evaluate().findings.incidents(|_| true);
    let text = format!("{incidents:?}");
    assert_eq!(
        (incidents.len(), text.matches("does not match the secret").count()),
        (1, 1),
        "{text}"
    );
}

#[test]
fn a_signed_hook_from_an_unknown_network_is_a_warning_that_names_the_mismatch() {
    let mut health = Health { now_ms: NOW_MS, ..Health::default() };
    let held = health.quarantined.entry("a".into()).or_default();
    held.implausible = 1;
    held.signed.count = 1;
    held.signed.last_reason = "no_match".into();

    let incidents = health.evaluate().findings.incidents(|_| true);
    let [Incident { severity, effects, next, .. }] = &incidents[..] else {
        panic!("{incidents:?}")
    };
    assert_eq!(severity.name(), "warning");
    assert!(effects[0].contains("does not match the secret"), "{effects:?}");
    assert!(next.contains("`ankusa ctl quarantine release --source a`"), "{next}");
}

#[test]
fn a_step_advises_a_dismissal_only_with_its_command() {
    for kind in Kind::ALL {
        let step = kind.next_step().replace("{dismiss}", "").replace("attention dismiss", "");
        assert!(!step.to_lowercase().contains("dismiss"), "{step}");
    }
}

#[test]
fn an_old_hook_that_has_just_reached_the_queue_does_not_make_the_archive_late() {
    let found = list(|health| {
        health.archive = Some(ArchiveHealth {
            roll: Some(Duration::from_hours(1)),
            pending: 1,
            oldest_seq: Some(Seq::FIRST),
            oldest_ms: Some(NOW_MS - DAY_MS),
            ..ArchiveHealth::default()
        });
    });
    assert_eq!(found, "");
}
