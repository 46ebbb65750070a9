//! Giving up, corrupt rows, the start of an incarnation, and replay jobs.

use std::sync::Arc;

use ankusa_actors::admin::Admin;
use ankusa_actors::model::audit::Entry;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::keys::{
    META_INCARNATION, META_INCARNATION_PENDING, erase_progress_key, erased_key, u64_value,
};
use ankusa_actors::ports::sim::{SimDisk, SimSink};
use ankusa_actors::ports::{Clock, Lane, Outcome, Sink};
use serde_json::{Value, json};

use super::{Verb, World, change, event_of};
use crate::common::jobs::JsonJobs;
use crate::common::{Bench, HTTP, millis, secs};

async fn start<const N: usize>() -> (World, [Arc<SimSink>; N]) {
    let (mut bench, sinks) =
        (Bench::default(), [(); N].map(|()| Arc::new(SimSink::new(HTTP, "http"))));
    (bench.settings.dispatch.retry.max_attempts, bench.settings.dispatch.retry.jitter) = (8, false);
    let list = sinks.iter().map(|sink| Arc::clone(sink) as Arc<dyn Sink>).collect();
    (World::new(bench, list).await, sinks)
}

fn down() -> Outcome {
    Outcome::Retry("down".to_owned())
}

/// The subject of every attempt.
fn subjects(sink: &SimSink) -> Vec<String> {
    let events = sink.deliveries().iter().map(event_of).collect::<Vec<_>>();
    events.iter().map(|event| event["subject"].as_str().unwrap().to_owned()).collect()
}

impl World {
    fn admin(&self) -> Admin {
        self.process.node().handles().admin.clone()
    }

    async fn create(&self, ids: &[&str]) {
        for id in ids {
            assert!(change(&self.addresses().sources, Verb::Create, id).await, "{id}");
            millis(10).await;
        }
    }

    async fn put(&self, key: &[u8], value: &[u8]) {
        let mut batch = Batch::default();
        batch.put(Cf::Default, key, value);
        self.addresses().store.apply_synced(batch, Lane::Background).await.unwrap();
    }

    async fn restart(&mut self) -> Result<(), String> {
        self.end(SimDisk::cut_power).await;
        self.boot().await
    }

    /// Starts a lifecycle job, and returns its id.
    async fn replay(&self, mut request: Value) -> String {
        request["kind"] = json!("lifecycle");
        let (job, _) = self.admin().start_job(&request).await.unwrap();
        job["id"].as_str().unwrap().to_owned()
    }

