//! The other users of the Writer in dual mode: replays and erases.

use std::sync::Arc;

use ankusa_actors::api::tenants::EraseState;
use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::model::ids::Seq;
use ankusa_actors::ports::sim::SimBlob;
use ankusa_actors::queue::{CommitAnswer, NewHook};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::{World, numbered};
use crate::common::jobs::JsonJobs;
use crate::common::{EPOCH_MS, secs};

impl World {
    pub(super) async fn replay(&self, request: Value) -> Value {
        let (job, _) = self.admin().start_job(&request).await.unwrap();
        secs(10).await;
        self.admin().job(job["id"].as_str().unwrap()).unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn an_archive_replay_needs_no_log() {
    let world = World::with(|bench, _| {
        bench.settings.roles.storage = true;
        let (blob, config) = (SimBlob::empty(), ArchiveConfig::default());
        bench.options.archive = Some(ArchiveSetup { blob, config });
    })
    .await;
    world.accept("a").await;
    world.node().addresses().archive.flush(&watch::Sender::default()).await.unwrap();
    world.log.stop();
    secs(60).await;
    let job =
        world.replay(json!({"kind": "archive", "from": EPOCH_MS, "to": EPOCH_MS + 10_000})).await;
    assert_eq!((&job["state"], &job["moved"]), (&json!("done"), &json!(1)), "{job}");
    world.heal().await;
    assert_eq!(world.delivered(), ["a", "a"]);
    assert_eq!((world.logged(), world.stored_marks().watermark), (numbered(&["a"]), Seq(2)));
}

#[tokio::test(start_paused = true)]
async fn a_hook_without_an_obligation_has_no_record() {
    let world = World::new().await;
    let hook = NewHook { sinks: Arc::from([]), ..world.hook("nobody's") };
    assert_eq!(world.bench.send(world.node(), hook).await, CommitAnswer::Committed(Seq(1)));
    assert_eq!(world.logged(), []);
}

#[tokio::test(start_paused = true)]
async fn an_erase_neither_waits_for_a_carried_hook_nor_is_undone_by_it() {
    let world = World::new().await;
    world.lose_to_a_full_disk("key+erased").await;
    assert!(world.admin().erase_tenant("acme").await.unwrap());
    secs(60).await;
    assert_eq!(world.admin().erase_status("acme").unwrap().unwrap().state, EraseState::Erased);
    world.heal().await;
    assert_eq!((world.delivered(), world.bench.stored()), (vec![], vec![]));
    world.accept("key+new").await;
}
