//! The intake log of dual mode (`wal.type: dual`): the actor that publishes to it and follows it, and the [recovery] that
//! precedes every start. The commit itself is in `queue::dual`.
//!
//! A *position* is a log's identity, a partition and an offset. Invariants:
//!
//! 1. The stored offset passes a record of this node id only after the store has had it, whichever process published it,
//!    or with a reported [gap].
//! 2. No hook is acked with `fsync+log` until a backup contains the store's position in the current log.
//! 3. A hook that is acked without its record is reported as being only on this host until the log or a backup has it.

pub(crate) mod actor;
mod back_fill;
mod follow;
mod gap;
mod moved;
mod pages;
pub mod recovery;
mod refill;
mod rejoin;
mod republish;
mod safeguard;
mod stored;
mod trim;

pub(crate) use stored::awaits_replay;
pub(crate) use stored::{is_logged, record_mode};

pub use crate::queue::dual::stored::read_meta;
pub(crate) use crate::queue::dual::stored::read_producer;
pub(crate) use crate::queue::dual::stored::replay_end;
pub use crate::queue::dual::{
    IntakeHandle, IntakeSettings, IntakeSetup, IntakeStatus, PendingTotals,
};

/// Returns the node's partition. It keeps its `last` one while that exists, so adding partitions never moves a node.
fn choose_partition(node: &str, last: Option<u32>, partitions: u32) -> u32 {
    last.filter(|last| *last < partitions)
        .unwrap_or_else(|| crate::model::phash2::partition(node.as_bytes(), partitions))
}
