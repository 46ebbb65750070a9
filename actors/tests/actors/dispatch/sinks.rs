//! An operator's view of sinks and deliveries, and the requests to retry, pause and resume.

use std::collections::BTreeSet;
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::api::ErrorCode;
use ankusa_actors::dispatch::{
    DeliveryFilter, DeliveryStatus, RetryOptions, RetryStep, SinkSelection,
};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::pause::{Pause, PauseKey};
use ankusa_actors::node::{Node, NodeBuilder};
use ankusa_actors::ports::{Clock, Outcome};
use serde_json::{Value, json};

use crate::dispatch::lanes::by_source;
use crate::dispatch::world::{HTTP, World, millis, retry, secs, stop};

pub(super) fn admin(node: &Node) -> Admin {
    let mut settings = NodeBuilder::default_settings();
    settings.roles.dispatch = true;
    node.handles().admin.clone()
}

pub(super) fn of_s0(sink_id: &str) -> SinkSelection {
    SinkSelection { source_id: "s0".to_owned(), sink_id: sink_id.to_owned() }
}

pub(super) fn retry_step(sink_id: &str, hook: Option<Seq>) -> RetryStep {
    RetryStep::new(Selection::of_sink("s0", sink_id), RetryOptions { hook })
}

fn attempts(world: &World) -> Vec<usize> {
    world.probes.iter().map(|probe| probe.asked().len()).collect()
}

fn has_pause_rows(world: &World) -> bool {
    world.disk.rows(Cf::Default).iter().any(|(key, _)| PauseKey::decode(key).is_some())
}

/// Builds sinks that always fail, with ten minutes between the attempts of a row.
fn failing(sinks: &[usize]) -> World {
    let mut world = World::new(sinks);
    let policy = &mut world.dispatch.retry;
    (policy.base_ms, policy.max_ms, policy.jitter) = (600_000, 600_000, false);
    world.probes.iter().for_each(|probe| probe.script.answer_otherwise(retry("down")));
    world
}

/// These fields of each object in a list.
fn fields(list: &Value, names: &[&str]) -> Value {
    let of = |row: &Value| names.iter().map(|name| row[*name].clone()).collect::<Value>();
    list.as_array().unwrap().iter().map(of).collect()
}

#[tokio::test(start_paused = true)]
async fn a_retry_attempts_each_selected_row_exactly_once() {
    let mut world = failing(&[2, 1]);
    world.dispatch.breaker_failures = 0;
    let node = world.start().await;
    for tenant in ["acme", "blue", "acme"] {
        world.send_many(&node, 0, tenant, 500).await;
    }
    world.send_to(&node, 1, "acme", "other").await;
    secs(5).await;
    assert_eq!(attempts(&world), [1_500, 1_500, 1]);

    let retried = admin(&node).retry(retry_step("http:1", None)).await.unwrap();
    secs(5).await;
    assert_eq!((retried.made_due, attempts(&world)), (1_500, vec![1_500, 3_000, 1]));

    admin(&node).retry(retry_step("", Some(Seq(700)))).await.unwrap();
    secs(5).await;
    assert_eq!(attempts(&world), [1_501, 3_001, 1]);
    stop(node).await;
    world.is_sound();
}

#[tokio::test(start_paused = true)]
async fn a_retry_closes_the_breaker_and_the_health_shows_the_outage_and_the_recovery() {
    let world = failing(&[1]);
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 1_000).await;
    secs(500).await;
    let names = ["state", "breaker", "backlog", "last_error"];
    let sinks = json!(admin(&node).sinks(None, None).await.unwrap());
    assert_eq!(fields(&sinks["sinks"], &names), json!([["failing", "open", 1_000, "down"]]));
    assert_eq!(sinks["sinks"][0]["oldest_age_ms"].as_u64().unwrap() / 1_000, 500);

    world.probe().script.answer_otherwise(Outcome::Ok);
    let retried = admin(&node).retry(retry_step("", None)).await.unwrap();
    secs(2).await;
    assert_eq!((retried.breakers_closed, world.hooks()), (1, 0));
    let sinks = json!(admin(&node).sinks(None, None).await.unwrap());
    assert_eq!(fields(&sinks["sinks"], &names), json!([["ok", "closed", 0, "down"]]));
    stop(node).await;
    world.is_sound();
}

