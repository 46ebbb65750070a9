//! Shared by the drills that cut one recording at every operation.
//!
//! A node ingests hooks under the recorder, which writes every disk operation, response and delivery to one totally
//! ordered log. For the moment before each operation, the drill builds the disk image that a crash could have left, and
//! checks it: acked hooks are stored or delivered, rejected hooks are absent, counters match the rows, and the rows are
//! consistent. A real node is started on a sample of the images, and must recover unaided and deliver the rest.
//!
//! Halfway through, one fsync fails, as on a disk that loses a page and reports it once. The hooks that it covered are
//! rejected, and no later image may contain them.
//!
//! The recorded node's fsyncs are delayed to take as long as on a real disk. A response sent before the fsync returns is
//! therefore caught even on a machine with instant fsyncs.

pub mod fault;
pub mod images;
pub mod recorder;
pub mod restarts;
pub mod session;
pub mod timeline;
mod wal_gap;

use std::time::Instant;

use ankusa_drills_check::SeqHistory;
use ankusa_drills_replay::{Disk, Op, Policy, decode};

use self::images::{Finding, NAME_RULE, Outcome, Recording, Shot, What};
use self::recorder::Recorder;
use self::session::{Ends, NotRecorded, Session};
use self::timeline::{Cut, Past, Timeline};
use crate::harness::control;
use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::load::LoadPlan;
use crate::harness::scratch::Scratch;
use crate::harness::stage::runtime;

/// Hooks sent while recording.
const HOOKS: u64 = 2_000;

/// Concurrent clients while recording.
const CLIENTS: usize = 32;

/// The default number of images to check, which takes about a minute.
const IMAGES: u64 = 2_400;

/// One image in this many is also given to a real node.
const RESTART_ONE_IN: usize = 120;

/// The maximum number of images with only stalled lanes that a real node may repair. More than this is not a transient
/// state.
pub(crate) const RESTART_STALLED: usize = 4;

/// The maximum number of images with a corrupt WAL that a real node is started on. It must prove that no acked hook
/// follows the corruption.
const RESTART_DAMAGED: usize = 8;

/// A drill that checks the crash images of one recording.
#[derive(Clone, Copy, Debug)]
pub struct ImageDrill {
    pub name: &'static str,
    /// The policies that determine the disk's state after a cut.
    pub policies: &'static [Policy],
    /// The number of random images per cut and policy.
    pub draws: u64,
}

impl ImageDrill {
    /// Records one session and checks its images.
    ///
    /// # Errors
    /// The drill could not inject its fault.
    pub fn run(&self, options: &DrillOptions) -> Result<Report, CannotInject> {
        let started = Instant::now();
        control::calibrate(options.seed)?;
        let runtime = runtime()?;
        let scratch = Scratch::in_memory()?;
        let recorder = Recorder::new(&scratch)?;
        let mut report = Report::new(self.name, options.seed);
        let session = Session {
            seed: options.seed,
            numbers: 0..HOOKS,
            clients: CLIENTS,
            fails_sync: true,
            ends: Ends::Stopped,
        };
        let recorded = runtime.block_on(session.record(&scratch, &recorder)).or_void()?;
        let tally = recorded.tally;
        (report.acked, report.refused, report.unknown) =
            (tally.acked, tally.refused, tally.unknown);
        report.count("held", tally.held);
        if !recorded.ended_well {
            report.violated_by("the recorded node did not drain and end well".to_owned());
        }
        let log = recorder.read_log()?;
        let ops = decode(&log).or_cannot("read the operation log")?;
        let plan = LoadPlan::new(options.seed).with_forgeries();
        let timeline = Timeline::new(&ops, plan, session.numbers.clone(), Past::default());
        let base = Disk::new(&recorder.root().display().to_string(), NAME_RULE);
        let history = SeqHistory::default();
        let recording = Recording {
            base: &base,
            ops: &ops,
            timeline: &timeline,
            history: &history,
            seed: options.seed,
            policies: self.policies,
            draws: self.draws,
        };
        let stride = self.stride(options, timeline.cuts().len());
        let cuts: Vec<Cut> = timeline.cuts().iter().copied().step_by(stride).collect();
        let judging = Instant::now();
        let mut outcome = images::judge_all(recording, &cuts, &scratch)?;
        report.count("images_a_minute", a_minute(&outcome, judging));
        let mut shots = to_restart(recording, &cuts, &outcome);
        // If few images have stalled lanes, restarting a node on them decides the result.
        let stalled = outcome.stalled();
        report.count("images_with_stalled_lanes", stalled.len());
        if stalled.len() <= RESTART_STALLED {
            outcome.excuse_stalled();
            shots.extend(stalled);
        }
        report.count("nodes_restarted", shots.len());
        let restarts = runtime.block_on(restarts::judge_some(recording, shots, &scratch))?;
        report.count("operations", ops.len());
        report.count("failed_syncs", failed_syncs(&ops));
        report.count("cuts", timeline.cuts().len());
        report.count("stride", stride);
        count_images(&mut report, &outcome);
        tell(&mut report, "", outcome.findings.into_iter().chain(restarts));
        report.elapsed_ms = started.elapsed().as_millis();
        scratch.keep_evidence(options, &mut report);
        Ok(report)
    }

