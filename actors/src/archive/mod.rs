//! The archive: hooks roll from the local store into segments in the object store, and are fetched back by id.
//!
//! * An **obligation** (`?a`) marks a hook that has not been archived yet. The Writer adds it in the hook's commit.
//! * The **catalogue** (`?S`) has one row per segment. It is a cache of the bucket: reconcile rebuilds it.
//! * The [`compactor`] writes segments and is the only actor that clears obligations.
//! * The [`catalogue_keeper`] applies retention, and catalogues a predecessor's segments on a new volume. It also
//!   runs the [move](local_move) of a local archive into a bucket, and the [`trim`] that frees disk space.
//! * In a fleet, the catalogue also has the segments of [`peers`] that are gone.
//! * Fetch, reconcile and verify run in the caller's task, through [`ArchiveHandle`].
//!
//! Invariants:
//!
//! 1. A segment holds only hooks at or below the synced mark, so never one that is later rolled back.
//! 2. An obligation is cleared only after its segment and index are durable, in the batch that catalogues the segment.
//!    The exception is an erase.
//! 3. A segment key is written with one content only. A retry repeats the same bytes, also after a restart. The exception is
//!    [`blanking`], which changes only the frames of erased hooks.
//! 4. An object that cannot be read is an error, never a missing hook. A pass over many objects reports it and continues.
//! 5. A segment with an unknown codec is unreadable, never corrupt. It stays in the catalogue, so that each reader reports it.

mod blanking;
mod boot;
mod bucket;
mod by_seq;
mod catalogue;
pub mod catalogue_keeper;
mod catalogued;
pub mod compactor;
mod config;
mod day_scan;
mod error;
mod fetch;
mod fetcher;
mod handle;
mod imported;
mod lineage;
mod local_move;
mod matcher;
mod missing;
mod nearby;
mod peers;
mod read_ahead;
mod reconcile;
mod replaced;
mod rescued;
mod retention;
mod selection;
mod survey;
mod trim;
mod unseen;
mod verify;

use std::sync::Arc;

pub(crate) use bucket::ListedSegment;
pub use bucket::sibling_prefixes;
pub(crate) use catalogued::CataloguedIds;
pub use config::{ArchiveConfig, ArchiveSetup};
pub use error::ArchiveError;
pub use fetch::{Fetched, FoundHook, HookLocation, LOCAL_SEARCH_MAX_BYTES, LocalSearch};
pub(crate) use fetcher::HookFetcher;
pub(crate) use handle::Searcher;
pub use handle::{ArchiveHandle, CompactorStatus, FlushReport};
pub(crate) use local_move::MoveStatus;
pub use local_move::{ArchiveMove, MovePhase};
pub(crate) use matcher::HookMatcher;
pub(crate) use peers::{ArchiveRevision, InheritedArchive, PeerArchive, PeerReader};
pub(crate) use read_ahead::ReadAhead;
pub use reconcile::{NodeFilter, ReconcileReport};
pub(crate) use replaced::Protection;
pub use retention::{Prune, PruneReport};
pub(crate) use selection::SelectedSegment;
pub(crate) use survey::{CatalogueSurvey, SegmentRank, SurveyedSegment};
pub use trim::ArchiveTrim;
pub(crate) use unseen::{ArchivedHook, KnownHooks, WantedHooks};
pub use verify::{BadObject, VerifyReport};

use self::bucket::Bucket;
use self::error::ObjectResult;
use crate::backup::BackupHandle;
use crate::lifetimes::Lifetimes;
use crate::model::archive::Codecs;
use crate::ports::{Blob, Clock, Cpu};
use crate::store::StoreHandle;
use tokio::sync::watch;

/// The two tiers of one node, and the settings that apply to them. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    bucket: Bucket,
    /// The same object store, for [`ReadAhead`]: it has its own connections, and no circuit breaker.
    read_ahead: Option<Arc<dyn Blob>>,
    store: StoreHandle,
    config: Arc<ArchiveConfig>,
    lifetimes: watch::Receiver<Lifetimes>,
    clock: Arc<dyn Clock>,
    protection: Protection,
    /// `None` without `intake.peers`.
    peers: Option<Arc<dyn PeerReader>>,
    /// Only the catalogue keeper has it, and only with backups.
    backup: Option<BackupHandle>,
}

impl Archive {
    pub(crate) fn new(
        setup: &ArchiveSetup,
        store: &StoreHandle,
        cpu: &Arc<dyn Cpu>,
        clock: &Arc<dyn Clock>,
        lifetimes: watch::Receiver<Lifetimes>,
    ) -> Self {
        Self {
            bucket: Bucket::new(setup, Arc::clone(cpu), store),
            read_ahead: None,
            store: store.clone(),
            config: Arc::new(setup.config.clone()),
            lifetimes,
            clock: Arc::clone(clock),
            protection: Protection::None,
            peers: None,
            backup: None,
        }
    }

    pub(crate) fn with_codecs(mut self, codecs: Codecs) -> Self {
        self.bucket.codecs = codecs;
        self
    }

    pub(crate) fn protected_by(self, protection: Protection) -> Self {
        Self { protection, ..self }
    }

    pub(crate) fn among(self, peers: Option<Arc<dyn PeerReader>>) -> Self {
        Self { peers, ..self }
    }

    pub(crate) fn reading_ahead_from(self, setup: Option<&ArchiveSetup>) -> Self {
        Self { read_ahead: setup.map(|setup| Arc::clone(&setup.blob)), ..self }
    }

    pub(crate) fn config(&self) -> &ArchiveConfig {
        &self.config
    }

    /// Separates the failure of one object, after which a pass continues, from a failure of either store. A failed request
    /// is the object's if the bucket can still be listed.
    pub(crate) async fn isolate<T>(
        &self,
        result: Result<T, ArchiveError>,
    ) -> Result<ObjectResult<T>, ArchiveError> {
        if let Err(
            error @ (ArchiveError::Bucket { key, .. } | ArchiveError::UnknownCodec { key, .. }),
        ) = &result
            && (error.is_unknown_codec() || self.bucket.keys(key).await.is_ok())
        {
            return Ok(result);
        }
        error::unless_corrupt(result)
    }
}

/// Runs CPU-heavy work off the runtime.
async fn blocking<T: Send + 'static>(
    cpu: &dyn Cpu,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ArchiveError> {
    cpu.run_bulk(work).await.ok_or(ArchiveError::Interrupted("a background task failed"))
}
