//! Restores: downloading a backup, queueing the hooks that were archived after it, and reporting the window in which hooks
//! may have been lost.
//!
//! * [`choice`] selects and downloads the backup.
//! * [`begin`] records the restore, and starts a *search* of the archive.
//! * [`search`] runs one pass of it. The first pass precedes the start of the node, so its hooks precede newer ones.
//! * The [`watcher`] repeats the pass on the running node, and publishes the report whenever it changes.
//! * A store that exists, but is older than the latest backup, gets a [`comparison`] instead of a restore.
//!
//! Invariants:
//!
//! 1. A segment with hooks that the search wants is catalogued only after they are queued. A catalogued segment is therefore
//!    never read again, and an interrupted pass loses nothing.
//! 2. A hook is not queued if the store knows its id: it waits to be archived, or a catalogued segment lists it.
//! 3. The archive cannot fail a boot, and delays it only while segments are being read.

pub(crate) mod choice;
pub(crate) mod comparison;
mod fallback;
pub(crate) mod search;
pub(crate) mod skips;
pub(crate) mod watcher;

use tracing::warn;

use crate::archive::Archive;
use crate::backup::{ForkKind, TargetName, fallback_to};
use crate::model::backup::BackupId;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::meta::{AtRestore, MetaRow};
use crate::ports::KvError;
use crate::store::restore_record::{ArchiveSearch, LogFacts, RestoreRecord};
use crate::store::{RestoreReport, StoreHandle};

/// Returns the report; `None` if the store was never restored and its log has no gap.
pub(crate) fn report(store: &StoreHandle) -> Result<Option<RestoreReport>, KvError> {
    Ok(RestoreRecord::read(store)?.report(&LogFacts::read(store)?))
}

/// The state of a store as its backup had it.
pub(crate) struct RestoredBackup {
    pub(crate) id: Option<BackupId>,
    pub(crate) at_ms: Option<u64>,
    pub(crate) target: Option<TargetName>,
    pub(crate) next_seq: Seq,
    /// It was taken in dual mode.
    pub(crate) was_logged: bool,
}

/// Adds to `batch` the record of a new restore, which replaces the one in the backup and covers the store's forks.
pub(crate) async fn begin(
    store: &StoreHandle,
    archive: Option<&Archive>,
    backup: RestoredBackup,
    now_ms: u64,
    batch: &mut Batch,
) -> Result<(), KvError> {
    let RestoredBackup { id, at_ms, target, next_seq, was_logged } = backup;
    let earlier = RestoreRecord::read(store)?;
    let take_over = ForkKind::TakeOver.read(store)?;

    let mut record = RestoreRecord {
        backup_id: id.map(|id| id.to_string()),
        target: target.map(|target| target.as_str().to_owned()),
        fallback: fallback_to(store, id)?,
        // The displaced copy may have run without the intake log.
        was_logged: was_logged && take_over.is_none(),
        ..earlier.succeed(&LogFacts::read(store)?, at_ms, now_ms)
    };
    if let Some(window) = &mut record.window
        && let Some(fork) = take_over
    {
        window.include(fork.at_ms.unwrap_or(0));
    }

    // The new search also does the work of the forks and of an unfinished search, whose rows this batch replaces.
    let backup_ms = at_ms.unwrap_or(now_ms);
    let unfinished = earlier.search.filter(|search| search.is_active(backup_ms));
    if let Some(archive) = archive {
        let seqs = archive.own_seqs(next_seq).await?;
        let search = record.search.insert(ArchiveSearch::new(backup_ms, now_ms, seqs));
        for fork in take_over.into_iter().chain(ForkKind::Start.read(store)?) {
            search.include_fork(fork);
        }
        if let Some(unfinished) = unfinished {
            search.inherit(unfinished);
        }
    } else if unfinished.is_some_and(|search| !search.is_complete) {
        warn!(
            "the role storage is off, so the archive is not searched for an earlier restore's hooks"
        );
    }

    record.write(batch);
    for row in MetaRow::all().filter(|row| row.restore == AtRestore::Deleted) {
        batch.delete(Cf::Default, row.key);
    }
    Ok(())
}
