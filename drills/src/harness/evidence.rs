//! The evidence of a failed drill: its files, the logs of its nodes, and the nodes that died.
//!
//! A drill can end at any `?` or panic, and a value that is dropped then cannot know why. So directories and nodes report to the
//! [`EvidenceCollector`] of their thread, and [`collect`] decides once it has the result. Benchmarks have no collector.

use std::any::Any;
use std::cell::RefCell;
use std::fmt::Write;
use std::os::unix::process::ExitStatusExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tempfile::TempDir;

use crate::harness::drill::{CannotInject, Drill, DrillOptions, Report, Verdict};

/// The number of logs that an error quotes. No drill has more nodes that interact.
const QUOTED_LOGS: usize = 3;

/// The number of lines that are quoted from each log.
const LOG_LINES: usize = 12;

/// The exit code of a Rust program whose main thread has panicked.
const PANICKED: i32 = 101;

thread_local! {
    static CURRENT: RefCell<Option<EvidenceCollector>> = const { RefCell::new(None) };
}

/// A handle to the evidence of one run of a drill.
#[derive(Clone, Default)]
pub(crate) struct EvidenceCollector(Arc<Mutex<CollectedEvidence>>);

#[derive(Default)]
struct CollectedEvidence {
    /// The directories that were dropped since the last one was created.
    released: Vec<TempDir>,
    /// The directories in which a violation was found.
    violated: Vec<TempDir>,
    /// The logs of the nodes, in the order of their last start.
    logs: Vec<PathBuf>,
    deaths: Vec<NodeDeath>,
}

/// An exit that the drill has neither caused nor checked.
struct NodeDeath {
    status: ExitStatus,
    log: PathBuf,
    /// Read immediately, because a restarted node appends to the same log.
    quoted_log: String,
}

impl EvidenceCollector {
    /// Returns the collector of the drill that this thread works for.
    pub(crate) fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    pub(crate) fn set_current(collector: Option<Self>) {
        CURRENT.set(collector);
    }

    /// Postpones the removal of a directory, because the drill may be failing.
    pub(crate) fn release(&self, directory: TempDir) {
        self.lock().released.push(directory);
    }

    /// Removes the released directories, except that of a node that has died. A drill that creates another one is not
    /// ending, and may need the space.
    pub(crate) fn remove_released(&self) {
        let CollectedEvidence { released, deaths, .. } = &mut *self.lock();
        released.retain(|it| deaths.iter().any(|death| death.log.starts_with(it.path())));
    }

    /// Retains a directory until the end of the drill.
    pub(crate) fn retain(&self, directory: TempDir) {
        self.lock().violated.push(directory);
    }

    pub(crate) fn node_started(&self, log: &Path) {
        let logs = &mut self.lock().logs;
        logs.retain(|other| other != log);
        logs.push(log.to_owned());
    }

    pub(crate) fn node_died(&self, status: ExitStatus, log: &Path) {
        let death = NodeDeath { status, log: log.to_owned(), quoted_log: quote_log(log) };
        self.lock().deaths.push(death);
    }

    fn lock(&self) -> MutexGuard<'_, CollectedEvidence> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs a drill with a collector, and adds the evidence to its failure. A panic becomes an error.
pub(super) fn collect(drill: &Drill, options: &DrillOptions) -> Result<Report, CannotInject> {
    let (began, collector) = (Instant::now(), EvidenceCollector::default());
    EvidenceCollector::set_current(Some(collector.clone()));
    let result = catch_unwind(AssertUnwindSafe(|| (drill.run)(options)));
    let result = result.unwrap_or_else(|panic| Err(panic_error(&*panic)));
    EvidenceCollector::set_current(None);
    let mut evidence = std::mem::take(&mut *collector.lock());

    let mut report = match result {
        // A completed drill may have provoked an orderly exit, for example with a corrupt store. None provokes a crash.
        Ok(report) => {
            evidence.deaths.retain(|death| is_crash(death.status));
            report
        }
        Err(error) if evidence.deaths.is_empty() => return Err(evidence.add_to(error, options)),
        // The death has probably caused the error.
        Err(error) => {
            let mut report = Report::new(drill.name, options.seed);
            report.count("ended_early", error.to_string());
            report.elapsed_ms = began.elapsed().as_millis();
            report
        }
    };

    // A death names no invariant, so that it does not count as the detection of a canary.
    for NodeDeath { status, quoted_log, .. } in &evidence.deaths {
        report.violated_by(format!("a node died ({status}){quoted_log}"));
    }
    if report.verdict == Verdict::Violated {
        name_directories(&mut report, evidence.keep_directories(options));
    }
    Ok(report)
}

impl CollectedEvidence {
    /// Appends the latest logs and the kept directories to an error.
    fn add_to(self, CannotInject(mut text): CannotInject, options: &DrillOptions) -> CannotInject {
        let logs = self.logs.iter().rev().filter(|log| log.exists());
        text.extend(logs.take(QUOTED_LOGS).map(|log| quote_log(log)));
        for directory in self.keep_directories(options) {
            let _ = write!(text, "\nevidence: {directory}");
        }
        CannotInject(text)
    }

    /// Keeps the remaining directories if that was requested, and returns the paths of the outermost ones.
    fn keep_directories(self, options: &DrillOptions) -> Vec<String> {
        if !options.keeps_evidence {
            return Vec::new();
        }
        let kept: Vec<_> =
            self.violated.into_iter().chain(self.released).map(TempDir::keep).collect();
        let is_nested = |path: &Path| kept.iter().any(|it| it != path && path.starts_with(it));
        kept.iter().filter(|path| !is_nested(path)).map(|path| path.display().to_string()).collect()
    }
}

/// `evidence` is one path, which the drill may have chosen itself. `other_evidence` lists the rest.
fn name_directories(report: &mut Report, mut directories: Vec<String>) {
    let Some(first) = directories.first() else { return };
    let named = report.counts.entry("evidence".into()).or_insert_with(|| first.as_str().into());
    directories.retain(|directory| named.as_str() != Some(directory));
    if !directories.is_empty() {
        report.count("other_evidence", directories);
    }
}

/// Whether a process was ended by a signal or a panic.
pub(crate) fn is_crash(status: ExitStatus) -> bool {
    status.signal().is_some() || status.code() == Some(PANICKED)
}

fn panic_error(panic: &(dyn Any + Send)) -> CannotInject {
    let formatted = panic.downcast_ref::<String>().map(String::as_str);
    let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
    CannotInject(format!("the drill panicked: {}", message.unwrap_or("no message")))
}

/// Returns the last lines of a log.
pub(crate) fn log_tail(log: &Path) -> String {
    let bytes = std::fs::read(log).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let lines: Vec<&str> = text.lines().collect();
    lines.get(lines.len().saturating_sub(LOG_LINES)..).unwrap_or_default().join("\n")
}

/// Returns the path and the indented end of a log, starting with a line break.
fn quote_log(log: &Path) -> String {
    format!("\n{} ends with:\n{}", log.display(), log_tail(log)).replace('\n', "\n      ")
}
