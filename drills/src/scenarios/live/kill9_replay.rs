//! Sends SIGKILL repeatedly while a dead-letter, an archive and a quarantine replay job run under live load.
//!
//! Each round fills one source per kind of job: the worker rejects the hooks of `dlq`, accepts those of `archive`, and
//! `quarantine` does not know its hooks' secret yet. Then the worker and the secret are repaired, and the three jobs start.
//! The node is killed until they are done, and its store's rows and counters are checked after every kill.
//!
//! At the end of a round, every selected hook must have arrived with its job's id, every acked live hook must have arrived,
//! and no forged hook. Within a lane, the hooks of a job keep their order, and so do the live hooks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ankusa_drills_check::store::Store;
use ankusa_drills_check::{Dump, Invariant, Moment, judge_rows, only_stalled_lanes};
use ankusa_drills_replay::Rng;
use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::harness::drill::{Broken, CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::http::Connection;
use crate::harness::load::{KEY_HEADER, LANE_HEADER, PATIENCE, PREFIX, hmac_sha256};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::reader::Reader;
use crate::harness::scratch::Scratch;
use crate::harness::stage::on_a_runtime;
use crate::harness::worker::Worker;
use crate::harness::{archive, replays};

/// Default number of rounds.
const ROUNDS: u64 = 5;

/// The kinds of job. Each has a source of the same name.
const KINDS: [&str; 3] = ["dlq", "archive", "quarantine"];

/// The hooks that each job selects, and its rate per second. A job therefore outlasts several kills.
const HOOKS: u64 = 120;
const RATE: u64 = 50;

const LANES: u64 = 4;

/// Delay from a start to its kill, in milliseconds.
const KILL_AFTER_MS: std::ops::Range<u64> = 100..900;

/// Jobs that have not finished after this many kills get an undisturbed run, because a slow machine may not progress
/// between kills.
const MAX_KILLS: u64 = 12;

/// Timeout for the jobs to finish and the queue to drain.
const FINISHED_WITHIN: Duration = Duration::from_secs(120);

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let (started, scratch) = (Instant::now(), Scratch::on_disk()?);
        let mut drill = Drill::new(options, &scratch).await?;
        let mut rounds = 0;
        while match (options.cycles, options.lasting) {
            (None, Some(lasting)) => started.elapsed() < lasting,
            (cycles, _) => rounds < cycles.unwrap_or(ROUNDS),
        } {
            rounds += 1;
            drill.round(&format!("secret of round {rounds}")).await?;
        }
        let Drill { mut report, kills, replayed, .. } = drill;
        report.count("cycles", rounds);
        report.count("kills_during_jobs", kills);
        report.count("replayed", replayed);
        report.elapsed_ms = started.elapsed().as_millis();
        scratch.keep_evidence(options, &mut report);
        Ok(report)
    })
}

/// A request. Its body is its source and its number, which is unique and ascends in the order of sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Hook {
    source: &'static str,
    number: u64,
}

impl Hook {
    fn body(self) -> String {
        format!("{} {}", self.source, self.number)
    }

    fn of_body(body: &[u8]) -> Option<Self> {
        let (source, number) = std::str::from_utf8(body).ok()?.split_once(' ')?;
        let source = KINDS.into_iter().find(|kind| *kind == source)?;
        Some(Self { source, number: number.parse().ok()? })
    }

    /// Returns the status and the body of the response, or `None` if there was none.
    async fn send(self, port: u16, secret: &str) -> Option<(StatusCode, Value)> {
        let (body, lane) = (self.body(), (self.number % LANES).to_string());
        let signature = format!("sha256={}", hmac_sha256(secret, body.as_bytes()));
        let headers =
            [("x-hub-signature-256", &*signature), (KEY_HEADER, &*body), (LANE_HEADER, &*lane)];
        let path = format!("{PREFIX}/{}", self.source);
        let mut connection = Connection::to_port(port).await.ok()?;
        let sent = connection.send(Method::POST, &path, &headers, body.clone().into(), PATIENCE);
        let answer = sent.await.ok()?;
        Some((answer.status, serde_json::from_slice(&answer.body).unwrap_or_default()))
    }
}

/// A request that the worker accepted: its hook, unless the body is corrupt, and the id of its replay job.
type Arrival = (Option<Hook>, Option<String>);

/// The evidence of one round.
#[derive(Default)]
struct Round {
    selected: Vec<Hook>,
    live: Vec<Hook>,
    /// Hooks that must never arrive: forged ones, and those that got a 503.
    forbidden: BTreeSet<Hook>,
    /// The id of each kind's job.
    jobs: BTreeMap<&'static str, String>,
}

