//! The status of the other copies of the hooks: the archive, the backups and the intake log.

use std::collections::BTreeSet;
use std::time::Duration;

use super::HealthReader;
use crate::archive::{Archive, CompactorStatus, MoveStatus};
use crate::backup::BackupStatus;
use crate::dispatch::rows::stored::read_hook;
use crate::last_error::LastError;
use crate::model::backup::BackupId;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::ArchiveKey;
use crate::ports::{KvError, Moment};
use crate::queue::dual::{IntakeHandle, RecordHold, RetentionRisk};
use crate::store::scan;

#[derive(Clone, Debug, Default)]
pub(crate) struct ArchiveHealth {
    pub(super) is_enabled: bool,
    pub(super) status: CompactorStatus,
    pub(super) error: Option<LastError>,
    /// The time for which a hook waits for its segment to fill. `None` if only a flush writes segments.
    pub(super) roll: Option<Duration>,
    pub(super) pending: u64,
    /// The oldest unarchived hook and its receive time. They come from the store, because the Compactor may be stuck.
    pub(super) oldest_seq: Option<Seq>,
    pub(super) oldest_ms: Option<u64>,
    /// Set while the archive moves from the data directory to the bucket.
    pub(super) local_move: Option<MoveStatus>,
}

impl ArchiveHealth {
    pub(super) fn read(
        reader: &HealthReader,
        store: &dyn Moment,
        pending: u64,
    ) -> Result<Self, KvError> {
        let config = reader.archive.archive().map(Archive::config);
        let roll = config
            .filter(|config| config.interval_ms > 0)
            .map(|config| Duration::from_millis(config.roll_ms + config.interval_ms));
        let mut archive = Self {
            is_enabled: reader.roles.has("storage"),
            status: reader.archive.status(),
            error: reader.archive.last_error.borrow().clone(),
            roll,
            pending,
            local_move: reader.archive.archive().map_or(Ok(None), Archive::move_status)?,
            ..Self::default()
        };

        // Without obligations, the scan would only skip tombstones.
        if pending == 0 {
            return Ok(archive);
        }

        let oldest = store.scan(scan(Cf::Index, ArchiveKey::all(), 1))?.pairs.pop();
        if let Some(ArchiveKey(seq)) = oldest.and_then(|(key, _)| ArchiveKey::decode(&key)) {
            archive.oldest_seq = Some(seq);
            archive.oldest_ms = read_hook(store, seq)?.map(|hook| hook.received_at_ms);
        }
        Ok(archive)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct BackupHealth {
    pub(crate) status: BackupStatus,
    pub(super) error: Option<LastError>,
    pub(super) interval: Duration,
    /// `None` without `backup.max_age_ms`.
    pub(crate) is_fresh: Option<bool>,
    pub(crate) is_current: Option<bool>,
    /// Another copy of the store is current in a target.
    pub(super) is_superseded: bool,
    pub(crate) advice: Option<String>,
    pub(crate) diverged: u64,
    pub(super) bad_signatures: BTreeSet<BackupId>,
    pub(super) rollback_check_error: Option<LastError>,
    pub(super) awaits_erase_markers: bool,
    pub(super) denials: Vec<String>,
    pub(super) corrupt_files: Vec<String>,
    pub(super) is_damaged: bool,
}

impl BackupHealth {
    pub(crate) fn read(reader: &HealthReader) -> Self {
        let backup = &reader.backup;
        let status = backup.status();
        let error = status.error.clone();
        let obstacles = reader.restore_obstacles.borrow().clone();
        let is_current = backup.is_current();
        let superseded = backup.superseded_in().into_values().next();
        let is_superseded = superseded.is_some();
        let advice = match superseded {
            Some(advice) => Some(advice),
            None if is_current == Some(false) => status.last_error().map(str::to_owned),
            None => None,
        };

        Self {
            interval: backup.settings().map(|settings| settings.interval).unwrap_or_default(),
            is_fresh: backup.is_fresh(),
            is_current,
            is_superseded,
            advice,
            diverged: backup
                .targets()
                .iter()
                .map(|target| backup.diverged_in(target.name) as u64)
                .sum(),
            bad_signatures: backup.bad_signatures(),
            error,
            rollback_check_error: obstacles.rollback_check_error,
            awaits_erase_markers: obstacles.start_waits || obstacles.pass_waits,
            is_damaged: backup.is_damaged(),
            denials: backup.denials(),
            corrupt_files: backup.corrupt_files().into_iter().collect(),
            status,
        }
    }

    /// The targets whose last verification failed, with or without an outage, and the errors.
    pub(super) fn verification_errors(
        &self,
        is_outage: bool,
    ) -> impl Iterator<Item = (&'static str, String)> {
        self.status.verified.iter().filter_map(move |(target, (_, result))| {
            let failure = result.as_ref()?.failure()?;
            (failure.is_outage == is_outage).then(|| (target.as_str(), failure.message.clone()))
        })
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct IntakeHealth {
    /// The number of gaps, and the time of the last.
    pub(super) last_gap: Option<(u64, u64)>,
    pub(super) is_retention_at_risk: bool,
    pub(super) is_trim_failing: bool,
    pub(super) only_local_since_ms: Option<u64>,
    /// New hooks bypass the log, for another reason than the first backup.
    pub(super) is_bypassed: bool,
    pub(super) is_optional: bool,
    pub(super) stuck: usize,
    pub(super) read_lag: Duration,
    pub(super) error: Option<LastError>,
}

impl IntakeHealth {
    pub(super) fn read(intake: &IntakeHandle) -> Self {
        let status = intake.status();
        let log = intake.log_state();

        Self {
            last_gap: log.last_gap_ms.map(|at_ms| (log.gaps, at_ms)),
            is_retention_at_risk: intake.retention() != RetentionRisk::Ok,
            is_trim_failing: intake.is_trim_failing(),
            only_local_since_ms: intake.only_local_since_ms(),
            is_bypassed: intake.is_bypassed() && intake.hold() != Some(RecordHold::AwaitingBackup),
            is_optional: intake.accepts_local(),
            stuck: status.pending.stuck,
            read_lag: intake.read_lag(),
            error: status.error.as_ref().map(LastError::of_log),
        }
    }
}
