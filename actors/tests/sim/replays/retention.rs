//! Retention keeps what a live job still needs, and deletes it once the job has ended.

use ankusa_actors::model::cf::Cf;
use ankusa_actors::ports::Outcome;
use serde_json::json;

use super::{NEW, PLAIN, World, bodies, counts};
use crate::common::{Bench, secs};

fn keep_one_day(bench: &mut Bench) {
    bench.settings.quarantine.retention_days = Some(1);
    bench.options.dlq.retention_days = Some(1);
    bench.options.archive.as_mut().unwrap().config.retention_days = Some(1);
}

/// Moves the clock two days ahead, and waits until every kind of retention has run.
async fn expire(world: &World) {
    world.bench.clock.step_ms(2 * 86_400_000);
    secs(3_700).await;
}

#[tokio::test(start_paused = true)]
async fn a_paused_job_keeps_its_dead_letters_segments_and_quarantined_hooks() {
    let mut world = World::with(keep_one_day).await;
    world.archive("a", &bodies("earlier", 1)).await;
    let range = world.archive("a", &bodies("archived", 2)).await;
    for source in ["a", "b"] {
        world.dead_letter(source, &bodies("dead", 2)).await;
        world.send(source, NEW, &bodies(source, 2), 202).await;
    }
    world.rotate().await;
    let mut jobs = Vec::new();
    for request in [
        json!({"kind": "dlq", "source_id": "a"}),
        range,
        json!({"kind": "quarantine", "source_id": "a"}),
    ] {
        jobs.push(world.start(&request).await);
        world.set_state(jobs.last().unwrap(), "paused").await;
    }
    let segments = world.bench.rows(Cf::Archive);
    expire(&world).await;
    assert_eq!(world.pen(), bodies("a", 2));
    assert_eq!(world.bench.rows(Cf::Deliveries), 4);
    assert!(world.bench.rows(Cf::Archive) >= segments - 1);
    let first = world.blob.keys().into_iter().find(|key| key.ends_with(".seg")).unwrap();
    assert!(first.contains("00002-"), "only the segment before the range is deleted: {first}");

    for (id, name) in jobs.iter().zip(["dead", "archived", "a"]) {
        world.set_state(id, "running").await;
        world.ended(id).await;
        assert_eq!(world.replayed(PLAIN, id), bodies(name, 2));
    }
    expire(&world).await;
    assert_eq!(world.bench.rows(Cf::Archive), 0);
}

#[tokio::test(start_paused = true)]
async fn the_dead_letter_of_a_copy_can_be_evicted() {
    let world = World::new().await;
    let range = world.archive("a", &bodies("archived", 3)).await;
    world.answer(&Outcome::Permanent("no".to_owned()));
    assert_eq!(counts(&world.run(&range).await), [3, 0, 0, 6]);
    let purged = world.admin().purge_dlq(Default::default()).await.unwrap();
    assert_eq!((purged.deleted, purged.unarchived), (6, 0));
}
