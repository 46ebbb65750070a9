//! Hooks arrive while the disk and the log fail, actors crash, power is cut and hosts are lost. `ANKUSA_SEED=7` runs one
//! seed, and `ANKUSA_SEEDS=100..500` a range.
//!
//! Every hook that was acked must be delivered, and none that was rejected. So must a hook without a response, unless its
//! process ended while it was pending.
#![allow(clippy::print_stdout)]

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass::IoError;
use ankusa_actors::model::ids::HookId;
use ankusa_actors::model::invariants::Violation;
use ankusa_actors::ports::sim::{Fault, LogFault, SimBlob, SimDisk, SimEntropy, SimOp};
use ankusa_actors::ports::{IntakeClass, Lane};
use ankusa_actors::queue::CommitAnswer;
use tokio::task::JoinHandle;

use super::{Backup, World};
use crate::common::harsh::{Harshness, delay_commits};
use crate::common::{assert_sound_except, millis, seeds};
use crate::simulation::Chance;

const STEPS: usize = 120;

const LOG_FAULTS: [LogFault; 7] = [
    LogFault::Reject(IntakeClass::Unavailable),
    LogFault::Reject(IntakeClass::Permanent),
    LogFault::ResponseLost,
    LogFault::Partial,
    LogFault::Hang,
    LogFault::Late,
    LogFault::Slow(Duration::from_secs(3)),
];

fn disk_fault(chance: &mut Chance) -> Fault {
    chance.pick(&[
        Fault::refuse(SimOp::Apply, IoError).on(Lane::Commit),
        Fault::apply_landed(IoError),
        Fault::apply_logged_unseen(IoError),
        Fault::refuse(SimOp::Sync, IoError),
        Fault::sync_landed(IoError),
        Fault::sync_drops_pages(IoError),
        Fault::sync_lands_and_drops_what_follows(IoError),
    ])
}

/// The responses that clients have seen.
#[derive(Default)]
struct Responses {
    /// The hooks that must be delivered.
    owed: BTreeSet<HookId>,
    rejected: BTreeSet<HookId>,
    /// The hooks without a key that the running process has left without a response.
    carried: BTreeSet<HookId>,
}

/// The situations that the runs have reached.
#[derive(Debug, Default)]
struct Coverage {
    /// Commits, indexed by whether the local half failed and whether the log half failed.
    halves: [[usize; 2]; 2],
    owed: usize,
    rejected: usize,
    hosts_lost: usize,
}

struct Run<'a> {
    world: World,
    chance: Chance,
    responses: Arc<Mutex<Responses>>,
    clients: Vec<JoinHandle<()>>,
    backups: Vec<Backup>,
    coverage: &'a mut Coverage,
}