    fn job<const N: usize>(&self, id: &str, fields: [&str; N]) -> Value {
        let job = self.admin().job(id).unwrap();
        fields.iter().map(|name| job[*name].clone()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn each_event_is_retried_until_the_time_limit() {
    let (mut bench, sink) = (Bench::default(), Arc::new(SimSink::new(HTTP, "http")));
    (bench.settings.dispatch.retry.max_elapsed_ms, bench.settings.dispatch.retry.jitter) =
        (Some(250), false);
    sink.answer(vec![down(); 8]);
    let world = World::new(bench, vec![Arc::clone(&sink) as Arc<dyn Sink>]).await;
    world.create(&["acme.a", "acme.b"]).await;
    secs(20).await;
    assert_eq!(subjects(&sink), [["acme.a"; 3], ["acme.b"; 3]].concat());
}

#[tokio::test(start_paused = true)]
async fn a_failing_sink_delays_later_events_until_it_gives_up() {
    let (world, [healthy, failing]) = start().await;
    failing.answer(vec![down(); 8]);
    failing.answer([Outcome::Permanent("gone".to_owned())]);
    world.create(&["acme.a", "acme.b", "acme.c"]).await;
    secs(2).await;
    let status = json!(world.admin().status())["lifecycle"].take();
    assert_eq!(subjects(&healthy), ["acme.a"]);
    assert_eq!(
        json!([status["backlog"], status["sinks"]["http:1"]["last_error"]]),
        json!([3, "down"])
    );
    assert!(status["lag_ms"].as_u64().unwrap() >= 2_000, "{status}");

    secs(20).await;
    assert_eq!(subjects(&healthy), ["acme.a", "acme.b", "acme.c"]);
    assert_eq!(subjects(&failing), [vec!["acme.a"; 8], vec!["acme.b", "acme.c"]].concat());
    let status = json!(world.admin().status())["lifecycle"].take();
    let recovered =
        json!({"delivered": 1, "dropped": 2, "consecutive_failures": 0, "last_error": null});
    assert_eq!(
        json!([status["backlog"], status["lag_ms"], status["sinks"]["http:1"]]),
        json!([0, 0, recovered])
    );
}

#[tokio::test(start_paused = true)]
async fn rows_without_an_event_and_unreadable_events_are_passed() {
    let (world, [sink]) = start().await;
    let audit = &world.addresses().audit;
    sink.answer([down()]);
    world.create(&["acme.a", "acme.lost"]).await;
    assert_eq!(audit.delete_entities(vec![2]).await.unwrap(), 1);
    let entries: Vec<_> = (0..500).map(|_| Entry::new("dlq.purge", "dlq")).collect();
    audit.commit(Batch::default(), entries).await.unwrap();
    world.create(&["acme.b"]).await;
    secs(1).await;
    assert_eq!(
        (subjects(&sink).join(" "), audit.backlog().unwrap()),
        ("acme.a acme.a acme.b".into(), 0)
    );
    let events = world.bench.events.lines();
    assert_eq!(events.iter().filter(|line| line.contains("Lifecycle(Unreadable")).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn without_an_enabled_sink_the_cursor_still_advances() {
    let (world, []) = start().await;
    world.create(&["acme.a", "acme.b"]).await;
    assert_eq!(world.addresses().lifecycle.status().cursor, Some(2));
}

#[tokio::test(start_paused = true)]
async fn a_restore_is_announced_once_after_the_waiting_events_and_before_any_change() {
    let (mut world, [sink]) = start().await;
    sink.answer([down()]);
    world.create(&["acme.waiting"]).await;
    world.put(META_INCARNATION_PENDING, b"second").await;
    world.restart().await.unwrap();
    world.create(&["acme.new"]).await;
    world.restart().await.unwrap();
    secs(2).await;
    assert_eq!(subjects(&sink), ["acme.waiting", "acme.waiting", "test", "acme.new"]);
    let events: Vec<_> = sink.deliveries().iter().map(event_of).collect();
    assert_eq!(events[0], events[1]);
    assert_eq!(events[2]["data"], json!({"incarnation": "second", "restored_sequence": 1}));
    assert_eq!(world.addresses().lifecycle.status().incarnation.as_deref(), Some("second"));

    world.put(META_INCARNATION, b"[{").await;
    assert!(world.restart().await.unwrap_err().contains("bad_incarnation"));
}

#[tokio::test(start_paused = true)]
async fn a_replay_sends_the_selected_events_under_their_ids_except_those_of_erased_tenants() {
    let (mut world, [sink]) = start().await;
    world.bench.stays_sound = false;
    world.create(&["acme.old"]).await;
    let since = world.bench.clock.now_ms();
    world.create(&["acme.a", "gone.a", "closing.a", "acme.b"]).await;
    let erased =
        Entry::new("tenant.delete", "gone").tenant("gone").entity(json!({"tenant": "gone"}));
    world.put(&erased_key("gone"), &u64_value(world.bench.clock.now_ms())).await;
    world.addresses().audit.commit(Batch::default(), [erased]).await.unwrap();
    millis(10).await;
    world.create(&["gone.again"]).await;
    world.put(&erase_progress_key("closing"), b"x").await;

    let id = world.replay(json!({"since": since})).await;
    secs(2).await;
    assert_eq!(subjects(&sink)[7..], ["acme.a", "acme.b", "gone", "gone.again"]);
    let job = world.job(&id, ["state", "moved", "delivered", "skipped_by"]);
    assert_eq!(job, json!(["done", 4, 4, {"tenant_erased": 2}]));
    let sent = sink.deliveries();
    let mut original = event_of(&sent[1]);
    original["replayid"] = json!(id);
    assert_eq!((event_of(&sent[7]), sent[7].replay_id.clone()), (original, Some(id)));

    world.replay(json!({"tenant": "acme", "until": since - 1})).await;
    secs(2).await;
    assert_eq!(subjects(&sink)[11..], ["acme.old"]);
}

#[tokio::test(start_paused = true)]
async fn an_erase_is_announced_last_and_deletes_the_jobs_that_name_the_tenant() {
    let (world, [sink]) = start().await;
    world.create(&["acme.a"]).await;
    let id = world.replay(json!({"tenant": "acme"})).await;
    secs(1).await;
    assert!(world.admin().erase_tenant("acme").await.unwrap());
    secs(30).await;
    assert!(world.admin().job(&id).is_err());
    world.replay(json!({})).await;
    secs(1).await;
    let types: Vec<_> =
        sink.deliveries().iter().map(|sent| event_of(sent)["type"].take()).collect();
    let expected =
        ["source.created", "source.created", "source.deleted", "tenant.deleted", "tenant.deleted"];
    assert_eq!(types, expected.map(|kind| format!("io.ankusa.{kind}")));
}

#[tokio::test(start_paused = true)]
async fn a_replay_follows_its_rate_yields_to_new_events_and_survives_crashes() {
    let (mut world, [sink]) = start().await;
    let ids: Vec<String> = (0..20).map(|n| format!("acme.s{n:02}")).collect();
    world.create(&ids.iter().map(String::as_str).collect::<Vec<_>>()).await;
    let id = world.replay(json!({"rate": 2})).await;
    secs(2).await;
    assert!((23..=25).contains(&subjects(&sink).len()), "{:?}", subjects(&sink));

    // While a new event is being retried, no replayed one is sent.
    sink.answer(vec![down(); 5]);
    world.create(&["acme.new"]).await;
    secs(2).await;
    assert_eq!(world.job(&id, ["waiting"]), json!(["lag"]));
    secs(2).await;
    let sent = subjects(&sink);
    let first = sent.iter().position(|subject| subject == "acme.new").unwrap();
    assert_eq!(sent[first..first + 6], ["acme.new"; 6]);

    sink.slow(std::time::Duration::from_secs(1));
    secs(1).await;
    assert!(world.addresses().board.crash("lifecycle"));
    secs(4).await;
    world.restart().await.unwrap();
    secs(60).await;
    let replayed = sink.deliveries().into_iter().filter(|sent| sent.replay_id.is_some());
    let mut first = Vec::new();
    for subject in replayed.map(|sent| event_of(&sent)["subject"].as_str().unwrap().to_owned()) {
        if !first.contains(&subject) {
            first.push(subject);
        }
    }
    assert_eq!((first, world.job(&id, ["state", "moved"])), (ids, json!(["done", 20])));
}

#[tokio::test(start_paused = true)]
async fn a_replay_makes_three_attempts_and_pauses_itself_if_they_keep_failing() {
    let (world, [sink]) = start().await;
    let entry = |_| Entry::new("route.create", "r").entity(json!({}));
    world
        .addresses()
        .audit
        .commit(Batch::default(), (0..120).map(entry).collect::<Vec<_>>())
        .await
        .unwrap();
    secs(1).await;
    sink.answer_otherwise(Outcome::RetryAfter { ms: 3_600_000, reason: "busy".to_owned() });
    let id = world.replay(json!({})).await;
    secs(1_300).await;
    assert_eq!(world.job(&id, ["state", "delivered", "dead"]), json!(["paused", 0, 100]));
    // The event that was in flight at the pause finishes.
    assert_eq!(subjects(&sink).len(), 120 + 101 * 3);
}