    /// Returns the step between checked cuts: `--stride` if set, else the step that yields about the requested number of
    /// images.
    fn stride(&self, options: &DrillOptions, cuts: usize) -> usize {
        let number = |asked: u64| usize::try_from(asked).unwrap_or(usize::MAX);
        let images = number(options.cycles.unwrap_or(IMAGES)).max(1);
        let fitting = (cuts * self.policies.len() * number(self.draws)).div_ceil(images);
        options.stride.map_or(fitting, number).max(1)
    }
}

trait OrVoid<T> {
    /// Treats a node that does not start on an empty disk as a setup failure, since no crash was tested.
    fn or_void(self) -> Result<T, CannotInject>;
}

impl<T> OrVoid<T> for Result<T, NotRecorded> {
    fn or_void(self) -> Result<T, CannotInject> {
        self.map_err(|error| match error {
            NotRecorded::Down(down) => {
                CannotInject(format!("cannot start the node under the recorder: {down}"))
            }
            NotRecorded::CannotInject(error) => error,
        })
    }
}

/// Picks the images to restart a node on: a seeded sample, and some with a corrupt WAL.
fn to_restart(recording: Recording<'_>, cuts: &[Cut], outcome: &Outcome) -> Vec<Shot> {
    let images = outcome.images.values().sum::<u64>();
    let count = usize::try_from(images).unwrap_or(0).div_ceil(RESTART_ONE_IN);
    let mut shots = restarts::draw(recording, cuts, count);
    let every = outcome.damaged.len().div_ceil(RESTART_DAMAGED).max(1);
    shots.extend(outcome.damaged.iter().step_by(every));
    shots
}

fn a_minute(outcome: &Outcome, since: Instant) -> u64 {
    let images: u64 = outcome.images.values().sum();
    let elapsed_ms = u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX);
    images.saturating_mul(60_000) / elapsed_ms.max(1)
}

/// Adds the image counts to a report.
pub fn count_images(report: &mut Report, outcome: &Outcome) {
    let unreadable = |finding: &&Finding| matches!(finding.what, What::Unreadable(_));
    report.count("images", outcome.images.values().sum::<u64>());
    report.count("images_by_policy", serde_json::json!(outcome.images));
    report.count("images_opened", outcome.opened);
    report.count("images_damaged", outcome.damaged.len());
    report.count("images_unreadable", outcome.findings.iter().filter(unreadable).count());
}

/// Adds findings to a report, with their locations.
pub fn tell(report: &mut Report, place: &str, findings: impl IntoIterator<Item = Finding>) {
    for finding in findings {
        let place = format!("{place}{}", finding.place());
        match finding.what {
            What::Broken(broken) | What::Stalled(broken) => report.violated(&place, &broken),
            What::Unreadable(error) => report.violated_by(format!("{place}: {error}")),
        }
    }
}

fn failed_syncs(ops: &[Op<'_>]) -> usize {
    ops.iter().filter(|op| matches!(op, Op::SyncFailed { .. })).count()
}
