//! Quarantined hooks in the intake log.

use std::sync::Arc;

use ankusa_actors::edge::QuarantinePurgeStep;
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass::IoError;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::intake::Producer;
use ankusa_actors::model::source::OnVerifyFailure;
use ankusa_actors::model::value_version::ValueVersion;
use ankusa_actors::model::verify::VerifySpec;
use ankusa_actors::ports::sim::{Fault, LogFault, SimDisk};
use ankusa_actors::sources::Source;
use serde_json::{Value, from_value, json};

use super::{NODE, World};
use crate::common::{HTTP, open_source, secs};

impl World {
    /// A node whose source `strict` quarantines every hook.
    async fn strict() -> Self {
        let mut world = Self::new().await;
        world.stop().await;
        let verify: VerifySpec = from_value(json!({"type": "github", "secret": "s"})).unwrap();
        let strict = Source {
            verifier: verify.build().unwrap(),
            on_verify_failure: OnVerifyFailure::Quarantine,
            sinks: vec![world.sink.clone()],
            ..open_source("strict", "default", &[HTTP])
        };
        world.bench.sources = Arc::new([strict].into_iter().collect());
        world.boot().await;
        world
    }

    /// Returns the status of the response, if there is one.
    async fn forge(&self, body: &'static str) -> Option<u16> {
        let (status, durability) = self.post("strict", body).await;
        assert_eq!(durability, "fsync+log");
        status
    }

    async fn pen(&self) -> Value {
        json!(self.admin().quarantine(&Selection::default(), 100).await.unwrap().entries)
    }

    async fn release_all(&self) -> Value {
        self.replay(json!({"kind": "quarantine", "source_id": "strict", "force": true})).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_quarantined_hook_survives_its_host_unless_it_was_released() {
    let mut world = World::strict().await;
    let backup = world.checkpoint();
    assert_eq!(world.forge("released").await, Some(202));
    secs(1).await;
    world.release_all().await;
    assert_eq!(world.forge("held").await, Some(202));
    let pen = world.pen().await;
    world.lose_host(Some(&backup)).await;
    world.boot().await;
    secs(1).await;
    assert_eq!((world.pen().await, pen.as_array().unwrap().len()), (pen.clone(), 1));
    assert_eq!(world.delivered(), ["released", "released"]);

    world.admin().purge_quarantine(QuarantinePurgeStep::default()).await.unwrap();
    world.end(SimDisk::kill).await;
    world.boot().await;
    assert_eq!(world.pen().await, json!([]));
}

#[tokio::test(start_paused = true)]
async fn a_202_waits_for_the_record_and_a_503_has_none() {
    let world = World::strict().await;
    world.bench.disk.fail(Fault::sync_landed(IoError));
    assert_eq!(world.forge("fenced").await, Some(503));
    world.heal().await;
    world.log.fail_once(LogFault::Hang);
    assert_eq!(world.forge("unconfirmed").await, None);
    world.log.stop();
    secs(2).await;
    assert_eq!(world.forge("rejected").await, Some(503));
    assert_eq!((world.log.records(0).len(), world.pen().await.as_array().unwrap().len()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_release_succeeds_while_the_log_is_down() {
    let world = World::strict().await;
    world.forge("held").await;
    world.log.stop();
    secs(2).await;
    let job = world.release_all().await;
    assert_eq!((&job["state"], &job["moved"]), (&json!("done"), &json!(1)));
    assert_eq!((world.delivered(), world.bench.rows(Cf::Quarantine)), (vec!["held".to_owned()], 0));
    world.heal().await;
    assert_eq!(world.log.records(0)[1].1.decode().unwrap().envelope.body, "held");
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_another_process_quarantined_enters_the_pen_once() {
    let world = World::strict().await;
    let value = world.hook("foreign").envelope.encode(ValueVersion::V0).into();
    let record = Producer::new(NODE, "0").quarantined(Seq(1), "no_match", value).unwrap();
    for _ in 0..2 {
        world.log.append(0, record.clone());
        secs(4).await;
    }
    let (size, pen) = (world.node().addresses().quarantine.size().unwrap(), world.pen().await);
    assert_eq!((size.entries, &pen[0]["size"]), (1, &json!(size.bytes)));
    assert_eq!(pen[0]["reason"], ":no_match");
}

#[tokio::test(start_paused = true)]
async fn with_accept_a_hook_is_quarantined_without_the_log_and_a_power_cut_does_not_forget_that() {
    let mut world = World::strict().await;
    world.stop().await;
    world.bench.options.accepts_without_log = true;
    world.boot().await;
    world.log.fail_until_healed(LogFault::Hang);
    assert_eq!(world.post("strict", "held").await, (Some(202), "fsync"));
    world.end(SimDisk::cut_power).await;
    world.boot().await;
    assert!(world.only_local().await.is_some());
}
