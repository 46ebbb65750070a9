//! Keeps a store that is older than the latest backup from repeating that backup's deliveries.
//!
//! Such a store is a snapshot, or the volume of a replaced host. It may have hooks that exist nowhere else, so the backup never
//! replaces it. The backup is downloaded to a scratch volume, and only [compared](crate::restore::comparison).
//!
//! No failure here may prevent a start or a drain: the caller logs it, and the store delivers.

use std::sync::Arc;

use ractor::ActorProcessingErr;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{info, warn};

use super::{Node, NodeOptions, NodeSettings, NotRestored, Ports, Restore, RestoreVolume};
use crate::backup::{BackupError, LatestInTarget, Progress, Target};
use crate::model::backup::lineage::{Lineage, META_LINEAGE};
use crate::model::keys::meta::META_COMPARED;
use crate::model::units::DAY_MS;
use crate::ports::{Clock, KvError, OpenError};
use crate::restore::choice::FetchedBackup;
use crate::restore::comparison::{BackupComparison, delete_proofs};
use crate::restore::skips::{delete_settled_skips, list_earlier_skips, settle_dismissed_skips};
use crate::sources::Sources;
use crate::store::StoreHandle;
use crate::store::delivered::ComparisonRecord;
use crate::survivors::BOOT_PATIENCE;
use crate::tree::{Tree, no_front};

/// The age from which a start deletes the proofs. The search of the archive after a take-over lasts a week.
const KEEP_PROOFS_MS: u64 = 30 * DAY_MS;