impl Run<'_> {
    fn send(&mut self) {
        let has_key = self.chance.one_in(3);
        let key = if has_key { format!("key-{}+", self.chance.below(40)) } else { String::new() };
        let mut hook = self.world.hook(&format!("{key}hook-{}", self.clients.len()));
        hook.envelope.tenant_id = Some(format!("tenant-{}", self.chance.below(8)));
        let (id, responses) = (hook.envelope.id, Arc::clone(&self.responses));
        let client = self.world.bench.sending(self.world.node(), hook);
        self.clients.push(tokio::spawn(async move {
            let answer = client.await.unwrap();
            let mut responses = responses.lock().unwrap();
            match answer {
                CommitAnswer::Committed(_) => responses.owed.insert(id),
                CommitAnswer::Duplicate(original) => responses.owed.insert(original),
                CommitAnswer::Refused(_) => responses.rejected.insert(id),
                CommitAnswer::Unknown => !has_key && responses.carried.insert(id),
            };
        }));
    }

    /// Sends one hook into the chosen faults, and records which halves failed.
    async fn send_into_faults(&mut self) {
        let failures = |world: &World| {
            (world.node().addresses().ledger.totals().fences, world.events("failure: Some"))
        };
        let (before, groups) =
            (failures(&self.world), self.world.node().addresses().ledger.totals().entered);
        let is_quiet = self.world.status().pending.records == 0;
        if self.chance.one_in(2) {
            self.world.bench.disk.fail(disk_fault(&mut self.chance));
        }
        if self.chance.one_in(2) {
            self.world.log.fail_once(self.chance.pick(&LOG_FAULTS));
        }
        self.send();
        millis(2_500).await;
        let after = failures(&self.world);
        if is_quiet && self.world.node().addresses().ledger.totals().entered > groups {
            self.coverage.halves[usize::from(after.0 > before.0)]
                [usize::from(after.1 > before.1)] += 1;
        }
    }

    /// Keeps a checkpoint under the rule of real backups: every write that it may include must succeed.
    async fn back_up(&mut self) {
        let addresses = self.world.node().addresses().clone();
        let (totals, store) = (addresses.ledger.totals(), addresses.store.state());
        let checkpoint = self.world.checkpoint();
        millis(700).await;
        let (later, state) = (addresses.ledger.totals(), addresses.store.state());
        let is_settled = later.resolved >= totals.entered && later.fences == totals.fences;
        let is_healthy = store.open && state.open && state.failing.is_none();
        if is_settled
            && is_healthy
            && !totals.is_failed
            && !later.is_failed
            && state.generation == store.generation
        {
            self.backups.push(checkpoint);
        }
    }

    async fn boot(&mut self) {
        // The old process's clients have all seen their result by now.
        millis(1).await;
        self.responses.lock().unwrap().carried.clear();
        self.world.boot().await;
    }

    async fn end_process(&mut self) {
        match self.chance.below(5) {
            0 => self.world.stop().await,
            1 => self.world.end(SimDisk::kill).await,
            2 => {
                let keeping = self.chance.pick(&[0, 0, 1, 3]);
                self.world.end(|disk| disk.cut_power_keeping(keeping)).await;
                // The cut can fall between the removal of a marker and its recheck. The next start restores that marker.
                assert_sound_except(&self.world.bench.disk, |violation| {
                    matches!(violation, Violation::DueWithoutMarker(_))
                });
            }
            _ => {
                // The latest backup, or an older one.
                let age = self.chance.pick(&[0, 0, 1]);
                self.backups.truncate(self.backups.len().saturating_sub(age));
                self.world.lose_host(self.backups.last()).await;
                self.coverage.hosts_lost += 1;
                if self.chance.one_in(2) {
                    // The first recovery fails midway.
                    self.world
                        .bench
                        .disk
                        .fail(disk_fault(&mut self.chance).after(self.chance.pick(&[0, 1, 2, 3])));
                }
            }
        }
        self.boot().await;
    }

    async fn step(&mut self) {
        let (disk, log) = (self.world.bench.disk.clone(), self.world.log.clone());
        let delay = Duration::from_millis(self.chance.pick(&[0, 0, 3, 40, 300]));
        match self.chance.below(32) {
            0..=9 => (0..=self.chance.below(4)).for_each(|_| self.send()),
            10..=13 => self.send_into_faults().await,
            14 => disk.fail(disk_fault(&mut self.chance).after(self.chance.pick(&[0, 1, 2, 5]))),
            15 => {
                disk.fail(Fault::refuse(SimOp::Read, IoError).after(self.chance.pick(&[0, 2, 9])))
            }
            16 => log.fail_once(self.chance.pick(&LOG_FAULTS)),
            17 if self.chance.one_in(2) => log.stop(),
            17 => log.fail_until_healed(self.chance.pick(&LOG_FAULTS)),
            18..=20 => {
                log.heal();
                disk.resize(1 << 40, 1 << 41);
            }
            21 => disk.slow(SimOp::Sync, delay),
            22 => log.set_latency(delay),
            23 => delay_commits(&disk, delay),
            24 => self.world.set_sink_down(self.chance.one_in(2)),
            25 | 26 => {
                let child = self.chance.pick(&["writer", "syncer", "intake", "store", "dispatch"]);
                self.world.node().addresses().board.crash(child);
            }
            27 | 28 => self.back_up().await,
            29 if self.chance.one_in(2) => disk.resize(1_000, 1 << 41),
            _ => {
                disk.resize(1 << 40, 1 << 41);
                self.end_process().await;
            }
        }
        let ms = self.chance.pick(&[0, 0, 1, 1, 7, 50, 300, 2_000, 8_000]);
        self.pass(ms).await;
    }

    /// Advances time, and restarts the process if the node gives up.
    async fn pass(&mut self, ms: u64) {
        if self.world.process.fails_within(ms).await {
            self.world.end(SimDisk::kill).await;
            self.world.bench.disk.resize(1 << 40, 1 << 41);
            self.boot().await;
        } else if self.world.status().pending.records == 0 {
            let Responses { owed, carried, .. } = &mut *self.responses.lock().unwrap();
            owed.append(carried);
        }
    }

    async fn finish(mut self) {
        self.world.log.heal();
        self.world.bench.disk.heal();
        self.world.bench.disk.resize(1 << 40, 1 << 41);
        delay_commits(&self.world.bench.disk, Duration::ZERO);
        self.world.set_sink_down(false);
        for _ in 0..20 {
            self.pass(70_000).await;
            if self.world.bench.rows(Cf::Hooks) == 0 && self.world.status().pending.records == 0 {
                break;
            }
        }
        assert_eq!((self.world.bench.stored(), self.world.status().pending.records), (vec![], 0));
        assert!(self.clients.iter().all(JoinHandle::is_finished), "a client still waits");
        self.world.accept("last").await;

        let accepted = self.world.sink.accepted.lock().unwrap().clone();
        let delivered: BTreeSet<HookId> = accepted.into_iter().map(|(id, _)| id).collect();
        let records = self.world.log.records(0).into_iter();
        let logged: BTreeSet<HookId> =
            records.map(|(_, it)| it.decode().unwrap().envelope.id).collect();
        let Responses { owed, rejected, .. } = &*self.responses.lock().unwrap();
        assert_eq!(owed - &delivered, BTreeSet::new(), "lost");
        assert_eq!(
            rejected & &(&delivered | &logged),
            BTreeSet::new(),
            "rejected, but delivered or published"
        );
        self.coverage.owed += owed.len();
        self.coverage.rejected += rejected.len();
    }
}

