//! Sources change while sinks fail, writes fail, actors crash and power is cut. Every committed change must reach every
//! sink at least once, in commit order, and nothing else may.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::model::audit::AuditRow;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::keys::AuditKey;
use ankusa_actors::ports::sim::{Fault, SimDisk, SimOp};
use ankusa_actors::ports::{Delivery, Outcome, Sink};
use async_trait::async_trait;
use serde_json::{Value, json};

use super::{Verb, World, change, event_of};
use crate::common::harsh::{Harshness, delay_commits};
use crate::common::{Bench, HTTP, millis, secs, seeds};
use crate::simulation::Chance;

/// The changes that would survive a power cut, as `[sequence, type, subject, revision]`.
fn committed(disk: &SimDisk) -> Vec<Value> {
    let rows = disk.durable_rows(Cf::Audit).into_iter();
    let rows = rows.filter(|(key, value)| AuditKey::decode(key).is_some() && !value.is_empty());
    let rows = rows.map(|(_, value)| AuditRow::decode(&value).unwrap());
    let summary = |row: AuditRow| {
        json!([
            row.seq.to_string(),
            format!("io.ankusa.{}d", row.action),
            row.resource,
            row.revision
        ])
    };
    rows.filter(|row| row.action.starts_with("source.")).map(summary).collect()
}

fn summary(event: &Value) -> Value {
    json!(["sequence", "type", "subject", "revision"].map(|name| &event[name]))
}

struct Receiver {
    disk: Arc<SimDisk>,
    chance: Mutex<Chance>,
    is_healthy: AtomicBool,
    accepted: Mutex<Vec<Value>>,
    /// Events that were sent before their change was durable.
    early: Mutex<Vec<Value>>,
}

#[async_trait]
impl Sink for Receiver {
    fn module(&self) -> &'static str {
        HTTP
    }

    fn kind(&self) -> &'static str {
        "http"
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome {
        let (event, draw) = (event_of(delivery), self.chance.lock().unwrap().below(16));
        if !committed(&self.disk).contains(&summary(&event)) {
            self.early.lock().unwrap().push(event.clone());
        }
        match if self.is_healthy.load(Ordering::Relaxed) { 15 } else { draw } {
            0 => std::future::pending().await,
            // Unwind without running the panic hook, which would print a report.
            1 => std::panic::resume_unwind(Box::new("a sink's bug")),
            2 => return Outcome::RetryAfter { ms: 300, reason: "busy".to_owned() },
            3..=5 => return Outcome::Retry("down".to_owned()),
            _other => {}
        }
        self.accepted.lock().unwrap().push(event);
        millis(draw * 3).await;
        Outcome::Ok
    }
}

fn fault(chance: &mut Chance) -> Fault {
    let class = FailureClass::IoError;
    let faults = [
        Fault::refuse(SimOp::Apply, class),
        Fault::refuse(SimOp::Sync, class),
        Fault::refuse(SimOp::Read, class),
        Fault::apply_landed(class),
        Fault::apply_logged_unseen(class),
        Fault::sync_landed(class),
        Fault::sync_drops_pages(class),
    ];
    chance.pick(&faults).after(chance.pick(&[0, 0, 1, 2]))
}

async fn restart(world: &mut World, how: impl FnOnce(&SimDisk)) {
    world.end(how).await;
    if world.boot().await.is_err() {
        world.bench.disk.heal();
        world.end(SimDisk::kill).await;
        world.boot().await.unwrap();
    }
}

async fn disturb(world: &mut World, chance: &mut Chance) {
    let disk = Arc::clone(&world.bench.disk);
    match chance.below(10) {
        0..=2 => disk.fail(fault(chance)),
        3 => disk.slow(SimOp::Sync, Duration::from_millis(chance.pick(&[0, 5, 80]))),
        4 => delay_commits(&disk, Duration::from_millis(chance.pick(&[0, 20]))),
        5 | 6 => {
            let child = chance.pick(&["lifecycle", "lifecycle", "audit", "source_store"]);
            world.addresses().board.crash(child);
        }
        7 => restart(world, SimDisk::kill).await,
        8 => {
            let keeping = chance.below(3);
            restart(world, |disk| disk.cut_power_keeping(keeping)).await;
        }
        _other => secs(3).await,
    }
}

