//! Restores the store from a backup: at boot, and for `ankusa restore`.
//!
//! 1. [`download`] reads the backup that [`Restore`] chooses, publishes `CURRENT`, and checks that the
//!    database opens with the next seq that the backup recorded.
//! 2. At boot, [`prepare_store`] queues the hooks that were archived after it, and begins a new incarnation.
//! 3. The marker is removed, and the node starts as on any other store.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ankusa_actors::backup::{BackupError, Progress, Target, TargetName};
use ankusa_actors::model::backup::{BackupId, CURRENT};
use ankusa_actors::model::failure::SALVAGE_ADVICE;
use ankusa_actors::node::{
    NodeOptions, NotRestored, OpenLog, PrepareError, PrepareOptions, Restore, RestoreVolume,
    Restored, StoreOrigin, check_restored, prepare_store,
};
use ankusa_actors::ports::{Engine, KvError, RestoreDir};
use ankusa_actors::sources::SourceSetup;
use async_trait::async_trait;
use tokio::sync::watch;
use tracing::{info, warn};

use super::TreeInputs;
use crate::front::starting::BootPhase;
use crate::node::BootError;
use crate::rocks::{Contents, RESTORE_MARKER, RestoreDirectory, RestoreMarker, remove_checkpoint};

#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error(transparent)]
    Download(#[from] NotRestored),
    #[error(transparent)]
    Prepare(#[from] PrepareError),
    #[error("write_failed: {0}")]
    Directory(#[from] io::Error),
    #[error(
        "unrecognized_store_files: {}: the directory has database files but no CURRENT. Nothing was changed; \
         move them away to restore the backup. {SALVAGE_ADVICE}",
        .0.iter().take(5).map(|name| name.escape_debug().to_string()).collect::<Vec<_>>().join(", ")
    )]
    Unrecognized(Vec<String>),
    #[error(
        "restore_interrupted: {RESTORE_MARKER} names backup {0}, but {1}. Correct the configuration, or empty the \
         directory to start without that data"
    )]
    Interrupted(String, &'static str),
}

/// The directory that receives a backup, and the engine that opens it.
pub(super) struct DirectoryVolume<'a> {
    pub(super) directory: &'a RestoreDirectory,
    pub(super) engine: &'a Arc<dyn Engine>,
    /// The operator has named the backup.
    pub(super) is_chosen: bool,
}

#[async_trait]
impl RestoreVolume for DirectoryVolume<'_> {
    fn receiving(&self, target: TargetName, is_fallback: bool) -> Box<dyn RestoreDir> {
        Box::new(self.directory.receiving(target, self.is_chosen, is_fallback))
    }

    async fn commit(&self) -> Result<Arc<dyn Engine>, KvError> {
        self.directory.commit().await.map(|()| Arc::clone(self.engine))
    }

    async fn revert(&self) -> Result<(), KvError> {
        self.directory.revert().await
    }

    async fn confirm(&self) -> Result<(), KvError> {
        self.directory.confirm().await
    }
}

/// The result of [`at_boot`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RestoreOutcome {
    Ready,
    /// Ready, but the next backup must not reuse the primary's files.
    PrimaryIsCorrupt,
    Interrupted,
}

/// Runs [`Restore::run`] on `directory`, which `engine` must open.
pub(crate) async fn download(
    targets: &[Target],
    log: OpenLog<'_>,
    wanted: Option<BackupId>,
    directory: &RestoreDirectory,
    engine: &Arc<dyn Engine>,
    progress: &watch::Sender<Progress>,
    stop: &watch::Receiver<bool>,
) -> Result<Option<Restored>, RestoreError> {
    let volume = &DirectoryVolume { directory, engine, is_chosen: wanted.is_some() };
    Ok(Restore { targets, volume, log, progress, stop }.run(wanted).await?)
}

