//! The limits of the dead-letter queue (DLQ), and whether it is full.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::dispatch::DlqSize;

/// Section `queue.dlq`. A dead letter is an undelivered hook, so no limit has a default. Only dead letters whose hooks are in
/// the archive are ever evicted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DlqConfig {
    /// Dead letters kept, > 0. Above it the oldest are evicted, and if none can be, hooks get 503 `dlq_full`.
    pub max_rows: Option<u64>,
    /// The same for the stored size of their hooks, in bytes, > 0.
    pub max_bytes: Option<u64>,
    /// Days after dead-lettering at which a row is evicted, > 0. An evicted row cannot be replayed.
    pub retention_days: Option<u64>,
}

impl DlqConfig {
    /// The size above which rows are evicted, and hooks are rejected if none can be.
    pub(super) fn cap(&self) -> DlqSize {
        DlqSize {
            rows: self.max_rows.unwrap_or(u64::MAX),
            bytes: self.max_bytes.unwrap_or(u64::MAX),
        }
    }
}

/// The reason that dead letters cannot be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unevictable {
    /// The node does not run the role `storage`.
    ArchiveDisabled,
    /// Their hooks still have an archive obligation.
    AwaitingArchive,
    /// Their hooks have no obligation, and no readable index lists them.
    NotArchived,
}

impl Unevictable {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::ArchiveDisabled => "archive_disabled",
            Self::AwaitingArchive => "awaiting_archive",
            Self::NotArchived => "not_archived",
        }
    }

    /// The cause and the remedies, for the log and for `/ready`.
    pub(crate) fn advice(self) -> String {
        let cause = match self {
            Self::ArchiveDisabled => {
                "this node has no archive. Add storage to node.roles to archive hooks received from then on"
            }
            Self::AwaitingArchive => {
                "these hooks are not archived yet. Check `ankusa ctl archive status`, or run `ankusa ctl archive flush`"
            }
            Self::NotArchived => {
                "these hooks were received without the storage role, or their index cannot be read. Check `ankusa ctl \
                 archive verify`"
            }
        };
        format!(
            "Only archived dead letters can be evicted, and {cause}. To free space now, send them with `ankusa ctl \
             resend --outcome dead` or delete them permanently with `ankusa ctl purge TENANT --state dead`. The limits are under \
             queue.dlq."
        )
    }
}

/// The reaper's full flag, read by the batchers and `/ready`. Cheap to clone; survives restarts of the reaper.
#[derive(Clone, Debug, Default)]
pub struct DlqHandle {
    full: Arc<watch::Sender<Option<Unevictable>>>,
}

impl DlqHandle {
    /// `Some` while the queue exceeds a cap and nothing can be evicted: new hooks are rejected.
    pub fn full(&self) -> Option<Unevictable> {
        *self.full.borrow()
    }

    /// Returns whether that is a change.
    pub(super) fn set_full(&self, full: Option<Unevictable>) -> bool {
        self.full.send_replace(full) != full
    }
}