#[tokio::test(start_paused = true)]
async fn the_backlog_is_counted_again_only_after_a_write() {
    let world = failing(&[1]);
    let node = world.start().await;
    let report = async || {
        millis(10).await;
        let before = world.disk.counts().reads;
        let report = admin(&node).sink_report().await.unwrap();
        (report.backlog.unwrap().rows, report.counted_at_ms, world.disk.counts().reads - before)
    };
    world.send_many(&node, 0, "acme", 3).await;
    millis(100_500).await;
    let (rows, counted_at_ms, reads) = report().await;
    let (same_rows, confirmed_at_ms, fewer_reads) = report().await;
    assert_eq!((rows, same_rows), (3, 3));
    assert!(confirmed_at_ms > counted_at_ms);
    assert!(fewer_reads < reads, "{fewer_reads} reads after {reads}");
    world.send(&node, "later").await;
    assert_eq!(report().await.0, 4);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_holds_one_sink_across_a_power_cut_without_using_attempts() {
    let world = World::new(&[2]);
    let node = world.start().await;
    let paused = json!(admin(&node).set_paused(of_s0(""), true).await.unwrap());
    assert_eq!(paused["paused"], json!(["http:0", "http:1"]));
    world.send_many(&node, 0, "acme", 600).await;
    secs(5).await;
    assert_eq!(attempts(&world), [0, 0]);
    assert_eq!(
        admin(&node).retry(retry_step("", None)).await.unwrap_err().code(),
        ErrorCode::SinkPaused
    );
    let paused = json!(admin(&node).set_paused(of_s0("http:1"), false).await.unwrap());
    assert_eq!(paused["paused"], json!(["http:0"]));
    world.cut_power();
    drop(node);

    let next = world.next_life(&[vec![HTTP; 2]]);
    let node = next.start().await;
    secs(5).await;
    assert_eq!((attempts(&next)[0], next.count(Field::Pending)), (0, 600));
    secs(2 * 3_600 + 100).await;
    assert_eq!((attempts(&next)[0], next.count(Field::Pending)), (0, 600));
    admin(&node).set_paused(of_s0(""), false).await.unwrap();
    secs(5).await;
    assert_eq!((attempts(&next)[0], next.hooks(), has_pause_rows(&next)), (600, 0, false));
    assert!(next.probe().attempts().iter().all(|line| line.ends_with(" #1")));
    stop(node).await;
    next.is_sound();
}

#[tokio::test(start_paused = true)]
async fn a_start_finishes_a_resume_that_had_made_no_row_due() {
    let world = World::new(&[1]);
    let node = world.start().await;
    admin(&node).set_paused(of_s0(""), true).await.unwrap();
    world.send_many(&node, 0, "acme", 3).await;
    secs(5).await;
    let (mut batch, key) = (Batch::default(), PauseKey { source_id: "s0", sink_id: "" });
    batch.put(Cf::Default, &key.encode(), &Pause { is_resuming: true, at_ms: 0 }.encode());
    world.write(&node, batch).await;
    stop(node).await;

    let next = world.next_life(&[vec![HTTP]]);
    let node = next.start().await;
    secs(5).await;
    assert_eq!((attempts(&next), has_pause_rows(&next)), (vec![3], false));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_pause_lets_running_attempts_finish_and_holds_the_queued_rows() {
    let mut world = World::new(&[1]);
    world.dispatch.sink_concurrency = Some(2);
    world.probe().script.slow(Duration::from_millis(500));
    let node = world.start().await;
    world.send_many(&node, 0, "acme", 10).await;
    millis(100).await;
    let filter =
        DeliveryFilter { state: Some(DeliveryStatus::Inflight), ..DeliveryFilter::default() };
    let claimed = json!(admin(&node).deliveries(filter, None, 100).await.unwrap());
    assert_eq!(claimed["deliveries"].as_array().unwrap().len(), 10);
    admin(&node).set_paused(of_s0("http:0"), true).await.unwrap();
    secs(60).await;
    assert_eq!((attempts(&world), world.hooks(), world.count(Field::Inflight)), (vec![2], 8, 0));
    stop(node).await;
    world.is_sound();
}

#[tokio::test(start_paused = true)]
async fn lane_members_are_pending_and_keep_their_order_through_a_pause() {
    let world = by_source();
    world.probe().script.answer([Outcome::RetryAfter { ms: 600_000, reason: "later".to_owned() }]);
    let node = world.start().await;
    world.send_all(&node, &["a", "b", "c"]).await;
    secs(5).await;
    let admin = admin(&node);
    let listed = json!(admin.deliveries(DeliveryFilter::default(), None, 10).await.unwrap());
    assert_eq!(
        fields(&listed["deliveries"], &["state", "attempts", "held_by"]),
        json!([["scheduled", 1, null], ["pending", 0, "lane"], ["pending", 0, "lane"]])
    );
    assert_eq!(admin.counter(Field::Pending), Ok(2));
    assert_eq!(admin.tenant_queue("acme").await.unwrap().counters.pending, 2);

    admin.set_paused(of_s0(""), true).await.unwrap();
    secs(700).await;
    assert_eq!(world.probe().attempts(), ["a #1"]);
    admin.set_paused(of_s0(""), false).await.unwrap();
    secs(5).await;
    assert_eq!(world.probe().attempts(), ["a #1", "a #2", "b #1", "c #1"]);
    stop(node).await;
    world.is_sound();
}

#[tokio::test(start_paused = true)]
async fn the_cursor_lists_each_row_once_while_rows_are_rescheduled_and_hooks_arrive() {
    let mut world = failing(&[2]);
    world.dispatch.breaker_failures = 0;
    let node = world.start().await;
    for tenant in ["blue", "acme"] {
        world.send_many(&node, 0, tenant, 700).await;
    }
    secs(5).await;
    let filter = DeliveryFilter {
        state: Some(DeliveryStatus::Scheduled),
        tenant_id: Some("acme".to_owned()),
        ..DeliveryFilter::default()
    };
    let (mut listed, mut cursor) = (Vec::new(), None);
    loop {
        let page = json!(admin(&node).deliveries(filter.clone(), cursor, 333).await.unwrap());
        let rows = page["deliveries"].as_array().unwrap().iter();
        listed.extend(rows.map(|row| (row["seq"].as_u64().unwrap(), row["sink"].to_string())));
        let Some(next) = page["next_cursor"].as_str() else { break };
        cursor = Some(next.parse().unwrap());
        world.send(&node, "later").await;
        admin(&node).retry(retry_step("http:0", None)).await.unwrap();
        secs(5).await;
    }
    assert_eq!((listed.len(), listed.iter().collect::<BTreeSet<_>>().len()), (1_400, 1_400));
    assert!(listed.is_sorted() && listed[0].0 == 701);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn times_follow_the_correction_of_a_clock_that_was_ahead_at_the_start() {
    const YEAR_MS: i64 = 365 * 86_400_000;
    let world = World::new(&[1]);
    world.clock.step_ms(YEAR_MS);
    let node = world.start().await;
    world.clock.jump_ms(-YEAR_MS);
    let now_ms = world.clock.now_ms();
    let later = Outcome::RetryAfter { ms: 60_000, reason: "later".to_owned() };
    world.probe().script.answer([Outcome::Permanent("no".to_owned()), later]);
    world.send(&node, "dead").await;
    world.send(&node, "retried").await;
    secs(1).await;
    let (admin, seconds) = (admin(&node), |ms: u64| (ms + 500 - now_ms) / 1_000);
    let retried = json!(admin.deliveries_of(Seq(2)).await.unwrap());
    let sinks = json!(admin.sinks(None, None).await.unwrap());
    let shown = [&retried[0]["next_attempt_at"], &sinks["sinks"][0]["last_error_at"]];
    assert_eq!(shown.map(|ms| seconds(ms.as_u64().unwrap())), [60, 0]);
    assert_eq!(seconds(world.rows()[0].at_ms), 0, "the dead letter");
    stop(node).await;
}