/// Completes once `stop` is raised. Never completes if its sender is dropped first.
pub(crate) async fn stopped(mut stop: watch::Receiver<bool>) {
    if stop.wait_for(|stop| *stop).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Restores the store if it does not exist and backups are enabled, and completes a restore that an earlier boot or
/// `ankusa restore` began.
///
/// # Errors
/// The node must not start.
pub(crate) async fn at_boot(
    store: &Path,
    inputs: TreeInputs,
    sources: &SourceSetup,
    phase: &watch::Sender<BootPhase>,
    stop: &watch::Receiver<bool>,
) -> Result<RestoreOutcome, BootError> {
    match restore_if_needed(store, inputs, sources, phase, stop).await {
        Ok(outcome) => {
            if store.join(CURRENT).exists()
                && let Err(error) = remove_checkpoint(store)
            {
                warn!(%error, "cannot remove an earlier backup's checkpoint");
            }
            Ok(outcome)
        }
        Err(
            RestoreError::Prepare(PrepareError::Stopped)
            | RestoreError::Download(NotRestored::Stopped),
        ) => Ok(RestoreOutcome::Interrupted),
        Err(error) => Err(BootError::Restore { path: store.to_owned(), source: Box::new(error) }),
    }
}

async fn restore_if_needed(
    store: &Path,
    inputs: TreeInputs,
    sources: &SourceSetup,
    phase: &watch::Sender<BootPhase>,
    stop: &watch::Receiver<bool>,
) -> Result<RestoreOutcome, RestoreError> {
    let TreeInputs { ports, settings, options } = inputs;
    let targets = options.backup.as_ref().map(|setup| setup.targets(&ports.cpu));
    if !needs_restore(store, targets.is_some()) {
        return Ok(RestoreOutcome::Ready);
    }

    // Step 1: get a database into the directory. Only the contents that are read under the lock count.
    let (directory, contents) = RestoreDirectory::lock(store)?;
    let log = || Ok(options.intake.as_ref().map(|intake| Arc::clone(&intake.log)));
    let latest =
        LatestBackup { directory: &directory, engine: &ports.engine, log: &log, phase, stop };
    let Downloaded { marker, outcome } = match contents {
        Contents::Database => return Ok(RestoreOutcome::Ready),
        Contents::Unrecognized(names) => return Err(RestoreError::Unrecognized(names)),
        Contents::Restored(marker) => {
            info!(backup = marker.backup, "the store's restore is not complete; reconciling now");
            check_restored(&*ports.engine, marker.next_seq).await?;
            Downloaded { marker, outcome: RestoreOutcome::Ready }
        }
        Contents::Empty => latest.restore(targets, None).await?,
        Contents::Interrupted(marker) => {
            info!(backup = marker.backup, "a restore was interrupted; starting it again");
            latest.restore(targets, marker.backup).await?
        }
    };

    // Step 2: reconcile it with the archive.
    let origin = match marker.backup {
        Some(_) => StoreOrigin::Restored { archive_node: marker.archive_node },
        None => StoreOrigin::New,
    };
    let restored_from = directory.restored_from()?;
    let node = (ports, settings, NodeOptions { restored_from, ..options });
    let report = watch::Sender::default();
    phase.send_replace(BootPhase::Reconciling(report.subscribe()));
    let prepare = PrepareOptions::default().sources(sources.clone());
    let next_seq = prepare_store(node, &origin, &report, stopped(stop.clone()), prepare).await?;

    // Step 3: the marker goes last, so that the next boot completes a restore that ends before this point.
    directory.finish().await.map_err(BackupError::Write)?;
    let report = report.borrow();
    info!(
        next_seq = next_seq.0,
        catalogued = report.catalogued,
        skipped = report.skipped,
        "the store is reconciled with the archive"
    );
    Ok(outcome)
}

/// Deletes a store that this boot has restored, so that the next boot restores again.
pub(super) async fn discard(store: &Path) -> Result<(), RestoreError> {
    let (directory, _) = RestoreDirectory::lock(store)?;
    Ok(directory.discard().await.map_err(BackupError::Write)?)
}

/// Decides without the lock whether the directory may need a restore, or the rest of one.
fn needs_restore(store: &Path, has_backups: bool) -> bool {
    match Contents::of(store) {
        Ok(Contents::Database) => false,
        Ok(Contents::Restored(_) | Contents::Interrupted(_)) => true,
        // Without backups, the open reports a directory that cannot be read.
        Ok(Contents::Empty | Contents::Unrecognized(_)) | Err(_) => has_backups,
    }
}

/// A store that is in its directory, but is not yet reconciled with the archive.
struct Downloaded {
    marker: RestoreMarker,
    outcome: RestoreOutcome,
}

/// The inputs with which a boot restores the latest backup.
struct LatestBackup<'a> {
    directory: &'a RestoreDirectory,
    engine: &'a Arc<dyn Engine>,
    log: OpenLog<'a>,
    phase: &'a watch::Sender<BootPhase>,
    stop: &'a watch::Receiver<bool>,
}

impl LatestBackup<'_> {
    /// Downloads the latest backup, or begins an empty store if there is none. `targets` is `None` if backups are disabled.
    /// `interrupted` is the backup that an earlier attempt found. If there was one, a missing backup is an error.
    async fn restore(
        self,
        targets: Option<Vec<Target>>,
        interrupted: Option<String>,
    ) -> Result<Downloaded, RestoreError> {
        let Self { directory, engine, log, phase, stop } = self;
        let why_none =
            if targets.is_some() { "no backup exists now" } else { "backup.enabled is false" };
        let targets = targets.unwrap_or_default();

        let progress = watch::Sender::default();
        phase.send_replace(BootPhase::Restoring(progress.subscribe()));
        info!(path = %directory.path().display(), "the store does not exist; checking for a backup");
        let restored = download(&targets, log, None, directory, engine, &progress, stop).await?;
        if let Some(restored) = restored {
            return Ok(report_restored(restored));
        }

        if let Some(backup) = interrupted {
            return Err(RestoreError::Interrupted(backup, why_none));
        }
        warn_of_unnamed_backups(&targets).await?;
        info!("no backup to restore; starting an empty store");
        directory.begin_fresh().await.map_err(BackupError::Write)?;
        Ok(Downloaded { marker: RestoreMarker::default(), outcome: RestoreOutcome::Ready })
    }
}

/// Logs the backup that was restored, and decides whether the next one may reuse the primary's files.
fn report_restored(Restored { target, manifest, first_error, fallback }: Restored) -> Downloaded {
    let id = manifest.id;
    let bytes = manifest.bytes();
    let created_at_ms = manifest.created_at_ms;
    match target {
        TargetName::Primary => info!(%id, bytes, created_at_ms, "restored from the backup"),
        TargetName::Secondary => {
            warn!(%id, bytes, created_at_ms, "restored from the SECONDARY backup")
        }
    }

    // A fallback is recorded in the store, which then reuses no file.
    let primary_is_corrupt =
        fallback.is_none() && first_error.is_some_and(|error| error.bad_key().is_some());
    let outcome =
        if primary_is_corrupt { RestoreOutcome::PrimaryIsCorrupt } else { RestoreOutcome::Ready };
    Downloaded { marker: RestoreMarker::of(&manifest), outcome }
}

async fn warn_of_unnamed_backups(targets: &[Target]) -> Result<(), RestoreError> {
    for target in targets {
        let listed = target.list().await?;
        if let Some(newest) = listed.first() {
            let target = newest.target.as_str();
            let id = newest.id;
            warn!(target, %id, "a backup exists, but no LATEST names it; `ankusa restore --backup ID` can restore it");
        }
    }
    Ok(())
}
