//! A stage for a load with lanes and duplicates, on a node that archives. Shared by `kill9` and `soak`.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ankusa_drills_check::store::{PlaceKind, Store};
use ankusa_drills_check::{
    Dump, Evidence, FilteredRequest, Moment, SeqHistory, Violation, acked_ids, judge_filters,
    judge_lanes, judge_with_clock_lead, missing_summaries, stray_summaries_except,
};
use serde_json::json;

use crate::harness::archive::{self, BucketReader};
use crate::harness::drill::{Broken, CannotInject, Report};
use crate::harness::filters::{self, Filters};
use crate::harness::journal::Journal;
use crate::harness::load::{Load, LoadPlan};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::reader::Reader;
use crate::harness::repeats::Repeats;
use crate::harness::scratch::Scratch;
use crate::harness::stage::start;
use crate::harness::timings::millis;
use crate::harness::worker::Worker;

/// Longest wait for the queue to drain.
const DRAINED_WITHIN: Duration = Duration::from_secs(120);

/// One store with its node setup, load, sink, bucket and report.
pub struct MixedStage {
    pub setup: NodeSetup,
    pub journal: Arc<Journal>,
    pub archive: BucketReader,
    pub report: Report,
    /// Rows that dispatch had claimed when the store's files were checked.
    pub claimed: usize,
    /// Whether an acked hook may lack its summary. A rejected request must never have one.
    pub may_lose_summaries: bool,
    /// The furthest that the drill has ever set the node's clock ahead, in milliseconds.
    pub(crate) clock_lead_ms: u64,
    plan: LoadPlan,
    /// Present if the plan has filters.
    filters: Option<Filters>,
    repeats: Repeats,
    repeated: usize,
    next: Arc<AtomicU64>,
    /// Request numbers that [`Self::forget`] skipped.
    skipped: u64,
    reader: Reader,
    history: SeqHistory,
    began: Instant,
    slowest_ready: Duration,
    slowest_judgement: Duration,
    /// Ids of settled hooks, which must never be reused.
    given: BTreeSet<String>,
    /// The hooks that had a summary at the last drain. They must keep it, unless they are forgotten.
    summarized: BTreeSet<String>,
    is_forgotten: bool,
    events_forgotten: usize,
    /// The sink. It stops when dropped.
    _worker: Worker,
}

impl MixedStage {
    /// Creates a stage with the store in `data_dir`. The caller configures the bucket that `archive` reads.
    ///
    /// # Errors
    /// The sink or the files cannot be set up.
    pub async fn new(
        drill: &'static str,
        plan: LoadPlan,
        scratch: &Scratch,
        data_dir: &Path,
        archive: BucketReader,
    ) -> Result<Self, CannotInject> {
        let journal = Arc::new(Journal::new());
        let worker = Worker::start(plan.seed, Arc::clone(&journal)).await?;
        let mut setup = NodeSetup::with_lanes(scratch.path(), data_dir, &worker.url())?
            .with_config(&json!({"http": {"routing": "tenant_path"}}))?
            .with_config(&archive::rolling())?;
        let filters = if plan.has_filters { Some(Filters::start(plan.seed).await?) } else { None };
        if let Some(filters) = &filters {
            setup = setup.with_config(&filters.config(&worker.url()))?;
        }
        Ok(Self {
            setup,
            journal,
            archive,
            report: Report::new(drill, plan.seed),
            claimed: 0,
            may_lose_summaries: false,
            clock_lead_ms: 0,
            plan,
            filters,
            repeats: Repeats::default(),
            repeated: 0,
            next: Arc::default(),
            skipped: 0,
            reader: Reader::new(&scratch.subdirectory("logs")?),
            history: SeqHistory::default(),
            began: Instant::now(),
            slowest_ready: Duration::ZERO,
            slowest_judgement: Duration::ZERO,
            given: BTreeSet::new(),
            summarized: BTreeSet::new(),
            is_forgotten: false,
            events_forgotten: 0,
            _worker: worker,
        })
    }

    /// Starts the node. Failing to start on its own store is a violation and ends the drill.
    ///
    /// # Errors
    /// As [`start`].
    pub async fn start(&mut self, place: &str) -> Result<Option<Node>, CannotInject> {
        let node = start(&self.setup, &self.journal, &mut self.report, place).await?;
        let ready_after = node.as_ref().map_or(Duration::ZERO, Node::ready_after);
        self.slowest_ready = self.slowest_ready.max(ready_after);
        Ok(node)
    }

    /// Starts clients that run until stopped.
    #[must_use]
    pub fn load(&self, clients: usize) -> Load {
        Load::start(clients, self.setup.http_port(), self.plan, &self.next, u64::MAX, &self.journal)
    }

    /// Checks the store's files as the kill left them.
    pub fn judge_files(&mut self, place: &str) {
        match self.reader.dump(&self.setup.store()) {
            Ok(dump) => {
                let store = Store::decode(&dump);
                self.claimed += store
                    .places
                    .values()
                    .flatten()
                    .filter(|at| at.kind == PlaceKind::Claimed)
                    .count();
                self.judge(place, &dump, Moment::Crash);
                self.history.learn(&dump);
            }
            Err(error) => self.report.violated_by(format!("{place}: {error}")),
        }
    }