/// Returns the number of committed changes, and of repeated deliveries.
async fn run(seed: u64) -> (usize, usize) {
    let (mut chance, mut bench) = (Chance(seed), Bench::default());
    bench.settings.dispatch.attempt_timeout_ms = 500;
    let receivers = [(); 2].map(|()| {
        Arc::new(Receiver {
            disk: Arc::clone(&bench.disk),
            chance: Mutex::new(Chance(chance.next())),
            is_healthy: AtomicBool::new(false),
            accepted: Mutex::default(),
            early: Mutex::default(),
        })
    });
    let sinks = receivers.iter().map(|sink| Arc::clone(sink) as Arc<dyn Sink>).collect();
    let (mut world, mut callers) = (World::new(bench, sinks).await, Vec::new());
    let mut harshness = Harshness::of(seed);
    for _ in 0..80 {
        harshness.disturb(&world.bench.disk, 8);
        if chance.one_in(3) {
            disturb(&mut world, &mut chance).await;
        } else {
            let verb = chance.pick(&[Verb::Create, Verb::Create, Verb::Replace, Verb::Delete]);
            let id = format!("acme.s{}", chance.below(4));
            let sources = world.addresses().sources.clone();
            callers.push(tokio::spawn(async move { change(&sources, verb, &id).await }));
        }
        millis(chance.pick(&[0, 1, 10, 40, 400])).await;
    }

    // The node must catch up without a restart.
    harshness.heal(&world.bench.disk);
    receivers.iter().for_each(|receiver| receiver.is_healthy.store(true, Ordering::Relaxed));
    secs(180).await;
    assert!(change(&world.addresses().sources, Verb::Create, "acme.last").await, "seed {seed}");
    secs(5).await;
    assert_eq!(world.addresses().audit.backlog().unwrap(), 0, "seed {seed}");
    let (expected, mut acknowledged, mut repeats) = (committed(&world.bench.disk), 1, 0);
    for caller in callers {
        acknowledged += usize::from(caller.await.unwrap());
    }
    assert!(expected.len() >= acknowledged, "seed {seed}");
    for receiver in &receivers {
        assert_eq!(*receiver.early.lock().unwrap(), Vec::<Value>::new(), "seed {seed}");
        let (mut by_id, mut first) = (BTreeMap::new(), Vec::new());
        for event in receiver.accepted.lock().unwrap().iter() {
            match by_id.insert(event["id"].to_string(), event.clone()) {
                Some(earlier) => {
                    assert_eq!(earlier, *event, "seed {seed}");
                    repeats += 1;
                }
                None => first.push(summary(event)),
            }
        }
        assert_eq!(first, expected, "seed {seed}");
    }

    // The cursor is durable, so nothing repeats now.
    let sent = receivers[0].accepted.lock().unwrap().len();
    restart(&mut world, SimDisk::cut_power).await;
    secs(5).await;
    assert_eq!(receivers[0].accepted.lock().unwrap().len(), sent, "seed {seed}");
    (expected.len(), repeats)
}

#[test]
fn every_committed_change_is_published_in_order_at_least_once_and_nothing_else() {
    const SEEDS: u64 = 40;
    let (mut changes, mut repeats) = (0, 0);
    seeds::for_each(SEEDS, async |seed| {
        let (committed, repeated) = run(seed).await;
        (changes, repeats) = (changes + committed, repeats + repeated);
    });
    let is_covered = changes > 300 && repeats > 10;
    assert!(is_covered || !seeds::is_full(SEEDS), "{changes} changes, {repeats} repeats");
}