struct Drill {
    setup: NodeSetup,
    reader: Reader,
    worker: Worker,
    /// While set, the worker permanently rejects the hooks of `dlq`.
    is_broken: Arc<AtomicBool>,
    arrivals: mpsc::UnboundedReceiver<Arrival>,
    rng: Rng,
    report: Report,
    numbers: u64,
    kills: u64,
    replayed: usize,
}

impl Drill {
    async fn new(options: &DrillOptions, scratch: &Scratch) -> Result<Self, CannotInject> {
        let (is_broken, (arrived, arrivals)) =
            (Arc::<AtomicBool>::default(), mpsc::unbounded_channel());
        let rejects = Arc::clone(&is_broken);
        let worker = Worker::scripted(move |headers, body| {
            if rejects.load(Ordering::SeqCst) && body.starts_with(b"dlq") {
                return StatusCode::UNPROCESSABLE_ENTITY;
            }
            let job = headers.get(replays::ID_HEADER).and_then(|id| id.to_str().ok());
            let _ = arrived.send((Hook::of_body(body), job.map(str::to_owned)));
            StatusCode::OK
        })
        .await?;
        let setup = NodeSetup::new(scratch.path(), &scratch.subdirectory("data")?, &worker.url())?
            .with_config(&archive::rolling())?
            .with_config(&archive::in_directory(&scratch.subdirectory("bucket")?))?;
        Ok(Self {
            setup,
            reader: Reader::new(&scratch.subdirectory("logs")?),
            worker,
            is_broken,
            arrivals,
            rng: Rng::new(options.seed),
            report: Report::new("kill9_replay", options.seed),
            numbers: 0,
            kills: 0,
            replayed: 0,
        })
    }

    async fn round(&mut self, secret: &str) -> Result<(), CannotInject> {
        let (mut round, from) = (Round::default(), replays::now_ms());
        self.fill(secret, &mut round).await?;
        let to = replays::now_ms();
        replays::wait_until_replayable(to).await;
        self.is_broken.store(false, Ordering::SeqCst);
        self.configure(secret, secret)?;
        let mut node = self.start().await?;
        for kind in KINDS {
            let mut job = json!({"kind": kind, "source_id": kind, "rate": RATE});
            if kind == "archive" {
                (job["from"], job["to"]) = (from.into(), to.into());
            }
            round.jobs.insert(kind, replays::start(&node, &job).await?);
        }
        for _ in 0..MAX_KILLS {
            if !replays::any_is_running(&node).await? {
                break;
            }
            self.load_and_kill(node, secret, &mut round).await?;
            self.kills += 1;
            let place = format!("after kill {}", self.kills);
            let dump = self.reader.dump(&self.setup.store()).or_cannot("read the store")?;
            self.check_rows(&place, &dump, Moment::Crash);
            node = self.start().await?;
        }
        if !replays::finish(&node, FINISHED_WITHIN).await? || !node.drain(FINISHED_WITHIN).await? {
            self.report.violated_by(format!("the jobs were not done within {FINISHED_WITHIN:?}"));
        }
        let dump = node.settled_dump().await?;
        self.check_rows("after the jobs", &dump, Moment::Drained);
        self.check_summaries(&dump, &round);
        self.check_arrivals(&round);
        self.check_dedupe_keys(secret, &round).await;
        node.stop_cleanly().await
    }

    /// Produces the dead letters, the archived hooks and the quarantined hooks. Every tenth number is a forgery.
    async fn fill(&mut self, secret: &str, round: &mut Round) -> Result<(), CannotInject> {
        self.is_broken.store(true, Ordering::SeqCst);
        self.configure(secret, "an outdated secret")?;
        let (node, port) = (self.start().await?, self.setup.http_port());
        for source in KINDS {
            for _ in 0..HOOKS {
                let hook = self.next_hook(source);
                let is_forged = source == "quarantine" && hook.number.is_multiple_of(10);
                let answer = hook.send(port, if is_forged { "a guess" } else { secret }).await;
                if !answer.as_ref().is_some_and(|(status, _)| status.is_success()) {
                    return Err(CannotInject(format!("cannot fill {source}: got {answer:?}")));
                }
                if is_forged {
                    round.forbidden.insert(hook);
                } else {
                    round.selected.push(hook);
                    self.report.acked += 1;
                }
                // The pen is ordered by the millisecond of arrival.
                sleep(Duration::from_millis(1)).await;
            }
        }
        if !node.drain(FINISHED_WITHIN).await? {
            return Err(CannotInject("cannot fill the sources: the queue does not drain".into()));
        }
        node.stop_cleanly().await?;
        while self.arrivals.try_recv().is_ok() {}
        Ok(())
    }

