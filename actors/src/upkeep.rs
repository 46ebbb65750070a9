//! Background maintenance of a running node. No hook waits for it, but ingest rejects hooks while the dead-letter queue is full.

pub mod backlog_counter;
pub mod dedupe_sweeper;
mod dlq_eviction;
mod dlq_limits;
pub mod dlq_reaper;
pub mod quarantine_reaper;
mod recount_handle;
pub mod recounter;
mod scrub_handle;
pub mod scrubber;

pub(crate) use dlq_eviction::Evictor;
pub use dlq_eviction::{DlqPurgeOptions, DlqPurgeStep};
pub use dlq_limits::{DlqConfig, DlqHandle, Unevictable};
pub use recount_handle::{RecountHandle, RecountReport};
pub use scrub_handle::{Finding, LastScrub, ScrubHandle, ScrubSnapshot};