async fn run(seed: u64, coverage: &mut Coverage) {
    let mut chance = Chance(seed);
    let world = World::with(|bench, settings| {
        bench.entropy = Arc::new(SimEntropy::seeded(seed));
        bench.settings.batcher.group_commit_max_records = chance.pick(&[2, 4_096]);
        bench.settings.batcher.max_batch = chance.pick(&[1, 256]);
        bench.settings.dispatch.retry.max_ms = 30_000;
        bench.settings.dispatch.retry.max_attempts = 10_000;
        settings.breaker_failures = chance.pick(&[1, 3, 100]);
        settings.max_pending_records = chance.pick(&[6, 50_000, 50_000]);
        if chance.one_in(2) {
            bench.settings.roles.storage = true;
            let config = ArchiveConfig { roll_ms: 5_000, ..ArchiveConfig::default() };
            bench.options.archive = Some(ArchiveSetup { blob: SimBlob::empty(), config });
        }
    });
    let (world, responses) = (world.await, Arc::default());
    let mut run =
        Run { world, chance, responses, clients: Vec::new(), backups: Vec::new(), coverage };
    let mut harshness = Harshness::of(seed);
    for _ in 0..STEPS {
        harshness.disturb(&run.world.bench.disk, 6);
        run.step().await;
    }
    harshness.heal(&run.world.bench.disk);
    run.finish().await;
}

#[test]
fn every_acked_hook_is_delivered_and_no_rejected_one() {
    const SEEDS: u64 = 16;
    let mut coverage = Coverage::default();
    seeds::for_each(SEEDS, async |seed| run(seed, &mut coverage).await);
    println!("{coverage:?}");
    let others = [coverage.owed, coverage.rejected, coverage.hosts_lost];
    let is_covered = coverage.halves.as_flattened().iter().chain(&others).all(|count| *count > 0);
    assert!(is_covered || !seeds::is_full(SEEDS), "{coverage:?}");
}
