//! History: which hooks arrived, and how their deliveries ended.
//!
//! The Writer stores a hook's summary in its commit batch, and Dispatch stores each attempt in the batch that settles it.
//! [`model::history`](crate::model::history) has the rows. This module reads them, and deletes the oldest.

mod chunk;
mod config;
mod coverage;
mod entry;
pub(crate) mod erased;
mod names;
mod outcome;
mod part;
mod payloads;
mod peers;
mod query;
pub(crate) mod queued;
pub(crate) mod read;
pub(crate) mod sweeper;
pub mod traffic;

pub use config::HistoryConfig;
pub(crate) use coverage::{Coverage, SearchScope};
pub use entry::{AttemptEntry, DeliveryEntry, HistoryEntry, HookVerification};
pub use names::{HookPlace, SelectedNames, UnknownName};
pub use outcome::Outcome;
pub use payloads::FollowPosition;
pub(crate) use payloads::{FollowScan, PayloadHit, PayloadScan, search_quarantine};
pub use payloads::{PayloadCursor, PayloadPage};
pub use peers::CoveredNodes;
pub use query::parse_statuses;
pub use query::{EntryPage, HistoryCursor, HistoryQuery, HistoryValues, Unreadable};