    /// Waits for the queue to drain, checks the deliveries, and settles the delivered hooks. Returns false
    /// if the queue did not drain. No client may be running.
    ///
    /// # Errors
    /// The node does not respond, or the bucket cannot be read. Nothing is settled then.
    pub async fn drain_and_settle(
        &mut self,
        node: &Node,
        place: &str,
    ) -> Result<bool, CannotInject> {
        if !node.drain(DRAINED_WITHIN).await? {
            self.report.violated_by(format!(
                "{place}: the queue had not drained within {DRAINED_WITHIN:?}"
            ));
            return Ok(false);
        }
        let dump = node.settled_dump().await?;
        self.archive.read().await?;
        self.judge(place, &dump, Moment::Drained);
        self.history.learn(&dump);
        (self.summarized, self.is_forgotten) =
            (Store::decode(&dump).summaries.into_keys().collect(), false);
        let (answers, repeated) = (self.journal.answers(), self.journal.repeated());
        self.repeated += repeated.len();
        self.journal.settle(&self.plan);
        self.archive.bucket.settle();
        if let Some(filters) = &mut self.filters {
            filters.settle(&self.plan, &answers);
        }
        for id in self.repeats.settle(&self.plan, &answers, &repeated) {
            if !self.given.insert(id.clone()) {
                self.report.violated_by(format!("{place}: two requests were acked as hook {id}"));
            }
        }
        Ok(true)
    }

    /// Frees all evidence of single requests, after [`Self::drain_and_settle`] has succeeded. Later requests retry no
    /// earlier event, so an earlier hook that reappears counts as one that no client sent. The plan must have no forgeries.
    pub fn forget(&mut self) {
        self.next.fetch_add(LoadPlan::RETRY_SPAN, Ordering::SeqCst);
        self.skipped += LoadPlan::RETRY_SPAN;
        self.journal.forget();
        self.archive.bucket.forget();
        self.events_forgotten += std::mem::take(&mut self.repeats).count();
        self.given.clear();
        self.is_forgotten = true;
    }

    fn judge(&mut self, place: &str, dump: &Dump, moment: Moment) {
        let began = Instant::now();
        let (answers, repeated) = (self.journal.answers(), self.journal.repeated());
        let (mut requests, answered_wrong) = self.repeats.requests(&self.plan, &answers, &repeated);
        let filtered = filters::requests(&self.plan, &answers);
        filters::hide_acks(&mut requests, &filtered);
        let deliveries = self.journal.deliveries();
        let evidence = Evidence {
            requests: &requests,
            deliveries: &deliveries,
            dump,
            history: &self.history,
            moment,
        };
        let mut violations =
            judge_with_clock_lead(&evidence, Some(&self.archive.bucket), self.clock_lead_ms);
        violations.extend(answered_wrong);
        violations.extend(self.judge_summaries(&evidence, &filtered));
        if let Some(filters) = &self.filters {
            let second = filters.journal.deliveries();
            violations.extend(judge_filters(&filtered, &evidence, &second, &self.archive.bucket));
        }
        violations.extend(judge_lanes(&self.journal.lane_requests(&self.plan), &deliveries));
        if let Some(broken) = Broken::by(violations) {
            self.report.violated(place, &broken);
        }
        self.slowest_judgement = self.slowest_judgement.max(began.elapsed());
    }

    /// Checks I16. The evidence lacks settled hooks, and the acks of those that are not for the first sink.
    fn judge_summaries(
        &self,
        evidence: &Evidence<'_>,
        filtered: &[FilteredRequest],
    ) -> Vec<Violation> {
        let store = Store::decode(evidence.dump);
        // Nothing of a discarded hook is stored, so it has no summary either.
        let kept = filtered.iter().filter(|it| !it.is_discarded).map(|it| &it.request);
        let acked: BTreeSet<&str> = acked_ids(evidence.requests.iter().chain(kept)).collect();
        let settled = self.summarized.iter().map(String::as_str).filter(|_| !self.is_forgotten);
        let required = acked.iter().copied().chain(settled).filter(|_| !self.may_lose_summaries);
        let mut violations = missing_summaries(&store, required);

        let frames = self.archive.bucket.recent().flat_map(|(_, segment)| &segment.frames);
        let archived: BTreeSet<&str> = frames.map(|(_, hook)| hook.id.as_str()).collect();
        let is_known =
            |id: &str| acked.contains(id) || archived.contains(id) || self.summarized.contains(id);
        let Evidence { requests, deliveries, .. } = *evidence;
        violations.extend(stray_summaries_except(&store, requests, deliveries, is_known));
        violations
    }

    /// Returns the report, with the counts common to these drills.
    #[must_use]
    pub fn conclude(self, cycles: u64) -> Report {
        let (tally, mut report) = (self.journal.tally(), self.report);
        (report.acked, report.refused, report.unknown) =
            (tally.acked, tally.refused, tally.unknown);
        self.archive.count(&mut report);
        for (name, count) in self.filters.iter().flat_map(|filters| &filters.counts) {
            report.count(*name, *count);
        }
        report.count("cycles", cycles);
        report.count("requests", self.next.load(Ordering::SeqCst) - self.skipped);
        report.count("sink_requests", self.journal.sink_requests());
        report.count("events_settled", self.events_forgotten + self.repeats.count());
        report.count("told_as_duplicates", self.repeated);
        report.count("slowest_ready_ms", millis(self.slowest_ready));
        report.count("slowest_judgement_ms", millis(self.slowest_judgement));
        report.elapsed_ms = self.began.elapsed().as_millis();
        report
    }
}
