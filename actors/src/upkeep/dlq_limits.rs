//! The limits of the dead-letter queue (DLQ), and whether it is full.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::dispatch::DlqSize;

/// The caps that apply unless others are configured. They evict and warn, but never reject a hook: a node without an
/// archive cannot evict anything, and would otherwise stop at a limit that its operator never chose.
const DEFAULT_CAP: DlqSize = DlqSize { rows: 10_000_000, bytes: 50 << 30 };

/// Section `queue.dlq`. Only dead letters whose hooks are in the archive are ever evicted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DlqConfig {
    /// Dead letters kept, > 0. Above it the oldest are evicted, and if none can be, hooks get 503 `dlq_full`. `None`
    /// evicts above 10,000,000 and never rejects hooks.
    pub max_rows: Option<u64>,
    /// The same for the stored size of their hooks, in bytes, > 0. `None` evicts above 50 GiB and never rejects hooks.
    pub max_bytes: Option<u64>,
    /// Days after dead-lettering at which a row is evicted, > 0. An evicted row cannot be replayed.
    pub retention_days: u64,
}

impl Default for DlqConfig {
    fn default() -> Self {
        Self { max_rows: None, max_bytes: None, retention_days: 30 }
    }
}

impl DlqConfig {
    /// The size above which rows are evicted.
    pub(super) fn evict_above(&self) -> DlqSize {
        self.or(DEFAULT_CAP)
    }

    /// The size above which hooks are rejected if nothing can be evicted.
    pub(super) fn reject_above(&self) -> DlqSize {
        self.or(DlqSize { rows: u64::MAX, bytes: u64::MAX })
    }

    fn or(&self, default: DlqSize) -> DlqSize {
        DlqSize {
            rows: self.max_rows.unwrap_or(default.rows),
            bytes: self.max_bytes.unwrap_or(default.bytes),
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
    pub fn advice(self) -> String {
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
    /// `Some` while the queue exceeds a configured cap and nothing can be evicted: new hooks are rejected.
    pub fn full(&self) -> Option<Unevictable> {
        *self.full.borrow()
    }

    /// Returns whether that is a change.
    pub(super) fn set_full(&self, full: Option<Unevictable>) -> bool {
        self.full.send_replace(full) != full
    }
}
