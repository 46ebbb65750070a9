//! The reasons that a command on a store or its backups fails.

use std::io;
use std::path::PathBuf;

use ankusa_actors::backup::BackupError;
use ankusa_actors::drain::DrainError;
use ankusa_actors::edge::source_store::RewrapError;
use ankusa_actors::intake::recovery::RecoveryError;
use ankusa_actors::model::backup::BackupId;
use ankusa_actors::model::failure::{FailureClass, SALVAGE_ADVICE};
use ankusa_actors::model::intake::BadIntakeRow;
use ankusa_actors::ports::{self, KvError};
use ankusa_actors::rescue::{FindPeerError, RescueError};
use ankusa_actors::store::OfflineError;

use crate::node::boot::restore::RestoreError;
use crate::node::open::OpenError;
use crate::node::rescue::copy::CopyError;
use crate::node::{BootError, SetupError};

/// The command prints it, and exits 1.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    // Every command.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("cannot create {path}: {source}")]
    Create { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Boot(#[from] BootError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] OfflineError),
    #[error("{0}. {SALVAGE_ADVICE}")]
    Corrupt(#[source] ports::OpenError),
    /// `instead` is the command that does the same on a running node.
    #[error(
        "a node has the store at {path} open: stop it first{}",
        .instead.map(|command| format!(", or use `{command}`")).unwrap_or_default()
    )]
    InUse { path: PathBuf, instead: Option<&'static str> },

    // `secrets`.
    #[error("the sources are in Redis: use `ankusa ctl secrets rewrap` on a running node")]
    SourcesInRedis,
    #[error(transparent)]
    Rewrap(#[from] RewrapError),

    // `recover` and `intake`.
    #[error("the node is running; stop it first. It recovered when it started")]
    AlreadyRecovered,
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    #[error(transparent)]
    IntakeRow(#[from] BadIntakeRow),

    // `backup` and `restore`.
    #[error(transparent)]
    NoBackup(BackupError),
    #[error(
        "{0}. If the running node has not been restarted since the object store was added, it has no backup yet: restart \
         it, and rehearse again"
    )]
    NothingToRehearse(#[source] BackupError),
    #[error("{0} already contains a database; move it away, or choose another directory with --to")]
    Occupied(PathBuf),
    #[error("cannot restore into {path}: {source}")]
    Restore { path: PathBuf, source: Box<RestoreError> },
    #[error("a replacement would not start: {0}")]
    WouldNotStart(#[source] Box<Self>),
    #[error(
        "intake_truncated: a replacement would lose the hooks in a gap of the intake log; run `ankusa ctl backup now`"
    )]
    WouldLoseHooks,
    #[error(
        "{source}. A replacement would start from backup {id}; run `ankusa ctl backup verify`, and then `ankusa ctl backup now`"
    )]
    WouldFallBack { id: BackupId, source: Box<BackupError> },

    // `drain`.
    #[error("the node is running; stop it first")]
    NodeRunning,
    #[error("{0} contains no store")]
    NothingToDrain(PathBuf),
    #[error(
        "{0}. Without a backup store, this store cannot learn of later erases. To drain it anyway, set \
         ANKUSA_BACKUP_ENABLED=false and ANKUSA_WAL_TYPE=disk"
    )]
    ErasesUnknown(#[source] BackupError),
    #[error("interrupted {0}; run the command again to continue")]
    DrainInterrupted(&'static str),
    #[error(transparent)]
    Drain(#[from] DrainError),
    #[error(
        "the store is corrupt ({source}). Run `ankusa salvage {store} --to DIR`, move {store} elsewhere, move DIR to its \
         place, and repeat this command"
    )]
    CorruptInDrain { store: PathBuf, source: Box<DrainError> },

    // `drain --node`.
    #[error("--node requires wal.type dual, because it reads that node's intake log")]
    RescueWithoutLog,
    #[error("only a node can start this command")]
    NoParent,
    #[error(transparent)]
    FindPeer(#[from] FindPeerError),
    #[error("interrupted")]
    SearchInterrupted,
    #[error(
        "cannot read the pauses and erases in {store}: {}. To deliver without them, set ANKUSA_DATA_DIR to another directory",
        .source.as_ref().map_or("they keep changing".to_owned(), KvError::to_string)
    )]
    Orders { store: PathBuf, source: Option<KvError> },
    #[error(transparent)]
    Copy(#[from] CopyError),
    #[error(transparent)]
    Rescue(#[from] RescueError),
    #[error("the hooks that are left were not counted")]
    Uncounted,
    #[error("the next run continues with the copy in {0}")]
    CopyKept(PathBuf),
}

impl CommandError {
    /// Adds the next step to the failure of an engine. `instead` is as in [`Self::InUse`].
    pub(crate) fn of_engine(error: ports::OpenError, instead: Option<&'static str>) -> Self {
        if error.class == FailureClass::Busy {
            Self::InUse { path: error.path, instead }
        } else if error.class == FailureClass::Corruption {
            Self::Corrupt(error)
        } else {
            Self::Store(error.into())
        }
    }
}
