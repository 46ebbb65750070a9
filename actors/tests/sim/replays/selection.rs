//! A job's selection while the sinks or the clock change.

use std::sync::Arc;

use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::ports::sim::{BlobFault, SimSink};
use ankusa_actors::ports::{BlobError, BlobVerb, Delivery, Outcome, Sink};
use async_trait::async_trait;
use serde_json::json;

use super::{OLD, World, bodies, counts};
use crate::common::jobs::JsonJobs;
use crate::common::{HTTP, millis, secs};

struct Named(&'static str, Arc<SimSink>);

#[async_trait]
impl Sink for Named {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    fn name(&self) -> Option<&str> {
        Some(self.0)
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        self.1.deliver(delivery).await
    }
}

/// Restarts with these sinks, each given as its name and its index in `world.sinks`.
async fn set_sinks(world: &mut World, sinks: [(&'static str, usize); 2]) {
    let sinks = sinks
        .map(|(name, at)| Arc::new(Named(name, Arc::clone(&world.sinks[at]))) as Arc<dyn Sink>);
    world.set_sources(&[OLD], |source| source.sinks = sinks.to_vec());
    world.restart().await;
}

#[tokio::test(start_paused = true)]
async fn a_job_pauses_without_its_sink_and_follows_it_to_another_position() {
    for mut request in [json!({"kind": "dlq"}), json!({"kind": "archive", "from": 0, "to": "now"})]
    {
        let mut world = World::new().await;
        set_sinks(&mut world, [("billing", 0), ("search", 1)]).await;
        world.dead_letter("a", &bodies("dead", 3)).await;
        request["source_id"] = json!("a");
        request["sinks"] = json!(["http:1", "search", 1]);
        let id = world.start(&request).await;
        assert_eq!(world.set_state(&id, "paused").await["filter"]["sinks"], json!(["search"]));
        set_sinks(&mut world, [("billing", 0), ("renamed", 1)]).await;
        world.set_state(&id, "running").await;
        secs(5).await;
        let job = world.admin().job(&id).unwrap();
        assert_eq!((&job["state"], &job["skipped"]), (&json!("paused"), &json!(0)));
        set_sinks(&mut world, [("search", 1), ("billing", 0)]).await;
        world.set_state(&id, "running").await;
        world.ended(&id).await;
        assert_eq!([0, 1].map(|at| world.replayed(at, &id)), [vec![], bodies("dead", 3)]);
    }
}

#[tokio::test(start_paused = true)]
async fn the_dead_letters_of_a_renamed_sink_are_counted_as_skipped() {
    let mut world = World::new().await;
    set_sinks(&mut world, [("billing", 0), ("old", 1)]).await;
    world.dead_letter("a", &bodies("dead", 3)).await;
    set_sinks(&mut world, [("billing", 0), ("new", 1)]).await;
    let job = world.run(&json!({"kind": "dlq", "source_id": "a", "sinks": ["new"]})).await;
    assert_eq!((counts(&job), &job["skipped_by"]), ([0, 3, 0, 0], &json!({"no_sink": 3})));
    let replay =
        world.admin().replay(ReplayStep::of(Selection::of_sink("a", "new"))).await.unwrap();
    assert_eq!(json!(replay.replayed), json!({"moved": 0, "skipped": 3}));
}

#[tokio::test(start_paused = true)]
async fn an_open_archive_job_ends_at_its_creation_and_is_created_once() {
    for to in [json!("now"), json!("2099-01-01")] {
        let world = World::new().await;
        world.send("b", OLD, &bodies("before", 2), 201).await;
        let request = json!({"kind": "archive", "from": 0, "to": to});
        let id = world.start(&request).await;
        millis(5).await;
        world.send("b", OLD, &bodies("after", 2), 201).await;
        assert_eq!(world.start(&request).await, id);
        world.ended(&id).await;
        assert_eq!(world.replayed(0, &id), bodies("before", 2));
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_archive_job_includes_the_hooks_from_before_a_step_back_of_the_clock() {
    let world = World::new().await;
    world.bench.clock.step_ms(600_000);
    world.send("b", OLD, &bodies("ahead", 2), 201).await;
    world.bench.clock.step_ms(-600_000);
    let past = json!({"kind": "archive", "from": 0, "to": world.now_ms()});
    assert_eq!(world.run(&past).await["moved"], 0);
    assert_eq!(world.run(&json!({"kind": "archive", "from": 0, "to": "now"})).await["moved"], 2);
}

#[tokio::test(start_paused = true)]
async fn an_open_archive_job_waits_for_the_bucket_after_a_step_back_of_the_clock() {
    let world = World::new().await;
    world.blob.fail(BlobFault::refuse(BlobVerb::PutIfAbsent, BlobError::Deadline).until_healed());
    world.bench.clock.step_ms(10_000);
    world.send("b", OLD, &bodies("ahead", 2), 201).await;
    world.bench.clock.step_ms(-10_000);
    let id = world.start(&json!({"kind": "archive", "from": 0, "to": "now"})).await;
    secs(20).await;
    world.blob.heal();
    world.ended(&id).await;
    assert_eq!(world.replayed(0, &id), bodies("ahead", 2));
}

#[tokio::test(start_paused = true)]
async fn an_open_archive_job_omits_later_hooks_with_earlier_times() {
    let world = World::new().await;
    world.bench.clock.step_ms(600_000);
    world.send("b", OLD, &bodies("ahead", 2), 201).await;
    let id = world.start(&json!({"kind": "archive", "from": 0, "to": "now"})).await;
    world.set_state(&id, "paused").await;
    world.bench.clock.step_ms(-600_000);
    // The first of these share a segment with the job's hooks.
    for name in ["same", "next"] {
        world.archive("b", &bodies(name, 2)).await;
    }
    world.set_state(&id, "running").await;
    assert_eq!(world.ended(&id).await["scanned"], 4);
    assert_eq!(world.replayed(0, &id), bodies("ahead", 2));
}
