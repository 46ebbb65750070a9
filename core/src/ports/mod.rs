//! The node's interfaces to the outside world. `src/` has the real adapters, and `sim` the in-memory ones.

mod backup;
mod blob;
mod blob_body;
mod blob_key;
mod blob_listing;
mod blob_reader;
mod clock;
#[cfg(feature = "sim")]
pub mod contract;
mod cpu;
mod disk;
mod entropy;
mod events;
mod github;
mod intake;
mod key_client;
mod kv;
mod lock;
pub mod pulled;
mod restart;
mod shared_sources;
#[cfg(feature = "sim")]
pub mod sim;
mod sink;

pub use backup::{Checkpoint, RestoreDir, RestoreFile};
pub use blob::{
    Blob, BlobAdvice, BlobBody, BlobEntry, BlobError, BlobKey, BlobKeyError, BlobMeta, BlobScope,
    BlobSource, BlobStores, BlobVerb, GET_MAX_BYTES, MultipartConditions, is_range_asked,
};
pub use blob_key::{BLOB_KEY_PART_MAX_BYTES, is_unfinished};
pub use blob_listing::{BlobListing, BlobPage, BlobPager};
pub use blob_reader::BlobReader;
pub use clock::Clock;
pub use clock::latest_ms;
pub use cpu::Cpu;
pub use disk::{DiskUsage, SharedVolume, wal_limit_bytes};
pub use entropy::Entropy;
pub use events::BrokerEvent;
pub use events::ClaimEvent;
pub use events::ClaimReadEvent;
pub use events::HookDetails;
pub use events::KeysEvent;
pub use events::SharedSourcesEvent;
pub use events::{
    ArchiveEvent, AuditEvent, BackupEvent, BlobEvent, DeliveryResult, DispatchEvent, DlqEviction,
    EraseEvent, Event, Events, FilterEvent, HistoryEvent, HookEvent, HookStep, IngestOutcome,
    LifecycleEvent, QuarantineDeletion, RefusedReason, Rejection, ReopenResult, StoreEvent,
};
pub use events::{DirectEvent, DirectFailure};
pub use events::{IntakeEvent, IntakeHalf, IntakeRefusal, IntakeRisks};
pub use events::{ReplayEvent, ReplayWait};
pub use github::GitHubApi;
pub use intake::{Appended, LogRead};
pub use intake::{IntakeClass, IntakeError, IntakeLog, LogPage, LogPositions, TopicSettings};
pub use key_client::KeyClient;
pub use kv::{
    Damaged, Direction, DiskRoom, Engine, Kv, KvError, Lane, Look, Moment, OpenError, OpenReport,
    Page, Pair, Scan, StoreCut, StoreStats, Verified,
};
pub use lock::lock;
pub use restart::panics;
pub use shared_sources::{
    PeerResponder, PeerResponses, SharedEntry, SharedError, SharedHead, SharedSources,
    SharedSubscription, SharedWrite,
};
pub use sink::{AttemptTerms, Attempted, Delivery, Outcome, ReplyTerms, Sink};