    /// Sends live hooks, one at a time, into the lanes that the jobs use.
    async fn load_and_kill(
        &mut self,
        node: Node,
        secret: &str,
        round: &mut Round,
    ) -> Result<(), CannotInject> {
        let after = KILL_AFTER_MS.start + self.rng.below(KILL_AFTER_MS.end - KILL_AFTER_MS.start);
        let kill = async {
            sleep(Duration::from_millis(after)).await;
            node.kill()
        };
        let load = async {
            for source in KINDS.into_iter().cycle() {
                let hook = self.next_hook(source);
                match hook.send(self.setup.http_port(), secret).await {
                    Some((StatusCode::CREATED, _)) => round.live.push(hook),
                    Some(_) => _ = round.forbidden.insert(hook),
                    None => break,
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::join!(kill, load).0
    }

    fn check_rows(&mut self, place: &str, dump: &Dump, moment: Moment) {
        let violations = judge_rows(dump, moment);
        // The next start repairs a stalled lane; the check after the jobs fails if it does not.
        let is_repairable = moment == Moment::Crash && only_stalled_lanes(&violations, dump);
        if let Some(broken) = Broken::by(violations).filter(|_| !is_repairable) {
            self.report.violated(place, &broken);
        }
    }

    /// Finds each hook's summary by its dedupe key, which is its body. A quarantined hook gets one when it is released.
    fn check_summaries(&mut self, dump: &Dump, round: &Round) {
        let keys = Store::decode(dump).summaries.into_values().filter_map(|it| it.dedupe_key);
        let summarized: BTreeSet<Hook> = keys.filter_map(|key| Hook::of_body(&key)).collect();
        let missing =
            round.selected.iter().chain(&round.live).filter(|it| !summarized.contains(*it));
        let missing = missing.map(|hook| format!("{hook:?} was accepted and has no summary"));
        let stray = round.forbidden.intersection(&summarized);
        for finding in
            missing.chain(stray.map(|hook| format!("{hook:?} has a summary and was rejected")))
        {
            self.report.violated_as(Invariant::HistoryMatchesAcks.code(), finding);
        }
    }

    fn check_arrivals(&mut self, round: &Round) {
        let mut violated =
            |invariant: Invariant, text| self.report.violated_as(invariant.code(), text);
        let (mut seen, mut last_of_lane) = (BTreeSet::new(), BTreeMap::new());
        while let Ok((hook, job)) = self.arrivals.try_recv() {
            let Some(hook) = hook else {
                violated(Invariant::BytesAreKept, "a body arrived that no client sent".to_owned());
                continue;
            };
            if round.forbidden.contains(&hook) {
                violated(Invariant::RefusedIsForgotten, format!("{hook:?} was delivered"));
            }
            let lane = (hook.source, hook.number % LANES, job.clone());
            if seen.insert((hook, job))
                && let Some(later) = last_of_lane.insert(lane, hook).filter(|last| *last > hook)
            {
                violated(Invariant::LanesKeepOrder, format!("{hook:?} arrived after {later:?}"));
            }
        }
        let replayed =
            round.selected.iter().map(|hook| (*hook, round.jobs.get(hook.source).cloned()));
        for missing in replayed.chain(round.live.iter().map(|hook| (*hook, None))) {
            if !seen.contains(&missing) {
                violated(Invariant::AckedIsKept, format!("{missing:?} never arrived"));
            }
        }
        self.replayed += round.selected.len();
        self.report.acked += round.live.len() as u64;
    }

    /// Checks that a provider's retry of a replayed hook is still a duplicate.
    async fn check_dedupe_keys(&mut self, secret: &str, round: &Round) {
        for hook in round.selected.iter().step_by(10) {
            let answer = hook.send(self.setup.http_port(), secret).await;
            if !answer.as_ref().is_some_and(|(_, body)| body["duplicate"] == true) {
                let finding = format!("a retry of {hook:?} got {answer:?}");
                self.report.violated_as(Invariant::KeysMakeOneHook.code(), finding);
            }
        }
    }

    fn next_hook(&mut self, source: &'static str) -> Hook {
        self.numbers += 1;
        Hook { source, number: self.numbers }
    }

    fn configure(&mut self, secret: &str, of_quarantine: &str) -> Result<(), CannotInject> {
        for kind in KINDS {
            let secret = if kind == "quarantine" { of_quarantine } else { secret };
            let source = json!({
                "verify": {"type": "github", "secret": secret},
                "on_verify_failure": "quarantine",
                "dedupe": {"header": KEY_HEADER},
                "sinks": [{
                    "type": "http",
                    "url": self.worker.url(),
                    "allow_unsigned": true,
                    "ordered": {"by": {"header": LANE_HEADER}},
                }],
            });
            self.setup = self.setup.clone().with_config(&json!({"sources": {kind: source}}))?;
        }
        Ok(())
    }

    async fn start(&self) -> Result<Node, CannotInject> {
        self.setup.start().await.or_cannot("start the node")
    }
}
