//! The reasons that a turn of a rescue fails.

use tokio::time::error::Elapsed;

use crate::archive::ArchiveError;
use crate::backup::BackupError;
use crate::drain::DrainError;
use crate::intake::recovery::RecoveryError;
use crate::ports::{IntakeError, KvError};

/// A failure of the host's [`Scratch`](super::Scratch).
pub type ScratchError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum RescueError {
    #[error("interrupted; run the command again to continue")]
    Interrupted,
    #[error("cannot read this node's pauses and erases: {0}")]
    Orders(#[source] KvError),

    // The peer's data.
    #[error("backup.enabled is false")]
    NoBackups,
    #[error(transparent)]
    Backup(#[from] BackupError),
    #[error("the backup store did not respond in time")]
    BackupTimeout,
    #[error(transparent)]
    Log(#[from] IntakeError),
    /// The log is missing, or is not the peer's.
    #[error(transparent)]
    WrongLog(RecoveryError),
    /// The stored hooks were delivered anyway.
    #[error("cannot replay the intake log: {0}")]
    Replay(#[source] RecoveryError),
    #[error("cannot read the archive: {0}")]
    Search(#[from] ArchiveSearchError),

    // The copy.
    #[error(transparent)]
    Scratch(#[from] ScratchError),
    #[error(transparent)]
    Store(#[from] KvError),
    #[error(transparent)]
    Drain(#[from] DrainError),
    #[error("cannot count the hooks that are left: {0}")]
    Uncounted(String),

    // The rescuer's archive.
    #[error("an erase is unfinished")]
    UnfinishedErase,
    #[error("the copy has no archive")]
    NoArchive,
    #[error(transparent)]
    Archive(#[from] ArchiveError),
}

/// The reason that the peer's archive may have hooks that the copy lacks.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveSearchError {
    #[error(transparent)]
    Timeout(#[from] Elapsed),
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error(transparent)]
    Store(#[from] KvError),
    #[error("the log above names the segments")]
    UnreadSegments,
}
