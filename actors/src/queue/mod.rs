//! The commit path: Batcher, Writer, Syncer, and what they share.

mod admission;
mod arrivals;
pub mod batcher;
mod canary;
mod config;
pub(crate) mod dual;
mod erased;
mod feed;
mod fence;
mod group;
mod joined;
mod key_claim;
mod key_quota;
mod ledger;
mod mark;
mod recent_keys;
pub mod reclaim;
mod replayed;
mod reply;
mod requeue;
mod sole_rows;
mod summary;
mod synced;
pub mod syncer;
mod tenants;
#[cfg(all(test, feature = "sim"))]
mod tests;
pub mod writer;
mod writer_handle;

pub use admission::Admission;
pub(crate) use arrivals::Arrivals;
pub(crate) use batcher::SubmitOptions;
pub use batcher::{BatcherHandle, NewHook};
pub use config::{BatcherConfig, DedupeConfig, TenantsConfig};
pub(crate) use erased::{
    EraseChecker, closed_through, erased_in, erased_through, is_erased, is_id_erased,
    is_id_erased_at, last_erased, markers_in, read_all as read_erased, read_erase_jobs,
    read_markers, received_through,
};
pub(crate) use feed::{ENTRY_BYTES, HookFeed, HookReceiver, MAX_COPIED_BYTES, SyncedHook};
pub(crate) use joined::{Joined, JoinedLanes};
pub(crate) use key_claim::KeyClaim;
pub use ledger::{Ledger, LedgerTotals};
pub use mark::SyncedMark;
pub(crate) use replayed::{ReplayCommitter, ReplayEncoder, ReplayedHook};
pub use reply::{CommitAnswer, Refusal, Reply, Waiting};
pub(crate) use reply::{CommitOutcome, reply};
pub(crate) use requeue::{Requeued, Requeuer, Survivor};
pub(crate) use sole_rows::SoleRows;
pub(crate) use summary::summary_row;
pub use synced::{Hints, Synced};
pub use syncer::SyncerHandle;
pub use writer_handle::WriterHandle;
pub(crate) use writer_handle::{Ended, ExpiredKey};
