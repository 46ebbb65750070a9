//! All three kinds of job run while the disk and the bucket fail, actors crash and power is cut. `ANKUSA_SEED=7` runs one
//! seed, and `ANKUSA_SEEDS=100..500` a range.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ankusa_actors::model::archive::{Segment, decode_hook};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::sim::{BlobFault, Fault, SimOp};
use ankusa_actors::ports::{BlobError, BlobVerb, Lane, Outcome};
use serde_json::{Value, json};

use super::{NEW, OLD, ORDERED, PLAIN, World, and, bodies, body, lane, status};
use crate::common::harsh::{Harshness, delay_commits};
use crate::common::jobs::JsonJobs;
use crate::common::{assert_sound, millis, secs, seeds};
use crate::simulation::Chance;

const CHILDREN: [&str; 8] =
    ["replayer", "replayer", "dispatch", "writer", "syncer", "quarantine", "compactor", "store"];

fn fault(chance: &mut Chance) -> Fault {
    let class = FailureClass::IoError;
    let fault = match chance.below(9) {
        0 => Fault::refuse(SimOp::Apply, class),
        1 => Fault::apply_landed(class),
        2 => Fault::apply_logged_unseen(class),
        3 => Fault::apply_landed(class).on(Lane::Commit),
        4 => Fault::refuse(SimOp::Sync, class),
        5 => Fault::sync_landed(class),
        6 => Fault::sync_drops_pages(class),
        7 => Fault::sync_lands_and_drops_what_follows(class),
        _ => Fault::refuse(SimOp::Read, class),
    };
    fault.after(chance.pick(&[0, 0, 1, 2, 5, 11]))
}

impl World {
    /// Advances time, and restarts the process if the node gives up.
    async fn pass(&mut self, ms: u64) {
        if self.process.fails_within(ms).await {
            self.cut_power(u64::MAX).await;
        }
    }

    /// Sends a request without waiting for its outcome.
    fn request(&self, id: Option<String>, request: Value) {
        let admin = self.admin();
        tokio::spawn(async move {
            match id {
                Some(id) => drop(admin.change_job(&id, &request).await),
                None => drop(admin.start_job(&request).await),
            }
        });
    }

    async fn disturb(&mut self, chance: &mut Chance, jobs: &[String], step: usize) {
        let disk = self.bench.disk.clone();
        match chance.below(16) {
            0..=2 => disk.fail(fault(chance)),
            3 | 4 => _ = self.node().addresses().board.crash(chance.pick(&CHILDREN)),
            5 => {
                self.cut_power(chance.pick(&[0, 0, 1, 3, u64::MAX])).await;
                assert_sound(&disk);
            }
            6 => disk.slow(SimOp::Sync, Duration::from_millis(chance.pick(&[0, 5, 300]))),
            7 => delay_commits(&disk, Duration::from_millis(chance.pick(&[0, 3, 3_000]))),
            8 => disk.resize(chance.pick(&[1_000, 1 << 40, 1 << 40]), 1 << 41),
            9 => {
                self.blob.fail(BlobFault::refuse(BlobVerb::GetRange, BlobError::Deadline).times(2))
            }
            10 | 11 => {
                let state = chance.pick(&["paused", "running", "running"]);
                self.request(Some(chance.pick(jobs)), json!({"state": state}));
            }
            12 => {
                self.sinks[chance.pick(&[PLAIN, ORDERED])].answer([Outcome::Retry("no".to_owned())])
            }
            13 => drop(self.sending("a", OLD, &format!("live-{step:04}-0"))),
            // A forced release that races with a write to the pen, which may fail.
            _ => {
                drop(self.sending("b", "unknown", &format!("forced-{step:04}-0")));
                millis(chance.pick(&[0, 1])).await;
                self.request(None, json!({"kind": "quarantine", "source_id": "b", "since": self.now_ms() - 1, "force": true}));
            }
        }
        self.pass(chance.pick(&[0, 1, 7, 50, 300, 300, 2_000, 6_000])).await;
    }

    async fn heal(&mut self) {
        self.bench.disk.heal();
        self.bench.disk.resize(1 << 40, 1 << 41);
        delay_commits(&self.bench.disk, Duration::ZERO);
        self.blob.heal();
        self.pass(130_000).await;
    }

