//! The current status of the supervision tree: states, restart counts and last failures.
//!
//! Written by the supervisors, read by `ctl tree`, the metrics and the tests. A read never waits for an actor, so a
//! supervisor can be inspected in the middle of a restart.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// The id by which the root supervisor is crashed. The root has no row, because no supervisor reports on it.
pub const ROOT_ID: &str = "node";

/// The state of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildState {
    /// Not started yet, or restarting.
    Starting,
    Running,
    /// Stopped on purpose.
    Stopped,
    /// Its restart budget is exhausted; it will be retried later.
    Down,
}

impl ChildState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Stopped => "stopped",
            Self::Down => "down",
        }
    }
}

/// One line of the tree.
#[derive(Clone, Debug)]
pub struct ChildReport {
    pub id: Arc<str>,
    /// The id of its supervisor; empty for the root's own children.
    pub parent: Arc<str>,
    /// A supervisor's restart strategy; empty for a worker.
    pub strategy: &'static str,
    pub state: ChildState,
    /// Starts after the first.
    pub restarts: u64,
    /// The number of times its restart budget was exhausted.
    pub downs: u64,
    pub last_failure: Option<String>,
    /// The time at which it entered `state`.
    pub since: Instant,
}

/// The result of [`Board::crash_and_wait`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashOutcome {
    /// The child has failed. If it is a supervisor, it may still be stopping its own children.
    Crashed,
    /// The child is still busy with earlier messages.
    Pending,
    /// The child was not running, or was stopped before it crashed.
    NotRunning,
}

type CrashFn = Box<dyn Fn() -> bool + Send + Sync>;

struct ChildRow {
    report: ChildReport,
    starts: u64,
    crash: Option<CrashFn>,
    /// Notified when the child fails, and dropped when it is stopped.
    crash_waiters: Vec<oneshot::Sender<()>>,
}

#[derive(Default)]
struct ChildRows {
    order: Vec<Arc<str>>,
    by_id: BTreeMap<Arc<str>, ChildRow>,
    crash_root: Option<CrashFn>,
}

/// Shared by every supervisor of one node.
#[derive(Clone, Default)]
pub struct Board {
    rows: Arc<Mutex<ChildRows>>,
}

impl Board {
    /// Every child, supervisors before their children, in start order.
    pub fn report(&self) -> Vec<ChildReport> {
        let rows = self.rows();
        let reports = rows.order.iter().filter_map(|id| rows.by_id.get(id));
        reports.map(|row| row.report.clone()).collect()
    }

    /// Returns the id that `name` spells. Case and separators do not count, so `DlqReaper` and `dlq-reaper` are `dlq_reaper`.
    pub fn id_of(&self, name: &str) -> Option<Arc<str>> {
        let letters = |name: &str| name.replace(['_', '-', ' '], "").to_lowercase();
        let wanted = letters(name);

        let rows = self.rows();
        let root = rows.crash_root.as_ref().map(|_| Arc::from(ROOT_ID));
        rows.order.iter().cloned().chain(root).find(|id| letters(id) == wanted)
    }

    /// Makes a child panic in its own handler. Returns false if the child does not exist or is not running.
    pub fn crash(&self, id: &str) -> bool {
        let rows = self.rows();
        let crash = match rows.by_id.get(id) {
            Some(row) => row.crash.as_ref(),
            None => rows.crash_root.as_ref().filter(|_| id == ROOT_ID),
        };
        crash.is_some_and(|crash| crash())
    }

    /// Makes a child panic, and waits up to `limit` until it has failed.
    pub async fn crash_and_wait(&self, id: &str, limit: Duration) -> CrashOutcome {
        let Some(crashed) = self.send_crash(id) else { return CrashOutcome::NotRunning };
        match timeout(limit, crashed).await {
            Ok(Ok(())) => CrashOutcome::Crashed,
            Ok(Err(_stopped)) => CrashOutcome::NotRunning,
            Err(_elapsed) => CrashOutcome::Pending,
        }
    }

    /// Sends the message and adds a waiter under one lock, so that the crash cannot be recorded between the two.
    fn send_crash(&self, id: &str) -> Option<oneshot::Receiver<()>> {
        let mut rows = self.rows();
        let row = rows.by_id.get_mut(id)?;
        if !row.crash.as_ref().is_some_and(|crash| crash()) {
            return None;
        }

        let (waiter, crashed) = oneshot::channel();
        row.crash_waiters.push(waiter);
        Some(crashed)
    }

    /// Lets [`Self::crash`] reach the root supervisor.
    pub(crate) fn announce_root(&self, crash: impl Fn() -> bool + Send + Sync + 'static) {
        self.rows().crash_root = Some(Box::new(crash));
    }

    /// Adds a child the first time it is seen; a restarted supervisor announces the same ones again.
    pub(super) fn announce(
        &self,
        id: &Arc<str>,
        parent: &Arc<str>,
        strategy: &'static str,
        crash: Option<CrashFn>,
    ) {
        let mut rows = self.rows();
        if let Some(row) = rows.by_id.get_mut(id) {
            row.crash = crash;
            return;
        }

        let report = ChildReport {
            id: Arc::clone(id),
            parent: Arc::clone(parent),
            strategy,
            state: ChildState::Starting,
            restarts: 0,
            downs: 0,
            last_failure: None,
            since: Instant::now(),
        };
        let at = rows.index_after_descendants(parent);
        rows.order.insert(at, Arc::clone(id));
        let row = ChildRow { report, starts: 0, crash, crash_waiters: Vec::new() };
        rows.by_id.insert(Arc::clone(id), row);
    }

    pub(super) fn started(&self, id: &str) {
        self.change(id, |row| {
            row.starts += 1;
            row.report.restarts = row.starts - 1;
            row.report.state = ChildState::Running;
        });
    }

    pub(super) fn failed(&self, id: &str, failure: String) {
        self.change(id, |row| {
            row.report.state = ChildState::Starting;
            row.report.last_failure = Some(failure);
            for waiter in row.crash_waiters.drain(..) {
                // The caller may have stopped waiting.
                let _ = waiter.send(());
            }
        });
    }

    pub(super) fn stopped(&self, id: &str) {
        self.change(id, |row| {
            row.report.state = ChildState::Stopped;
            row.crash_waiters.clear();
        });
    }

    pub(super) fn down(&self, id: &str) {
        self.change(id, |row| {
            row.report.state = ChildState::Down;
            row.report.downs += 1;
        });
    }

    fn change(&self, id: &str, change: impl FnOnce(&mut ChildRow)) {
        if let Some(row) = self.rows().by_id.get_mut(id) {
            change(row);
            row.report.since = Instant::now();
        }
    }

    fn rows(&self) -> MutexGuard<'_, ChildRows> {
        self.rows.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ChildRows {
    /// The index after all existing descendants of `parent`.
    fn index_after_descendants(&self, parent: &Arc<str>) -> usize {
        let Some(parent_at) = self.order.iter().position(|id| id == parent) else {
            return self.order.len();
        };
        let below = self.order.iter().skip(parent_at + 1);
        parent_at + 1 + below.take_while(|id| self.is_descendant(id, parent)).count()
    }

    fn is_descendant(&self, id: &Arc<str>, ancestor: &Arc<str>) -> bool {
        let mut at = Arc::clone(id);
        while let Some(row) = self.by_id.get(&at) {
            if row.report.parent == *ancestor {
                return true;
            }
            at = Arc::clone(&row.report.parent);
        }
        false
    }
}
