//! The checks of `/ready`: whether a hook that is sent now would be accepted.

use super::dependencies::Dependency;
use super::{BriefLiveness, ReadyReader, ReadyReport, ReadyStatus};
use crate::backup::{BackupHandle, NOT_CURRENT};
use crate::model::failure::FailureClass;
use crate::queue::dual::IntakeHandle;
use crate::store::uptime::FailedCheck;
use crate::supervision::ChildState;

/// A reachable intake log fails its writes, so hooks are rejected. The status stays `ready`: the gate may need a request as
/// its probe, so a load balancer must keep sending some.
pub(super) const WRITES_FAILING: &str = "writes_failing";

/// Hooks are accepted without the intake log, so the status stays `ready`.
const BYPASSED: &str = "bypassed";

/// Whether the check of the store includes a synced write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    Write,
    /// For periodic readings, so that an idle node does not write.
    Skip,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ReadyChecks {
    pub(super) is_stopping: bool,
    /// A stop has begun. A node without peers stays ready until its running deliveries have ended.
    pub(super) has_stopped_attempts: bool,
    /// A check that affects the status has failed.
    pub(super) is_unavailable: bool,
    /// The name of each check, and the reason if it fails.
    pub(super) checks: Vec<(&'static str, Option<&'static str>)>,
    pub(super) advice: Option<String>,
}

impl ReadyReader {
    /// The body of `/health` on the ingest port.
    pub fn ingest_health(&self) -> BriefLiveness<'_> {
        BriefLiveness::of_instance(&self.instance)
    }

    /// Runs the checks, including a synced write.
    pub async fn read(&self) -> ReadyReport {
        let ready = ReadyChecks::read(self, Probe::Write).await;
        let report = ReadyReport::new(ready.status(), &self.instance, &ready.checks);
        ReadyReport { advice: ready.advice, ..report }
    }
}

impl ReadyChecks {
    pub(crate) async fn read(reader: &ReadyReader, probe: Probe) -> Self {
        let mut ready = Self {
            is_stopping: *reader.stopping.borrow(),
            has_stopped_attempts: reader.dispatch.has_stopped_attempts(),
            ..Self::default()
        };

        if reader.has_store && reader.direct.is_none() {
            ready.check_store(reader, probe).await;
        }
        if let Some(intake) = &reader.intake {
            ready.checks.push(("intake", intake_failure(intake)));
        }
        if let Some(direct) = &reader.direct {
            ready.checks.push(("sinks", direct.failure().await));
        }

        // These two checks are listed only if they fail.
        let tree = reader.board.report();
        if tree.iter().any(|child| &*child.id == "ingest" && child.state == ChildState::Down) {
            ready.checks.push(("ingest", Some(FailureClass::NotRunning.as_str())));
        }
        if let Some(limit) = reader.dlq.full() {
            ready.checks.push(("dlq", Some(limit.as_str())));
            ready.advice = Some(limit.advice());
        }

        // The backup comes last, because it has its own rule for the status.
        let is_unavailable =
            ready.failures().any(|failure| !matches!(failure.reason, WRITES_FAILING | BYPASSED));
        ready.is_unavailable = is_unavailable;
        ready.check_backup(&reader.backup);
        ready
    }

    async fn check_store(&mut self, reader: &ReadyReader, probe: Probe) {
        let store = match probe {
            Probe::Write => reader.readiness.store_failure().await,
            Probe::Skip => reader.readiness.known_failure(),
        };
        // The store can be healthy while a restart of `queue` waits for the running deliveries.
        let no_writer = (!reader.writer.slot().is_running()).then_some(FailureClass::NotRunning);
        let store = store.or_else(|| reader.writer.blocked()).or(no_writer);
        self.checks.push(("store", store.map(FailureClass::as_str)));

        let is_full = !reader.store.state().accepting;
        self.checks.push(("disk", is_full.then_some(FailureClass::NoSpace.as_str())));
    }

    fn check_backup(&mut self, backup: &BackupHandle) {
        let is_not_current = !backup.superseded_in().is_empty();
        let is_fresh = backup.is_fresh();
        if is_not_current {
            self.checks.push(("backup", Some("not_current")));
            self.advice.get_or_insert_with(|| NOT_CURRENT.to_owned());
        } else if let Some(is_fresh) = is_fresh {
            self.checks.push(("backup", (!is_fresh).then_some("stale")));
        }

        let needs_fresh = backup.settings().is_some_and(|settings| settings.require_fresh);
        self.is_unavailable |= backup.is_superseded() || (is_fresh == Some(false) && needs_fresh);
    }

    pub(crate) const fn status(&self) -> ReadyStatus {
        match (self.is_stopping, self.is_unavailable) {
            (true, _) => ReadyStatus::Draining,
            (false, false) => ReadyStatus::Ready,
            (false, true) => ReadyStatus::Unavailable,
        }
    }

    /// Whether a hook that reaches the node is accepted. A node that has announced its stop still serves requests.
    pub(crate) fn accepts_hooks(&self) -> bool {
        !self.is_unavailable && self.failures().all(|failure| failure.reason != WRITES_FAILING)
    }

    pub(super) fn failures(&self) -> impl Iterator<Item = FailedCheck<'static>> {
        self.checks
            .iter()
            .filter_map(|&(check, reason)| Some(FailedCheck { check, reason: reason? }))
    }

    /// The dependency that keeps the node from accepting hooks.
    pub(super) fn dependency(&self) -> Dependency {
        match self.cause() {
            Some(cause) if !self.is_stopping => Self::dependency_of(cause),
            Some(_) | None => Dependency::Node,
        }
    }

    /// The failure that explains the others.
    pub(super) fn cause(&self) -> Option<FailedCheck<'static>> {
        // A full disk also closes the store.
        let disk =
            self.failures().find(|failure| Self::dependency_of(*failure) == Dependency::Disk);
        disk.or_else(|| self.failures().find(|failure| failure.reason != BYPASSED))
    }

    pub(super) fn dependency_of(failure: FailedCheck<'_>) -> Dependency {
        match failure.check {
            "store" | "disk" if failure.reason != FailureClass::NotRunning.as_str() => {
                Dependency::Disk
            }
            "intake" => Dependency::Log,
            "backup" if failure.reason == "stale" => Dependency::Backups,
            _ => Dependency::Node,
        }
    }
}

/// Returns the reason that hooks cannot use the intake log, if there is one.
fn intake_failure(intake: &IntakeHandle) -> Option<&'static str> {
    let is_down = intake.is_down();
    let hold = intake.hold();
    let has_wrong_clock = intake.has_wrong_clock();
    let is_gate_open = intake.is_gate_open();

    let reason = match hold {
        _ if is_down => "down",
        Some(hold) => hold.as_str(),
        None if has_wrong_clock => "wrong_clock",
        None if is_gate_open => WRITES_FAILING,
        None => return None,
    };
    Some(if intake.accepts_local() { BYPASSED } else { reason })
}