    /// Checks that a job delivered exactly `selected`, each at least once to each sink, and in the order of its lane.
    fn assert_replayed(&self, id: &str, selected: &[String]) {
        let selected: BTreeSet<String> = selected.iter().cloned().collect();
        for sink in [PLAIN, ORDERED] {
            let replayed: BTreeSet<String> = self.replayed(sink, id).into_iter().collect();
            assert_eq!(replayed, selected, "sink {sink} of {}", self.job(id));
        }
        let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
        for body in self.attempts(ORDERED, id).iter().map(|attempt| body(&attempt.envelope)) {
            if seen.insert(body.clone()) {
                let before = last.insert(lane(&body), body.clone());
                assert!(before.as_ref().is_none_or(|before| *before < body), "{before:?}, {body}");
            }
        }
    }
}

/// Returns the number of hooks that were delivered more than once.
async fn simulate(seed: u64) -> usize {
    let chance = &mut Chance(seed);
    let has_storage = !chance.one_in(4);
    let mut world = World::new().await;
    let (dead, archived, held) = (bodies("dead", 30), bodies("archived", 60), bodies("held", 40));
    let source = chance.pick(&["a", "a", "b"]);
    world.dead_letter("a", &dead).await;
    let from = world.archive("a", &archived[..25]).await["from"].clone();
    let range = and(&world.archive("a", &archived[25..]).await, json!({"from": from}));
    world.send(source, "forged", &bodies("forged", 3), 202).await;
    world.send(source, NEW, &held, 202).await;
    world.bench.settings.roles.storage = has_storage;
    world.rotate().await;

    let mut jobs = Vec::new();
    for request in [json!({"kind": "dlq"}), range, json!({"kind": "quarantine"})] {
        jobs.push(world.start(&and(&request, json!({"rate": chance.pick(&[3, 10, 40])}))).await);
    }
    let mut harshness = Harshness::of(seed);
    for step in 0..60 {
        harshness.disturb(&world.bench.disk, 4);
        world.disturb(chance, &jobs, step).await;
    }
    harshness.heal(&world.bench.disk);
    world.heal().await;
    for id in &jobs {
        let _ = world.admin().change_job(id, &json!({"state": "running"})).await;
        assert_eq!(world.ended(id).await["state"], "done");
    }
    secs(400).await;

    for (id, selected) in jobs.iter().zip([&dead, &archived, &held]) {
        world.assert_replayed(id, selected);
    }
    let mut pen = world.pen();
    pen.retain(|body| !body.starts_with("forced"));
    assert_eq!(pen, bodies("forged", 3));
    let attempts = world.sinks[PLAIN].deliveries();
    let delivered: BTreeSet<String> = attempts.iter().map(|it| body(&it.envelope)).collect();
    for body in world.rejected.lock().unwrap().iter() {
        assert!(!delivered.contains(body), "{body} was answered 503");
    }
    assert_eq!(world.bench.rows(Cf::Deliveries), 0, "every delivery has ended");
    let segments = world.blob.objects().into_iter().filter(|(key, _)| key.ends_with(".seg"));
    let frames = segments.flat_map(|(_, object)| Segment::decode(&object).unwrap().frames);
    let in_segments = frames.map(|frame| body(&decode_hook(&frame.payload).unwrap()));
    let in_segments: Vec<String> = in_segments.filter(|it| it.starts_with("archived")).collect();
    assert_eq!(in_segments, archived, "copies are not archived");
    for body in archived.iter().chain(held.iter().filter(|_| source == "a")) {
        assert!(world.is_duplicate(body).await, "{body} has lost its dedupe key");
    }
    assert_eq!(status(&world.sending("a", OLD, "last-0").await.unwrap()), 201);
    assert_sound(&world.bench.disk);
    jobs.iter().map(|id| world.attempts(PLAIN, id).len()).sum::<usize>() - 130
}

#[test]
fn every_selected_hook_is_replayed_whatever_happens() {
    const SEEDS: u64 = 12;
    let mut repeats = 0;
    seeds::for_each(SEEDS, async |seed| repeats += simulate(seed).await);
    assert!(repeats > 0 || !seeds::is_full(SEEDS), "no fault interrupted a job");
}
