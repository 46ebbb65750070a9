//! Runs one node with all roles, an archive on S3 and backups under a steady load, and injects a seeded mix of faults.
//!
//! The run is divided into equal slots, each with one fault at a random moment. After every [`DRAIN_EVERY`] slots the
//! clients pause, the queue drains, and the checker verifies the store, the bucket and the sink's requests. The evidence
//! is then dropped, so that neither the drill's memory nor the cost of a check depends on the length of the run. Finally
//! the node is stopped, its volume is deleted, and a replacement must restore the last backup.
//!
//! Memory and disk use are sampled before each fault and after each drain. They do not affect the verdict.

mod faults;
mod injecting;
mod log_pipe;

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use ankusa_drills_check::{Invariant, Moment, judge_rows};
use ankusa_drills_proxy::Proxy;
use ankusa_drills_replay::Rng;
use ankusa_drills_replay::control::Word;
use serde_json::{Value, json};
use tokio::time::sleep;

use self::faults::{HOUR_MS, KINDS};
use self::log_pipe::LogPipe;
use crate::disks::faults::Faults;
use crate::harness::archive::BucketReader;
use crate::harness::backup::{self, restored::Backup};
use crate::harness::drill::{
    Broken, CannotInject, Drill, DrillOptions, Form, Needs, OrCannot, Report, Verdict,
};
use crate::harness::load::{Load, LoadPlan};
use crate::harness::mixed::MixedStage;
use crate::harness::node::Node;
use crate::harness::reader::Reader;
use crate::harness::scratch::Scratch;
use crate::harness::seaweedfs::SeaweedFs;
use crate::harness::stage::{AGAIN_WITHIN, on_a_runtime, stop};
use crate::harness::timings::millis;
use crate::harness::usage::{PEAK_RSS, RSS, disk_bytes, file_bytes, memory_bytes};

pub const DRILL: Drill = Drill {
    name: "soak",
    what: "a node with all roles and backups runs under a steady load and a random mix of kills, stops, pauses, corrected clock jumps, a stalled log reader, idle connections under a descriptor limit, and disk and bucket faults: every drain satisfies all invariants, the last backup restores, and memory and disk use are reported over time",
    cycles_are: "faults",
    needs: Needs::S3Server,
    ci: None,
    canaries: &[],
    canary_form: Form::DEFAULT,
    run,
};

/// The slot of a long run, and of one with `--cycles` or no option.
const LONG_SLOT: Duration = Duration::from_secs(30);
const SHORT_SLOT: Duration = Duration::from_secs(6);

const DRAIN_EVERY: u64 = 6;

/// The node's limit on file descriptors, and the part of it for table files.
const OPEN_FILE_LIMIT: u32 = 640;
const MAX_OPEN_FILES: u32 = 128;

/// At most 400 requests per second.
const CLIENTS: usize = 20;
const PACE: Duration = Duration::from_millis(50);

/// The clock advances this far after each drain, which expires the dedupe keys and history. Otherwise they would fill the
/// store for three days, and hide any other growth.
const DRAIN_SHIFT_MS: i64 = 4 * 24 * HOUR_MS;
const HISTORY_DAYS: u64 = 3;

/// The attempts to read a drained node and its bucket, either of which may still be recovering from a fault.
const READ_ATTEMPTS: u32 = 3;

const POLL_INTERVAL: Duration = Duration::from_millis(50);

struct Soak {
    stage: MixedStage,
    rng: Rng,
    disk: Faults,
    proxy: Proxy,
    log: LogPipe,
    scratch: Scratch,
    volume: PathBuf,
    began: Instant,
    node_started: Instant,
    /// The offset of the node's clock between faults.
    shift_ms: i64,
    injected: BTreeMap<&'static str, u64>,
    bucket_requests_affected: usize,
    samples: Vec<Value>,
    drained_store_mib: Vec<f64>,
}

fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    let (faults, slot) = match options.lasting {
        Some(lasting) => {
            let faults = (lasting.as_secs() / LONG_SLOT.as_secs()).max(KINDS);
            (faults, lasting / u32::try_from(faults).unwrap_or(u32::MAX))
        }
        None => (options.cycles.unwrap_or(2 * KINDS), SHORT_SLOT),
    };
    on_a_runtime(async {
        let scratch = Scratch::on_disk()?;
        let server = SeaweedFs::start_without_signatures(&scratch.subdirectory("archive")?).await?;
        let mut soak = Soak::new(options.seed, scratch, &server, slot).await?;
        match soak.play(faults, slot).await {
            Err(error) if soak.stage.report.verdict == Verdict::Pass => return Err(error),
            // Keep the violations, which probably caused the error.
            Err(error) => soak.stage.report.count("ended_early", error.to_string()),
            Ok(()) => {}
        }
        drop(server);
        soak.conclude(options)
    })
}

impl Soak {
    async fn new(
        seed: u64,
        scratch: Scratch,
        server: &SeaweedFs,
        slot: Duration,
    ) -> Result<Self, CannotInject> {
        let proxy = Proxy::start(server.address()).await.or_cannot("start the proxy")?;
        let volume = scratch.subdirectory("data")?;
        let disk = Faults::new(&volume, scratch.path().join("page"))?;
        let plan = LoadPlan::with_repeats(seed).with_large_bodies();
        let archive = BucketReader::of_server(server)?;
        let mut stage = MixedStage::new(DRILL.name, plan, &scratch, &volume, archive).await?;
        let pipe = scratch.path().join("log.pipe");
        let log = LogPipe::new(&pipe, stage.setup.log_file().to_owned())
            .or_cannot("create the log's pipe")?;
        let script = format!(r#"ulimit -n {OPEN_FILE_LIMIT} && exec "$0" "$@" 2>"$LOG_PIPE""#);
        stage.setup = stage
            .setup
            .through(["sh", "-c", &script])
            .with_environment([("LOG_PIPE".into(), pipe.into())])
            .with_environment(disk.environment())
            .with_config(&server.config())?
            .with_config(&backup::on_request(&scratch.subdirectory("backups")?))?
            .with_config(&json!({
                "backup": {"interval_ms": millis(slot.max(SHORT_SLOT))},
                "history": {"retention_days": HISTORY_DAYS},
                "queue": {"rocksdb": {"max_open_files": MAX_OPEN_FILES}},
                "store": {"reopen_min_interval_ms": 1_000, "reopen_backoff_ms": 1_000},
                "storage": {
                    "roll_bytes": 16 << 20,
                    "roll_ms": 2_000,
                    "interval_ms": 500,
                    "catalogue_retention_days": 36_500,
                    "s3": {
                        "endpoint": format!("http://{}", proxy.address()),
                        "upload_timeout_ms": 20_000,
                        "breaker_open_ms": 2_000,
                    },
                },
            }))?;
        Ok(Self {
            stage,
            rng: Rng::new(seed),
            disk,
            proxy,
            log,
            scratch,
            volume,
            began: Instant::now(),
            node_started: Instant::now(),
            shift_ms: 0,
            injected: BTreeMap::new(),
            bucket_requests_affected: 0,
            samples: Vec::new(),
            drained_store_mib: Vec::new(),
        })
    }

    async fn play(&mut self, faults: u64, slot: Duration) -> Result<(), CannotInject> {
        let mut node = self.start("the first start").await?;
        let (mut load, mut round, mut slot_start) = (None::<Load>, Vec::new(), Instant::now());
        for number in 1..=faults {
            if round.is_empty() {
                round = faults::round(&mut self.rng);
            }
            let Some((kind, fault)) = round.pop() else { break };
            let place = format!("fault {number}, {kind}");
            if load.is_none() {
                if number > 1 {
                    self.shift_ms += DRAIN_SHIFT_MS;
                    self.set_clock(self.shift_ms)?;
                }
                load = Some(self.stage.load(CLIENTS).paced(PACE));
                node = self.wait_for_acks(node, &place).await?;
            }
            let delay = Duration::from_millis(self.rng.below(millis(slot)));
            sleep(delay.saturating_sub(slot_start.elapsed())).await;
            self.sample(&node, kind);
            // History may expire while the clock is a year ahead.
            self.stage.may_lose_summaries |= kind == "clock_year";
            let injected = Instant::now();
            node = self.inject(node, fault, &place).await?;
            *self.injected.entry(kind).or_default() += 1;
            node = self.wait_for_acks(node, &place).await?;
            let span = self.stage.journal.timings().since(injected);
            let (unanswered, slowest) = (span.closed + span.left_waiting, millis(span.slowest));
            let outcome = format!("{} rejected, {unanswered} without a response", span.refused);
            self.progress(&format!("{place}: {outcome}, slowest request {slowest} ms"));
            slot_start += slot;
            let is_due = number % DRAIN_EVERY == 0 || number == faults;
            if let Some(load) = load.take_if(|_| is_due) {
                tokio::time::sleep_until(slot_start.into()).await;
                load.stop().await;
                self.drain(&node, &format!("the drain after fault {number}")).await?;
            }
            tokio::time::sleep_until(slot_start.into()).await;
        }
        self.restore(node).await
    }

    /// Sets the offset of the node's wall clock.
    fn set_clock(&mut self, shift_ms: i64) -> Result<(), CannotInject> {
        self.stage.clock_lead_ms = self.stage.clock_lead_ms.max(shift_ms.try_into().unwrap_or(0));
        self.disk.set(Word::WallShiftMs, shift_ms.cast_unsigned())
    }

    async fn start(&mut self, place: &str) -> Result<Node, CannotInject> {
        self.node_started = Instant::now();
        let node = self.stage.start(place).await?;
        node.ok_or_else(|| CannotInject(format!("{place}: the node does not start")))
    }

    /// Waits until hooks are accepted. A node that has exited or accepts none is a violation, and is replaced.
    async fn wait_for_acks(&mut self, mut node: Node, place: &str) -> Result<Node, CannotInject> {
        let from = Instant::now();
        let failure = loop {
            if let Some(status) = node.ended(Duration::ZERO).await? {
                break format!("the node exited ({status})");
            } else if self.stage.journal.timings().since(from).acked() > 2 * CLIENTS {
                return Ok(node);
            } else if from.elapsed() > AGAIN_WITHIN {
                break format!("no hooks are accepted after {AGAIN_WITHIN:?}");
            }
            sleep(POLL_INTERVAL).await;
        };
        self.stage.report.violated_as("I11", format!("{place}: {failure}\n{}", node.log_tail()));
        drop(node);
        self.start(place).await
    }

    /// Drains the queue, checks everything since the previous drain, and drops its evidence.
    async fn drain(&mut self, node: &Node, place: &str) -> Result<(), CannotInject> {
        let mut settled = self.stage.drain_and_settle(node, place).await;
        for _ in 1..READ_ATTEMPTS {
            let Err(error) = &settled else { break };
            self.progress(&format!("{place}: {error}; retrying"));
            sleep(SHORT_SLOT).await;
            settled = self.stage.drain_and_settle(node, place).await;
        }
        if !settled? {
            return Err(CannotInject(format!("{place}: the queue does not drain")));
        }
        self.stage.forget();
        self.stage.may_lose_summaries = false;
        self.drained_store_mib.push(mib(file_bytes(&self.stage.setup.store())));
        self.sample(node, "drained");
        for violation in &self.stage.report.violations {
            self.progress(&format!("VIOLATED: {violation}"));
        }
        Ok(())
    }

    /// Stops the drained node, deletes its volume, and checks the store that a replacement restores.
    async fn restore(&mut self, node: Node) -> Result<(), CannotInject> {
        let place = "the restore";
        // The final backup of a stop has a time limit, which a slow machine may exceed.
        if let Err(error) = backup::attempt(&node).await? {
            self.stage.report.violated_as("I9", format!("the last backup failed: {error}"));
        }
        stop(node, &mut self.stage.report, "the last stop").await?;
        let stopped = Reader::new(self.scratch.path()).dump(&self.stage.setup.store());
        let mut stopped = Backup::of(stopped.or_cannot("read the stopped store")?);
        // The replacement may remove the keys from before the last shift of the clock, which have expired.
        let keys = &mut stopped.store.dedupe_keys;
        let newest = keys.values().map(|(_, expires_at)| *expires_at).max().unwrap_or(0);
        keys.retain(|_, (_, expires_at)| newest - *expires_at < DRAIN_SHIFT_MS.unsigned_abs() / 2);
        // It may remove expired history too.
        stopped.store.summaries.clear();
        backup::empty(&self.volume)?;
        let node = self.start(place).await?;
        stop(node, &mut self.stage.report, place).await?;
        let restored = Reader::new(self.scratch.path()).dump(&self.stage.setup.store());
        let restored = restored.or_cannot("read the restored store")?;
        let MixedStage { archive, report, .. } = &mut self.stage;
        stopped.check_contained(&restored, &[], place, report);
        stopped.check_reconciled(&restored, &archive.bucket, place, report);
        if let Some(broken) = Broken::by(judge_rows(&restored, Moment::Drained)) {
            report.violated(place, &broken);
        }
        report.count("restored_rows", restored.rows.len());
        Ok(())
    }

    /// Records and prints the memory and disk use. `moment` is `drained`, or the kind of the fault that follows.
    fn sample(&mut self, node: &Node, moment: &str) {
        let memory = |field| memory_bytes(node, field).ok().map(mib);
        let directory = |name| mib(disk_bytes(&self.scratch.path().join(name)));
        let sample = json!({
            "at_s": self.began.elapsed().as_secs(),
            "moment": moment,
            "acked": self.stage.journal.tally().acked,
            "uptime_s": self.node_started.elapsed().as_secs(),
            "rss_mib": memory(RSS),
            "rss_peak_mib": memory(PEAK_RSS),
            "store_mib": mib(file_bytes(&self.stage.setup.store())),
            "store_allocated_mib": mib(disk_bytes(&self.stage.setup.store())),
            "archive_mib": directory("archive"),
            "backups_mib": directory("backups"),
        });
        self.progress(&sample.to_string());
        self.samples.push(sample);
    }

    fn progress(&self, line: &str) {
        // Ignore a closed standard error.
        let _ = writeln!(io::stderr().lock(), "{:5} s  {line}", self.began.elapsed().as_secs());
    }

    fn conclude(self, options: &DrillOptions) -> Result<Report, CannotInject> {
        if self.disk.get(Word::SeenSyncs)? == 0 {
            return Err(CannotInject("the disk faults did not reach the node".to_owned()));
        }
        let mut report = self.stage.conclude(self.injected.values().sum());
        let lost = report.invariants_violated.get(Invariant::AckedIsKept.code());
        report.count("lost", lost.copied().unwrap_or(0));
        report.count("faults", json!(self.injected));
        report.count("disk_calls_failed", self.disk.get(Word::SeenFaults)?);
        report.count("bucket_requests_affected", self.bucket_requests_affected);
        report.count("store_mib_after_drains", self.drained_store_mib);
        report.count("samples", self.samples);
        self.scratch.keep_evidence(options, &mut report);
        Ok(report)
    }
}

/// Converts to MiB with one decimal.
fn mib(bytes: u64) -> f64 {
    f64::from(u32::try_from((bytes * 10) >> 20).unwrap_or(u32::MAX)) / 10.0
}
