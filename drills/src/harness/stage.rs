//! Shared by the live drills: one store, its clients and sink, their journal, and the checker.

use std::future::Future;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ankusa_drills_check::store::{PlaceKind, Store};
use ankusa_drills_check::{
    Dump, Evidence, Moment, Outcome, SeqHistory, acked_ids, judge_with_clock_lead,
    missing_summaries, stray_summaries,
};
use ankusa_drills_replay::Rng;
use tokio::runtime::Runtime;
use tokio::time::sleep;

use crate::harness::archive::BucketReader;
use crate::harness::drill::{Broken, CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::evidence::EvidenceCollector;
use crate::harness::journal::Journal;
use crate::harness::load::{Load, LoadPlan};
use crate::harness::node::{Node, NodeSetup, NotReady};
use crate::harness::reader::Reader;
use crate::harness::scratch::Scratch;
use crate::harness::timings::{Span, millis};
use crate::harness::worker::Worker;

/// Timeout for the queue to drain.
const DRAINED_WITHIN: Duration = Duration::from_secs(120);

/// Timeout for a node to accept hooks again after a fault is cleared. It detects hangs and is not a performance target.
pub const AGAIN_WITHIN: Duration = Duration::from_secs(90);

/// Polling interval.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// Runs a drill on a new runtime.
///
/// # Errors
/// The drill fails, or the runtime cannot be built.
pub fn on_a_runtime<T>(
    drill: impl Future<Output = Result<T, CannotInject>>,
) -> Result<T, CannotInject> {
    runtime()?.block_on(drill)
}

/// Builds the runtime for a drill.
///
/// # Errors
/// Its threads cannot be started.
pub fn runtime() -> Result<Runtime, CannotInject> {
    let collector = EvidenceCollector::current();
    tokio::runtime::Builder::new_multi_thread()
        .on_thread_start(move || EvidenceCollector::set_current(collector.clone()))
        .enable_all()
        .build()
        .or_cannot("start a runtime")
}

/// Starts a node. Failure to start on its own store is a violation: `None` is returned and the drill must end.
///
/// # Errors
/// The process cannot be spawned, or the node fails to start before any hook was acked.
pub async fn start(
    setup: &NodeSetup,
    journal: &Journal,
    report: &mut Report,
    place: &str,
) -> Result<Option<Node>, CannotInject> {
    match setup.start().await {
        Ok(node) => Ok(Some(node)),
        Err(NotReady::CannotStart(error)) => {
            Err(CannotInject(format!("cannot start the node: {error}")))
        }
        Err(down) if journal.tally().acked == 0 => Err(CannotInject(down.to_string())),
        Err(down) => {
            report.violated_by(format!("{place}: {down}"));
            Ok(None)
        }
    }
}

/// Stops a node gracefully. An unclean exit is a violation.
///
/// # Errors
/// The stop request fails, or the node does not exit.
pub async fn stop(node: Node, report: &mut Report, place: &str) -> Result<(), CannotInject> {
    let status = node.stop().await?;
    if status != "exit status: 0" {
        report.violated_by(format!("{place}: the node that was asked to stop ended with {status}"));
    }
    Ok(())
}

/// One store with its node setup, load, sink and report.
pub struct Stage {
    pub options: DrillOptions,
    pub setup: NodeSetup,
    pub journal: Arc<Journal>,
    pub report: Report,
    pub rng: Rng,
    /// The total of claimed rows found when checking the store's files.
    pub claimed: usize,
    /// The bucket, if the node archives.
    pub archive: Option<BucketReader>,
    /// Whether an acked hook may lack its summary. A rejected request must never have one.
    pub may_lose_summaries: bool,
    /// The furthest that the drill has ever set the node's clock ahead, in milliseconds.
    pub(crate) clock_lead_ms: u64,
    plan: LoadPlan,
    next: Arc<AtomicU64>,
    reader: Reader,
    history: SeqHistory,
    scratch: Scratch,
    /// The sink. It stops when dropped.
    _worker: Worker,
    began: Instant,
    slowest_ready: Duration,
    /// The time of the last recovery, when hooks were accepted again.
    recovered: Option<Instant>,
}

/// Slightly more than the node's `store.reopen_min_interval_ms`.
const BETWEEN_REOPENS: Duration = Duration::from_millis(5_500);

impl Stage {
    /// Creates a stage with the store in `data_dir` and a sink that delays each response by a random time in
    /// `sink_delay_ms`.
    ///
    /// # Errors
    /// The sink or the files cannot be set up.
    pub async fn new(
        drill: &'static str,
        options: &DrillOptions,
        scratch: Scratch,
        data_dir: &Path,
        sink_delay_ms: Range<u64>,
    ) -> Result<Self, CannotInject> {
        let journal = Arc::new(Journal::new());
        let worker = Worker::slow(options.seed, Arc::clone(&journal), sink_delay_ms).await?;
        let setup = NodeSetup::new(scratch.path(), data_dir, &worker.url())?;
        let reader = Reader::new(&scratch.subdirectory("logs")?);
        Ok(Self {
            options: options.clone(),
            setup,
            journal,
            report: Report::new(drill, options.seed),
            rng: Rng::new(options.seed),
            claimed: 0,
            archive: None,
            may_lose_summaries: false,
            clock_lead_ms: 0,
            plan: LoadPlan::new(options.seed),
            next: Arc::default(),
            reader,
            history: SeqHistory::default(),
            scratch,
            _worker: worker,
            began: Instant::now(),
            slowest_ready: Duration::ZERO,
            recovered: None,
        })
    }

    /// Creates a stage with the store in its scratch directory and a sink that responds immediately.
    ///
    /// # Errors
    /// The sink or the files cannot be set up.
    pub async fn plain(
        drill: &'static str,
        options: &DrillOptions,
        scratch: Scratch,
    ) -> Result<Self, CannotInject> {
        let data_dir = scratch.subdirectory("data")?;
        Self::new(drill, options, scratch, &data_dir, 0..1).await
    }

    /// Creates a directory in the drill's scratch directory.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn subdirectory(&self, name: &str) -> Result<PathBuf, CannotInject> {
        self.scratch.subdirectory(name)
    }

    /// Returns whether to run another round after `rounds`. `default` applies if neither cycles nor a duration is set.
    #[must_use]
    pub fn goes_on(&self, rounds: u64, default: u64) -> bool {
        match (self.options.cycles, self.options.lasting) {
            (Some(wanted), _) => rounds < wanted,
            (None, Some(lasting)) => self.began.elapsed() < lasting,
            (None, None) => rounds < default,
        }
    }

    /// Returns a random duration from a range of milliseconds.
    pub fn draw_ms(&mut self, range: &Range<u64>) -> Duration {
        let spread = range.end.saturating_sub(range.start).max(1);
        Duration::from_millis(range.start + self.rng.below(spread))
    }

    /// Starts the node. Failure to start on its own store is a violation: `None` is returned and the drill must end.
    ///
    /// # Errors
    /// The process cannot be spawned, or the node fails to start before any hook was acked.
    pub async fn start(&mut self, place: &str) -> Result<Option<Node>, CannotInject> {
        let node = start(&self.setup, &self.journal, &mut self.report, place).await?;
        let ready_after = node.as_ref().map_or(Duration::ZERO, Node::ready_after);
        self.slowest_ready = self.slowest_ready.max(ready_after);
        Ok(node)
    }

    /// Starts clients that run until stopped.
    #[must_use]
    pub fn load(&self, clients: usize) -> Load {
        let port = self.setup.http_port();
        Load::start(clients, port, self.plan, &self.next, u64::MAX, &self.journal)
    }

    /// Takes the plan's next request, for a drill's custom client. Its outcome is unknown until a response is recorded.
    #[must_use]
    pub fn draw_request(&self) -> (u64, &'static str, Vec<u8>) {
        let number = self.next.fetch_add(1, Ordering::SeqCst);
        self.journal.sending(number);
        (number, self.plan.source(number).id, self.plan.body(number))
    }

    /// The number of the next request.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        self.next.load(Ordering::SeqCst)
    }

    /// Summarizes the requests that finished since `from`.
    #[must_use]
    pub fn since(&self, from: Instant) -> Span {
        self.journal.timings().since(from)
    }

    /// Waits until `count` hooks were acked after `from`. Returns false if that takes longer than `within`.
    pub async fn acks(&self, from: Instant, count: usize, within: Duration) -> bool {
        let began = Instant::now();
        while self.since(from).acked() < count {
            if began.elapsed() >= within {
                return false;
            }
            sleep(LOOK_AGAIN).await;
        }
        true
    }

    /// Waits out the store's minimum reopen interval, so that the previous fault does not inflate the next one's recovery
    /// time.
    pub async fn rest(&self) {
        if let Some(recovered) = self.recovered {
            sleep(BETWEEN_REOPENS.saturating_sub(recovered.elapsed())).await;
        }
    }

    /// Waits until hooks are accepted again, and returns the time from `from` to the first ack. A timeout is a violation.
    pub async fn takes_hooks_again(&mut self, place: &str, from: Instant) -> Option<Duration> {
        if self.acks(from, 20, AGAIN_WITHIN).await {
            self.recovered = Some(Instant::now());
            return self.since(from).first_ack.map(|first| first.duration_since(from));
        }
        self.report.violated_by(format!("{place}: no hooks are taken after {AGAIN_WITHIN:?}"));
        None
    }

    /// Checks the store from its files. The node must be dead or paused.
    pub fn judge_files(&mut self, place: &str) {
        match self.reader.dump(&self.setup.store()) {
            Ok(dump) => {
                let store = Store::decode(&dump);
                let places = store.places.values().flatten();
                self.claimed += places.filter(|at| at.kind == PlaceKind::Claimed).count();
                self.judge(place, &dump, Moment::Crash);
                self.history.learn(&dump);
            }
            Err(error) => self.report.violated_by(format!("{place}: {error}")),
        }
    }

    /// Updates the evidence from the bucket, if the node archives. Call it before [`Self::judge_files`].
    ///
    /// # Errors
    /// The bucket cannot be read.
    pub async fn read_bucket(&mut self) -> Result<(), CannotInject> {
        match &mut self.archive {
            Some(archive) => archive.read().await,
            None => Ok(()),
        }
    }

    /// Sends `hooks` more requests and waits for their responses.
    pub async fn send(&self, clients: usize, hooks: u64) {
        let (port, end) = (self.setup.http_port(), self.next_number() + hooks);
        Load::start(clients, port, self.plan, &self.next, end, &self.journal).finish().await;
    }

    /// Lets the node drain, and checks that everything was delivered.
    ///
    /// # Errors
    /// The node does not respond.
    pub async fn drain_and_judge(&mut self, node: &Node, place: &str) -> Result<(), CannotInject> {
        if !node.drain(DRAINED_WITHIN).await? {
            self.report.violated_by(format!(
                "{place}: the queue had not drained after {DRAINED_WITHIN:?}"
            ));
        }
        let dump = node.settled_dump().await?;
        self.read_bucket().await?;
        self.judge(place, &dump, Moment::Drained);
        self.history.learn(&dump);
        Ok(())
    }

    /// Stops the node gracefully. An unclean exit is a violation.
    ///
    /// # Errors
    /// The stop request fails, or the node does not exit.
    pub async fn stop(&mut self, node: Node, place: &str) -> Result<(), CannotInject> {
        stop(node, &mut self.report, place).await
    }

    fn judge(&mut self, place: &str, dump: &Dump, moment: Moment) {
        let (requests, deliveries) = (self.journal.requests(&self.plan), self.journal.deliveries());
        let evidence = Evidence {
            requests: &requests,
            deliveries: &deliveries,
            dump,
            history: &self.history,
            moment,
        };
        let bucket = self.archive.as_ref().map(|archive| &archive.bucket);
        if let Some(broken) =
            Broken::by(judge_with_clock_lead(&evidence, bucket, self.clock_lead_ms))
        {
            self.report.violated(place, &broken);
        }
        let required = acked_ids(&requests).filter(|_| !self.may_lose_summaries).collect();
        self.judge_summaries(place, dump, required);
    }

    /// Checks that each of the `required` hooks has a summary in history, and that no rejected request has one.
    pub fn judge_summaries(&mut self, place: &str, dump: &Dump, required: Vec<&str>) {
        let (store, requests) = (Store::decode(dump), self.journal.requests(&self.plan));
        let mut violations = missing_summaries(&store, required);
        violations.extend(stray_summaries(&store, &requests, &self.journal.deliveries()));
        if let Some(broken) = Broken::by(violations) {
            self.report.violated(place, &broken);
        }
    }

    /// Counts the requests in `numbers` that got no response but were delivered.
    #[must_use]
    pub fn accepted_unanswered(&self, numbers: Range<u64>) -> usize {
        let delivered: std::collections::BTreeSet<_> =
            self.journal.deliveries().into_iter().map(|seen| seen.body).collect();
        numbers
            .filter(|number| self.journal.outcome(*number) == Some(Outcome::Unknown))
            .filter(|number| delivered.contains(&self.plan.request(*number, Outcome::Unknown).body))
            .count()
    }

    /// Returns the report, with the counts common to all live drills.
    #[must_use]
    pub fn conclude(self, rounds: u64) -> Report {
        let Self { journal, mut report, next, began, slowest_ready, scratch, options, .. } = self;
        let tally = journal.tally();
        (report.acked, report.refused, report.unknown) =
            (tally.acked, tally.refused, tally.unknown);
        if let Some(archive) = &self.archive {
            archive.count(&mut report);
        }
        report.count("cycles", rounds);
        report.count("requests", next.load(Ordering::SeqCst));
        report.count("sink_requests", journal.deliveries().len());
        report.count("slowest_ready_ms", millis(slowest_ready));
        report.elapsed_ms = began.elapsed().as_millis();
        scratch.keep_evidence(&options, &mut report);
        report
    }
}
