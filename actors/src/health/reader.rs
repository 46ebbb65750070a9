//! The statuses from which the readiness and the health are read.

use std::sync::Arc;

use tokio::sync::watch;

use crate::archive::{Archive, ArchiveHandle};
use crate::audit::AuditHandle;
use crate::backup::BackupHandle;
use crate::catch_up::CatchUpStatus;
use crate::claim_check::CheckIn;
use crate::direct::DirectHandle;
use crate::dispatch::DispatchHandle;
use crate::edge::{KeysHandle, QuarantineHandle, SourceStoreHandle};
use crate::erase::EraseHandle;
use crate::fleet::FleetHandle;
use crate::history::Coverage;
use crate::intake::IntakeHandle;
use crate::lifecycle::LifecycleHandle;
use crate::lifetimes::Lifetimes;
use crate::model::units::DAY_MS;
use crate::monitor::{HealthSettings, MonitorMemory, ReportChannels};
use crate::ports::{Clock, Cpu};
use crate::queue::{Ledger, SyncedMark, WriterHandle};
use crate::replay::ReplayHandle;
use crate::restore::watcher::RestoreObstacles;
use crate::settings::RoleNames;
use crate::store::StoreHandle;
use crate::store::ready::Readiness;
use crate::supervision::Board;
use crate::upkeep::backlog_counter::BacklogHandle;
use crate::upkeep::{DlqHandle, ScrubHandle};

/// Reads the checks of `/ready`.
#[derive(Clone)]
pub struct ReadyReader {
    pub(crate) instance: String,
    pub(crate) has_store: bool,
    pub(crate) stopping: watch::Receiver<bool>,
    pub(crate) board: Board,
    pub(crate) store: StoreHandle,
    pub(crate) readiness: Readiness,
    pub(crate) writer: WriterHandle,
    pub(crate) intake: Option<IntakeHandle>,
    pub(crate) direct: Option<DirectHandle>,
    pub(crate) dispatch: DispatchHandle,
    pub(crate) dlq: DlqHandle,
    pub(crate) backup: BackupHandle,
}

/// Reads the [`Health`](super::Health).
#[derive(Clone)]
pub struct HealthReader {
    pub ready: ReadyReader,
    pub(crate) settings: HealthSettings,
    pub(crate) roles: RoleNames,
    pub(crate) fleet_id: Arc<str>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) cpu: Arc<dyn Cpu>,
    pub(crate) board: Board,
    pub(crate) lifetimes: watch::Receiver<Lifetimes>,
    pub(crate) memory: watch::Receiver<MonitorMemory>,
    pub(crate) reports: ReportChannels,
    pub(crate) store: StoreHandle,
    pub(crate) ledger: Ledger,
    pub(crate) mark: SyncedMark,
    pub(crate) audit: AuditHandle,
    pub(crate) lifecycle: LifecycleHandle,
    pub(crate) scrub: ScrubHandle,
    pub(crate) erases: EraseHandle,
    pub(crate) sources: SourceStoreHandle,
    pub(crate) keys: KeysHandle,
    pub(crate) quarantine: QuarantineHandle,
    pub(crate) catch_up: watch::Receiver<Arc<Vec<CatchUpStatus>>>,
    pub(crate) direct: Option<DirectHandle>,
    pub(crate) dispatch: DispatchHandle,
    pub(crate) backlogs: BacklogHandle,
    pub(crate) replays: ReplayHandle,
    pub(crate) check_in: Option<CheckIn>,
    pub(crate) archive: ArchiveHandle,
    pub(crate) backup: BackupHandle,
    pub(crate) restore_obstacles: watch::Receiver<RestoreObstacles>,
    pub(crate) fleet: FleetHandle,
}

impl HealthReader {
    /// Returns the periods that a search can cover.
    pub(crate) fn coverage(&self) -> Coverage {
        let clock = &self.clock;
        let is_direct = self.direct.is_some();
        let days = self.store.keeps_history.then(|| self.lifetimes.borrow().history_days);
        let archive = self.archive.archive().filter(|_| self.roles.has("storage") && !is_direct);
        Coverage {
            store: self.store.clone(),
            is_direct,
            is_superseded: self.backup.is_superseded(),
            fleet: self.fleet.now(),
            now_ms: clock.now_ms(),
            history_since_ms: days
                .map(|days| clock.retention_ms().saturating_sub(u64::from(days) * DAY_MS)),
            archive_since_ms: archive.map(Archive::retained_since_ms),
        }
    }
}
