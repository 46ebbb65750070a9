//! Dual mode (`wal.type: dual`): a hook is acked once it is durable in the store and replicated in the intake log.
//!
//! The Writer starts both halves of a group at the same time, and continues with the next group. A hook gets 503 only
//! before that, because a record cannot be removed from the log: a recovery would deliver it. If a half fails later, the
//! connection is closed without a response and the group is *carried*: the intake actor publishes it again, or the Writer
//! writes it again under the same seqs.
//!
//! A *position* is a log's identity, a partition and an offset. Invariants:
//!
//! 1. The stored offset passes a record of this node id only after the store has had it, whichever process published it,
//!    or with a reported [gap].
//! 2. No hook is acked until a backup contains the store's position in the current log.

pub(crate) mod actor;
mod allowance;
mod cursor;
mod follow;
mod gap;
mod gate;
mod handle;
mod pending;
mod publish;
pub mod recovery;
mod refill;
mod republish;
mod safeguard;
mod settings;
mod stored;

pub(crate) use allowance::Allowance;
pub(crate) use handle::Hold;
pub use handle::{IntakeHandle, IntakeStatus};
pub use pending::PendingTotals;
pub(crate) use pending::Waiter;
pub use settings::{IntakeSettings, IntakeSetup};
pub(crate) use stored::{is_logged, record_mode};
pub use stored::{read_meta, read_producer};

/// Returns the node's partition. It keeps its `last` one while that exists, so adding partitions never moves a node.
fn choose_partition(node: &str, last: Option<u32>, partitions: u32) -> u32 {
    last.filter(|last| *last < partitions)
        .unwrap_or_else(|| crate::model::phash2::partition(node.as_bytes(), partitions))
}

/// A build that acks on the local half alone, for a drill to detect.
const ACK_BEFORE_LOG: bool = cfg!(feature = "canary-ack-before-log");

/// A build that ignores a replaced log, for a drill to detect.
const IGNORE_LOG_IDENTITY: bool = cfg!(feature = "canary-log-identity");

/// A build whose offset passes the records of other processes unread, for a drill to detect.
const OFFSET_FOLLOWS_END: bool = cfg!(feature = "canary-offset-follows-end");
