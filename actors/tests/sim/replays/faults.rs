//! Failed commits, failed writes to the pen, and an unavailable or corrupt archive.

use std::time::Duration;

use ankusa_actors::model::failure::FailureClass::IoError;
use ankusa_actors::ports::sim::{BlobFault, Fault, SimOp};
use ankusa_actors::ports::{BlobError, BlobVerb};
use serde_json::{Value, json};

use super::{NEW, OLD, PLAIN, World, bodies, counts, status};
use crate::common::{millis, secs};

/// Runs a job whose first commit reaches the disk, but fails and is fenced.
async fn run_fenced(world: &World, request: &Value) -> String {
    let id = world.start(request).await;
    world.bench.disk.fail(Fault::sync_landed(IoError));
    assert_eq!(world.ended(&id).await["state"], "done");
    assert!(world.node().addresses().ledger.totals().fences > 0);
    id
}

#[tokio::test(start_paused = true)]
async fn a_fenced_release_loses_no_hook() {
    // Without the role storage, only its rows distinguish a released hook, which holds its dedupe key, from a copy.
    for has_storage in [true, false] {
        let mut world = World::with(|bench| bench.settings.roles.storage = has_storage).await;
        world.send("a", NEW, &bodies("held", 5), 202).await;
        world.rotate().await;
        let id = run_fenced(&world, &json!({"kind": "quarantine"})).await;
        assert_eq!((world.replayed(PLAIN, &id), world.pen()), (bodies("held", 5), Vec::new()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_fenced_copy_leaves_the_dedupe_key_of_its_original() {
    let world = World::new().await;
    let hooks = bodies("archived", 5);
    let id = run_fenced(&world, &world.archive("a", &hooks).await).await;
    assert_eq!(world.replayed(PLAIN, &id), hooks);
    for body in &hooks {
        assert!(world.is_duplicate(body).await, "{body}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_cursor_does_not_pass_a_copy_that_a_crash_of_the_writer_fenced() {
    let world = World::new().await;
    let hooks = bodies("archived", 5);
    let id = world.start(&world.archive("a", &hooks).await).await;
    // The copies are applied, and their fsync hangs for longer than the queue's drain.
    world.bench.disk.slow(SimOp::Sync, Duration::from_secs(30));
    for _ in 0..10_000 {
        if world.node().addresses().ledger.open_groups() > 0 {
            break;
        }
        millis(10).await;
    }
    assert!(world.node().addresses().board.crash("writer"));
    millis(100).await;
    world.bench.disk.heal();
    world.ended(&id).await;
    assert!(world.node().addresses().ledger.totals().fences > 0);
    assert_eq!(world.replayed(PLAIN, &id), hooks);
}

#[tokio::test(start_paused = true)]
async fn a_hook_whose_write_to_the_pen_fails_is_not_released() {
    let world = World::new().await;
    world.send("b", NEW, &bodies("held", 1), 202).await;
    let id = world.start(&json!({"kind": "quarantine", "source_id": "b", "force": true})).await;
    // The job's first step falls between the failed write and its fence. An earlier clock puts the hook into its range.
    millis(180).await;
    world.bench.clock.step_ms(-1_000);
    world.bench.disk.fail(Fault::apply_landed(IoError));
    let sent = world.sending("b", NEW, "rejected-0");
    millis(30).await;
    assert_eq!(world.pen().len(), 2);
    assert_eq!(status(&sent.await.unwrap()), 503);
    world.ended(&id).await;
    assert_eq!(world.replayed(PLAIN, &id), bodies("held", 1));
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_segment_is_counted_and_the_others_are_replayed() {
    let world = World::new().await;
    let (from, hooks) = (world.now_ms(), bodies("archived", 12));
    for segment in hooks.chunks(3) {
        world.archive("b", segment).await;
    }
    let keys: Vec<String> =
        world.blob.keys().into_iter().filter(|it| it.ends_with(".seg")).collect();
    let mut flipped = world.blob.objects()[&keys[0]].to_vec();
    let in_first_hook = flipped.windows(4).position(|it| it == b"body").unwrap();
    flipped[in_first_hook] ^= 1;
    world.blob.plant(&keys[0], flipped);
    // An intact segment under the wrong key differs only from the digest in the catalogue.
    world.blob.plant(&keys[2], world.blob.objects()[&keys[1]].to_vec());
    let job = world.run(&json!({"kind": "archive", "from": from, "to": "2s"})).await;
    assert_eq!((&job["state"], counts(&job)), (&json!("done"), [8, 4, 16, 0]));
    assert_eq!((&job["skipped_by"], &job["scanned"]), (&json!({"corrupt_segment": 4}), &json!(12)));
    assert!(job["error"].as_str().unwrap().contains(&keys[2]), "{job}");
    let replayed = world.replayed(PLAIN, job["id"].as_str().unwrap());
    assert_eq!(replayed, [&hooks[1..6], &hooks[9..]].concat());
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_the_bucket_and_for_hooks_that_are_not_archived_yet() {
    let world = World::new().await;
    let down = |verb| BlobFault::refuse(verb, BlobError::Deadline).until_healed();
    let older = world.archive("b", &bodies("older", 2)).await;
    world.blob.fail(down(BlobVerb::PutIfAbsent));
    let from = world.now_ms();
    world.send("b", OLD, &bodies("late", 3), 201).await;
    secs(5).await;
    assert_eq!(counts(&world.run(&older).await), [2, 0, 4, 0], "failed writes do not block it");

    let id = world.start(&json!({"kind": "archive", "from": from, "to": "2s"})).await;
    secs(20).await;
    let job = world.job(&id);
    assert_eq!((&job["state"], counts(&job)), (&json!("running"), [0; 4]));
    assert!(job["waiting"].as_str().unwrap().starts_with("error: object store"), "{job}");
    world.blob.heal();
    assert_eq!(world.ended(&id).await["waiting"], Value::Null);
    assert_eq!(world.replayed(PLAIN, &id), bodies("late", 3));
}
