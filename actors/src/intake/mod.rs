//! Dual mode (`wal.type: dual`): a hook is acked once it is durable in the store and replicated in the intake log.
//!
//! The Writer starts both halves of a group at the same time, and continues with the next group. A hook gets 503 only
//! before that, because a record cannot be removed from the log: a recovery would deliver it. If a half fails later, the
//! connection is closed without a response and the group is *carried*: the intake actor publishes it again, or the Writer
//! writes it again under the same seqs.

pub(crate) mod actor;
mod allowance;
mod gate;
mod handle;
mod pending;
mod publish;
pub mod recovery;
mod settings;
mod stored;

pub(crate) use allowance::Allowance;
pub use handle::{IntakeHandle, IntakeStatus};
pub use pending::PendingTotals;
pub(crate) use pending::Waiter;
pub use settings::{IntakeSettings, IntakeSetup};
pub use stored::{read_meta, read_producer};

/// A build that acks on the local half alone, for a drill to detect.
const ACK_BEFORE_LOG: bool = cfg!(feature = "canary-ack-before-log");
