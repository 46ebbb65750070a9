//! Archive jobs over many small segments in a distant bucket.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;

use super::{OLD, ORDERED, PLAIN, World, bodies, body, lane};
use crate::common::{millis, secs};

/// Archives each hook in its own segment. Returns the request for a job.
async fn distant(world: &World, hooks: &[String], rate: u64) -> Value {
    let from = world.now_ms();
    for hook in hooks.chunks(1) {
        world.send("b", OLD, hook, 201).await;
        world.node().addresses().archive.flush(&watch::Sender::default()).await.unwrap();
    }
    secs(3).await;
    world.blob.slow(Duration::from_millis(60));
    json!({"kind": "archive", "from": from, "to": "2s", "rate": rate})
}

#[tokio::test(start_paused = true)]
async fn a_job_reaches_its_rate_and_keeps_its_order_across_a_pause() {
    let (world, hooks) = (World::new().await, bodies("archived", 400));
    let id = world.start(&distant(&world, &hooks, 200).await).await;
    millis(1_700).await;
    let moved = world.set_state(&id, "paused").await["moved"].as_u64().unwrap();
    assert!((280..=301).contains(&moved), "{moved}");
    secs(5).await;
    assert_eq!(world.replayed(PLAIN, &id).len() as u64, moved);
    world.set_state(&id, "running").await;
    assert_eq!(world.ended(&id).await["scanned"], 400);
    assert_eq!(world.replayed(PLAIN, &id), hooks);
    let ordered = world.attempts(ORDERED, &id);
    assert!(ordered.iter().map(|it| body(&it.envelope)).filter(|it| lane(it) == '0').is_sorted());
}