/// The reason that proofs may be missing after a [`ComparisonStep`].
#[derive(Debug, thiserror::Error)]
pub enum ComparisonError {
    #[error(transparent)]
    Start(ActorProcessingErr),
    #[error(transparent)]
    Store(#[from] KvError),
    #[error("this store is older, but history is off, so nothing records the deliveries")]
    NoHistory,
    #[error(transparent)]
    NoBackup(#[from] BackupError),
    #[error(transparent)]
    Download(#[from] NotRestored),
    #[error("the download has stalled or was interrupted")]
    Stalled,
    #[error(transparent)]
    OpenBackup(#[from] OpenError),
    #[error("a stop was requested")]
    Stopped,
    /// The error of each backup that was tried.
    #[error("{}", .0.iter().map(Self::to_string).collect::<Vec<_>>().join("; "))]
    EveryBackup(Vec<Self>),
}

/// The work that a store needs before it delivers.
pub enum ComparisonStep {
    /// Compare it with the first of these backups that can be read.
    Compare(Vec<LatestInTarget>),
    DeleteExpiredProofs,
    ListEarlierSkips,
}

impl ComparisonStep {
    /// Returns `None` for most starts, which therefore need not open the store. `read_row` reads its `default` column family.
    ///
    /// # Errors
    /// That of `read_row`.
    pub fn needed(
        mut latest: Vec<LatestInTarget>,
        read_row: impl Fn(&[u8]) -> Result<Option<Vec<u8>>, KvError>,
        clock: &dyn Clock,
    ) -> Result<Option<Self>, KvError> {
        let lineage =
            read_row(META_LINEAGE)?.and_then(|row| Lineage::decode(&row)).unwrap_or_default();
        let record = read_row(META_COMPARED)?.and_then(|row| ComparisonRecord::decode(&row));

        let listing = record.filter(|record| !record.lists_skips).map(|_| Self::ListEarlierSkips);

        latest.retain(|backup| backup.is_ahead_of(&lineage));
        if let Some(newest) = latest.first() {
            let is_compared = record.is_some_and(|record| record.backup == Some(newest.id));
            return Ok(if is_compared { listing } else { Some(Self::Compare(latest)) });
        }

        let age_ms = record.map_or(0, |record| clock.retention_ms().saturating_sub(record.at_ms));
        Ok(if age_ms > KEEP_PROOFS_MS { Some(Self::DeleteExpiredProofs) } else { listing })
    }
}

/// Deletes what a comparison has stored, except for the skips that an item still shows.
async fn forget_comparison(store: &StoreHandle) -> Result<(), KvError> {
    settle_dismissed_skips(store).await?;
    delete_proofs(store).await?;
    delete_settled_skips(store).await
}

/// A closed store, and the inputs of its [`ComparisonStep`].
pub struct OldStore<'a> {
    pub ports: Ports,
    pub settings: NodeSettings,
    pub options: NodeOptions,
    pub configured: &'a Sources,
    /// Receives the backup. The caller deletes it afterwards.
    pub scratch: &'a dyn RestoreVolume,
    pub progress: &'a watch::Sender<Progress>,
    pub stop: &'a watch::Receiver<bool>,
}

impl OldStore<'_> {
    /// Opens the store, runs `step`, and closes it. After a stop, the caller must not start Dispatch.
    ///
    /// # Errors
    /// The reason that proofs may be missing.
    pub async fn run(&self, step: ComparisonStep) -> Result<(), ComparisonError> {
        let node = Node::spawn(
            self.ports.clone(),
            self.settings.clone(),
            self.options.clone(),
            Arc::new(Sources::default()).into(),
            no_front(),
            Tree::store_and_sources,
        );
        let node = node.await.map_err(ComparisonError::Start)?;

        let store = &node.addresses().store;
        let result = match step {
            ComparisonStep::Compare(backups) => self.compare_with_any(store, &backups).await,
            ComparisonStep::DeleteExpiredProofs => {
                forget_comparison(store).await.map_err(ComparisonError::Store)
            }
            ComparisonStep::ListEarlierSkips => {
                list_earlier_skips(store).await.map_err(ComparisonError::Store)
            }
        };
        node.close().await;
        result
    }

    async fn compare_with_any(
        &self,
        store: &StoreHandle,
        backups: &[LatestInTarget],
    ) -> Result<(), ComparisonError> {
        if !store.keeps_history {
            return Err(ComparisonError::NoHistory);
        }

        // The comparison replaces the record of the earlier one, and asks the operator a new question.
        list_earlier_skips(store).await?;
        settle_dismissed_skips(store).await?;

        let mut errors = Vec::new();
        for LatestInTarget { target, id } in backups {
            info!(backup = %id, "downloading a backup that this store lacks, to find the deliveries that are done");
            match self.compare(store, target).await {
                Ok(()) => return Ok(()),
                Err(error) => errors.push(error),
            }
        }
        Err(ComparisonError::EveryBackup(errors))
    }

    async fn compare(&self, store: &StoreHandle, target: &Target) -> Result<(), ComparisonError> {
        let FetchedBackup { manifest, engine } = self.download(target).await?;
        let backup = engine.open().await?;

        let now_ms = self.ports.clock.now_ms();
        let comparison = BackupComparison {
            store,
            configured: self.configured,
            now_ms,
            version: self.settings.value_version,
        };
        let result = tokio::select! {
            biased;
            () = self.stopped() => Err(ComparisonError::Stopped),
            result = comparison.run(&*backup, manifest.id) => result.map_err(ComparisonError::Store),
        };
        engine.close(backup).await;

        let done = result?;
        warn!(
            backup = %manifest.id,
            done,
            "this store is older than the latest backup; it skips the deliveries that this backup shows as done"
        );
        Ok(())
    }

    async fn download(&self, target: &Target) -> Result<FetchedBackup, ComparisonError> {
        // The download must not be dropped while it opens the database, so a stall ends it as a stop does.
        let (abort, aborted) = watch::channel(false);
        let abort_when_due = async {
            let mut progress = self.progress.subscribe();
            let stalled = async {
                while let Ok(Ok(())) = timeout(BOOT_PATIENCE, progress.changed()).await {}
            };
            tokio::select! {
                biased;
                () = self.stopped() => {}
                () = stalled => {}
            }
            abort.send_replace(true);
            std::future::pending::<!>().await
        };

        let restore = Restore {
            targets: &[],
            volume: self.scratch,
            log: &|| Ok(None),
            progress: self.progress,
            stop: &aborted,
        };
        let fetched = tokio::select! {
            biased;
            never = abort_when_due => match never {},
            fetched = restore.fetch(target, None, false) => fetched,
        };
        match fetched {
            Ok(backup) => backup.ok_or_else(|| target.no_backup().into()),
            Err(_) if *aborted.borrow() => Err(ComparisonError::Stalled),
            Err(error) => Err(error.into()),
        }
    }

    async fn stopped(&self) {
        if self.stop.clone().wait_for(|stop| *stop).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
