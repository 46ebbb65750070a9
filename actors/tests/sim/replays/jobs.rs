//! Selection, pacing and the life cycle of jobs on a healthy node.

use std::time::Duration;

use ankusa_actors::api::ApiError;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::envelope::{VerificationStatus, VerificationTerm};
use ankusa_actors::model::replay::JobRequest;
use ankusa_actors::model::replay::JobStatus;
use ankusa_actors::ports::Outcome;
use ankusa_actors::replay::ReplayError;
use serde_json::{Value, json};

use super::{NEW, OLD, ORDERED, PLAIN, World, and, bodies, counts};
use crate::common::jobs::JsonJobs;
use crate::common::{millis, secs};

fn id(job: &Value) -> &str {
    job["id"].as_str().unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_dlq_job_selects_by_source_id_and_time_and_nothing_newer_than_itself() {
    let world = World::new().await;
    world.dead_letter("a", &bodies("early", 3)).await;
    let since = world.now_ms();
    world.dead_letter("b", &bodies("other", 40)).await;
    world.dead_letter("a", &bodies("late", 2)).await;
    let job = world.run(&json!({"kind": "dlq", "source_id": "a", "since": since, "rate": 5})).await;
    assert_eq!(world.replayed(PLAIN, id(&job)), bodies("late", 2));
    assert_eq!((counts(&job), &job["scanned"]), ([4, 0, 4, 0], &json!(84)));

    let hook = world.sinks[PLAIN].deliveries()[1].envelope.id.to_string();
    let job = world.run(&json!({"kind": "dlq", "id": hook.to_uppercase()})).await;
    assert_eq!(world.replayed(ORDERED, id(&job)), ["early-0001-1"]);

    // The rows are dead-lettered again ahead of the cursor, and the job still ends.
    world.answer(&Outcome::Permanent("no".to_owned()));
    let job = world.run(&json!({"kind": "dlq", "source_id": "a", "rate": 1})).await;
    assert_eq!((&job["state"], counts(&job)), (&json!("done"), [4, 0, 0, 4]));
}

#[tokio::test(start_paused = true)]
async fn a_job_selects_a_sink_by_its_id_and_an_archive_job_can_end_now() {
    let world = World::new().await;
    world.dead_letter("a", &bodies("dead", 3)).await;
    let job = world.run(&json!({"kind": "dlq", "source_id": "a", "sinks": ["http:1"]})).await;
    assert_eq!(counts(&job), [3, 0, 3, 0]);
    assert_eq!(world.replayed(ORDERED, id(&job)), bodies("dead", 3));

    world.send("b", OLD, &bodies("new", 2), 201).await;
    let recent = json!({"kind": "archive", "from": "1h", "to": "now", "sinks": ["http:0"]});
    let job = world.run(&and(&recent, json!({"source_id": "b"}))).await;
    assert_eq!(counts(&job), [2, 0, 2, 0]);
    assert_eq!(world.replayed(PLAIN, id(&job)), bodies("new", 2));

    let unknown = [json!({"source_id": "c"}), json!({"source_id": "b", "sinks": ["http:2"]})];
    for change in unknown.into_iter().chain([json!({})]) {
        let error = world.admin().start_job(&and(&recent, change)).await.unwrap_err();
        assert!(
            matches!(&error, ApiError::InvalidFilter { field, .. } if field == "sinks"),
            "{error}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn an_archive_job_selects_by_time_source_and_sink_and_counts_what_it_skips() {
    let mut world = World::new().await;
    world.send("a", OLD, &bodies("before", 2), 201).await;
    let from = world.now_ms();
    world.send("a", OLD, &bodies("a", 3), 201).await;
    world.send("b", OLD, &bodies("b", 2), 201).await;
    let range = json!({"kind": "archive", "from": from, "to": world.now_ms() - 1});
    world.archive("a", &bodies("after", 2)).await;

    let job = world.run(&and(&range, json!({"source_id": "a", "sinks": [ORDERED, 9]}))).await;
    assert_eq!(
        (counts(&job), &job["scanned"], &job["total"]),
        ([3, 0, 3, 0], &json!(9), &json!(9))
    );
    assert_eq!(world.replayed(ORDERED, id(&job)), bodies("a", 3));
    let (copy, original) = (world.attempts(ORDERED, id(&job)), world.sinks[ORDERED].deliveries());
    assert!(original[..9].iter().any(|it| it.envelope == copy[0].envelope), "a copy is exact");

    world.set_sources(&[OLD], |source| match source.id.as_str() {
        "a" => source.switches.sinks_off = [PLAIN].into(),
        _ => source.tenant = "acme".to_owned(),
    });
    world.restart().await;
    let job = world.run(&and(&range, json!({"sinks": [PLAIN]}))).await;
    assert_eq!(job["skipped_by"], json!({"no_sink": 3, "unknown_source": 2}));
    assert_eq!((counts(&job), world.bench.rows(Cf::Hooks)), ([0, 5, 0, 0], 0));
}

#[tokio::test(start_paused = true)]
async fn a_release_verifies_as_of_the_arrival_and_deduplicates() {
    let mut world = World::new().await;
    let held = ["good-0", "good-0+retry", "resent-0"].map(str::to_owned);
    world.send("a", NEW, &held, 202).await;
    world.send("a", "forged", &bodies("forged", 1), 202).await;
    world.send("b", NEW, &bodies("b", 1), 202).await;
    let request = json!({"kind": "quarantine", "source_id": "a"});
    assert_eq!(world.run(&request).await["skipped_by"], json!({"verification_failed": 4}));

    // Far beyond the tolerance for timestamps.
    world.bench.clock.step_ms(86_400_000);
    world.rotate().await;
    world.send("a", NEW, &held[2..], 201).await;
    let job = world.run(&request).await;
    assert_eq!(job["skipped_by"], json!({"duplicate": 2, "verification_failed": 1}));
    assert_eq!(world.replayed(PLAIN, id(&job)), ["good-0"]);
    assert_eq!(world.pen(), ["forged-0000-0", "b-0000-0"]);
    assert_eq!(world.node().addresses().quarantine.size().unwrap().entries, 2);
    let verification = |job: &Value| {
        let envelope = &world.attempts(PLAIN, id(job))[0].envelope;
        let term = VerificationTerm::decode(envelope.verification.as_ref().unwrap()).unwrap();
        (term.status, term.flagged)
    };
    assert_eq!(verification(&job), (VerificationStatus::Ok, false));

    let job = world.run(&and(&request, json!({"force": true}))).await;
    assert_eq!(verification(&job), (VerificationStatus::Failed, true));
    assert!(!world.is_duplicate("forged-0000-0").await, "a forced hook takes no dedupe key");
    assert_eq!(world.pen(), ["b-0000-0"]);

    world.set_sources(&[NEW], |source| source.switches.is_off = true);
    world.restart().await;
    let job = world.run(&json!({"kind": "quarantine"})).await;
    assert_eq!((&job["skipped_by"], world.pen().len()), (&json!({"source_disabled": 1}), 1));
}

#[tokio::test(start_paused = true)]
async fn a_release_allows_for_a_wrong_clock_but_not_for_a_forgery_or_an_old_request() {
    let mut world = World::new().await;
    // A fast clock looks like a request that was captured that long ago.
    for (body, secret, minutes) in [
        ("slow", OLD, -10),
        ("forged", "forged", -10),
        ("fast", OLD, 10),
        ("old", OLD, 60),
        ("days", OLD, -3_000),
    ] {
        let signed = world.sending("a", secret, body);
        world.bench.clock.step_ms(minutes * 60_000);
        assert_eq!(super::status(&signed.await.unwrap()), 202);
        world.bench.clock.step_ms(-minutes * 60_000);
    }
    world.bench.clock.step_ms(7_200_000);
    world.restart().await;
    for (error_ms, released) in [(None, "slow"), (Some(600_000), "fast")] {
        let job = world.run(&json!({"kind": "quarantine", "clock_error_ms": error_ms})).await;
        assert_eq!(world.replayed(PLAIN, id(&job)), [released]);
    }
    world.run(&json!({"kind": "quarantine", "clock_error_ms": u64::MAX})).await;
    assert_eq!(world.pen(), ["forged"]);
}

#[tokio::test(start_paused = true)]
async fn a_job_keeps_its_rate_and_its_position_through_a_pause_and_a_restart() {
    let mut world = World::new().await;
    let hooks = bodies("archived", 100);
    let range = world.archive("b", &hooks).await;
    let id = world.start(&and(&range, json!({"rate": 10}))).await;
    secs(3).await;
    let paused = counts(&world.set_state(&id, "paused").await)[0];
    assert!((27..=31).contains(&paused), "{paused}");
    world.cut_power(0).await;
    secs(10).await;
    assert_eq!((&world.job(&id)["state"], counts(&world.job(&id))[0]), (&json!("paused"), paused));

    world.admin().change_job(&id, &json!({"state": "running", "rate": 20})).await.unwrap();
    secs(2).await;
    let moved = counts(&world.job(&id))[0] - paused;
    assert!((36..=42).contains(&moved), "{moved}");
    world.restart().await;
    assert_eq!(counts(&world.ended(&id).await)[0], 100);
    let mut replayed = world.replayed(PLAIN, &id);
    assert!(replayed.len() < 105, "it resumed at its cursor");
    replayed.dedup();
    assert_eq!(replayed, hooks);
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_lagging_deliveries_and_builds_no_backlog_in_a_lane() {
    let world = World::with(|bench| bench.settings.dispatch.tenants.max_inflight = Some(4)).await;
    let range = world.archive("b", &bodies("archived", 600)).await;
    world.sinks.iter().for_each(|sink| sink.slow(Duration::from_secs(1)));
    world.send("b", OLD, &bodies("live", 40), 201).await;
    secs(3).await;
    let id = world.start(&and(&range, json!({"rate": 100_000, "sinks": [ORDERED]}))).await;
    secs(2).await;
    assert_eq!((&world.job(&id)["waiting"], counts(&world.job(&id))[0]), (&json!("lag"), 0));
    secs(60).await;
    let [moved, _, delivered, _] = counts(&world.job(&id));
    assert!(delivered > 0 && (120..=132).contains(&(moved - delivered)), "{}", world.job(&id));
    assert_eq!(counts(&world.ended(&id).await)[0], 600);
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_live_deliveries_in_an_overflow_queue() {
    let world = World::new().await;
    let range = world.archive("b", &bodies("archived", 10)).await;
    world.sinks[PLAIN].slow(Duration::from_millis(500));
    world.send("b", OLD, &bodies("live", 2_000), 201).await;
    secs(5).await;
    let id = world.start(&and(&range, json!({"sinks": [PLAIN]}))).await;
    secs(2).await;
    assert_eq!((&world.job(&id)["waiting"], counts(&world.job(&id))[0]), (&json!("lag"), 0));
    assert_eq!(counts(&world.ended(&id).await)[0], 10);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_saturates_its_sink_leaves_room_for_live_deliveries_and_finishes() {
    let world = World::with(|bench| bench.settings.dispatch.max_inflight = 600).await;
    let range = world.archive("b", &bodies("archived", 1_500)).await;
    let sink = &world.sinks[PLAIN];
    sink.slow(Duration::from_millis(50));
    let id = world.start(&and(&range, json!({"rate": 100_000, "sinks": [PLAIN]}))).await;
    for live in bodies("live", 50).chunks(1) {
        let attempted = sink.deliveries().len();
        world.send("b", OLD, live, 201).await;
        millis(100).await;
        let ahead = sink.deliveries()[attempted..].iter().position(|it| it.replay_id.is_none());
        assert!(ahead.is_some_and(|ahead| ahead < 64), "{ahead:?} attempts ahead of {live:?}");
        let moved = usize::try_from(counts(&world.job(&id))[0]).unwrap();
        assert!(moved <= world.attempts(PLAIN, &id).len() + 600 / 4, "{}", world.job(&id));
    }
    assert_eq!(counts(&world.job(&id)), [1_500, 0, 1_500, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_job_pauses_itself_while_its_deliveries_are_dead_lettered_or_parked() {
    for failure in [Outcome::Permanent("no".to_owned()), Outcome::Retry("down".to_owned())] {
        let world = World::new().await;
        let range = and(&world.archive("b", &bodies("archived", 800)).await, json!({"sinks": [0]}));
        world.answer(&failure);
        let job = world.run(&range).await;
        assert_eq!(job["state"], "paused");
        assert!(job["error"].as_str().unwrap().starts_with("paused automatically"), "{job}");
        assert!(counts(&job)[0] < 400, "{job}");
        world.answer(&Outcome::Ok);
        secs(900).await;
        assert_eq!(world.set_state(id(&job), "running").await["error"], Value::Null);
        let job = world.ended(id(&job)).await;
        assert_eq!((&job["state"], counts(&job)[0]), (&json!("done"), 800));
    }
}

#[tokio::test(start_paused = true)]
async fn creation_is_idempotent_and_jobs_are_bounded() {
    let mut world = World::new().await;
    let (admin, of) = (world.admin(), |n: u32| json!({"kind": "dlq", "source_id": n.to_string()}));
    let mut ids = Vec::new();
    for n in 0..16 {
        ids.push(world.start(&of(n)).await);
        world.set_state(ids.last().unwrap(), "paused").await;
    }
    let (again, is_new) = admin.start_job(&and(&of(3), json!({"rate": 5}))).await.unwrap();
    assert_eq!((id(&again), is_new, &again["rate"]), (ids[3].as_str(), false, &json!(1_000)));
    assert_eq!(admin.start_job(&of(16)).await, Err(ReplayError::TooMany.into()));
    let check = |n| admin.check_replay(&JobRequest::read(&of(n)).unwrap());
    assert_eq!(check(16), Err(ReplayError::TooMany.into()));
    assert_eq!(check(3), Ok(()));

    assert!(world.set_state(&ids[3], "cancelled").await["finished_at"].is_u64());
    let resumed = admin.change_job(&ids[3], &json!({"state": "running"})).await;
    assert_eq!(resumed, Err(ReplayError::Finished(JobStatus::Cancelled).into()));
    for _ in 0..100 {
        ids.push(world.start(&of(3)).await);
        millis(500).await;
    }
    world.bench.settings.roles.edge = false;
    world.restart().await;
    let admin = world.admin();
    ids.remove(3);
    ids.reverse();
    let listed = json!(admin.replays().unwrap());
    assert_eq!(listed["replays"].as_array().unwrap().iter().map(id).collect::<Vec<_>>(), ids);
    let refused = admin.start_job(&json!({"kind": "quarantine"})).await;
    assert_eq!(refused, Err(ApiError::role_not_enabled("edge")));
}
