//! Replaces the corrupt hooks of dead letters by their copies in the archive, so that a replay can deliver them.

use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use crate::archive::{Archive, ArchiveError};
use crate::dispatch::dlq::{DeadIndexEntry, find};
use crate::model::batch::Batch;
use crate::model::bulk::Selection;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::Envelope;
use crate::model::keys::{DeliveryKey, HookKey};
use crate::ports::{Direction, Lane};
use crate::store::losses::{DAMAGED, Losses};
use crate::store::{StoreHandle, scan};

/// The time for which the start of a replay waits. The next replay continues.
const TIME_LIMIT: Duration = Duration::from_secs(5);

/// Dead letters read at a time.
const PAGE_ROWS: usize = 1_000;

/// Precedes a replay of dead letters. It never fails: the replay skips and counts the hooks that are still corrupt.
pub(crate) async fn repair_dead_letters(store: &StoreHandle, archive: Option<&Archive>) {
    let Some(archive) = archive else { return };
    let timed_out = ArchiveError::Interrupted("the time is up; replay again for the rest");
    if let Err(error) =
        timeout(TIME_LIMIT, repair_all(store, archive)).await.unwrap_or(Err(timed_out))
    {
        warn!(%error, "cannot take the corrupt hooks of dead letters from the archive");
    }
}

async fn repair_all(store: &StoreHandle, archive: &Archive) -> Result<(), ArchiveError> {
    let losses = store.read_live(|store| Losses::read_all(store)).await?;
    // Walk the dead letters only if the store is known to have had corruption.
    if store.corruption().is_none() && losses.0.keys().all(|key| key.kind != DAMAGED) {
        return Ok(());
    }

    let all = Selection::default();
    let mut after = None;
    loop {
        let page = find(store, &all, None, Direction::Forward, after, PAGE_ROWS).await?;
        for dead in page.found.iter().filter(|dead| dead.hook_id.is_empty()) {
            repair(store, archive, dead).await?;
        }
        let Some(next) = page.next else { return Ok(()) };
        after = Some(next);
    }
}

/// Replaces the hook of one dead letter, if it is corrupt and the archive has a copy that fits.
async fn repair(
    store: &StoreHandle,
    archive: &Archive,
    dead: &DeadIndexEntry,
) -> Result<(), ArchiveError> {
    let seq = dead.key.seq;
    // A corrupt hook reads as an empty value.
    let is_corrupt = store.read_hook(seq).await?.is_some_and(|value| value.is_empty());
    if !is_corrupt {
        return Ok(());
    }

    // Accept the copy only if it has the source and the size that the dead letter has recorded.
    let Some(value) = archive.own_copy(seq).await? else { return Ok(()) };
    let row = store.read_each(Cf::Deliveries, || vec![dead.key.row().encode().to_vec()]).await?;
    let row = row.into_iter().flatten().find_map(|row| DeliveryRow::decode(&row).ok());
    let (Some(row), Ok(hook)) = (row, Envelope::decode_shared(&value)) else { return Ok(()) };
    if hook.source_id != dead.source_id || row.size as usize != value.len() {
        return Ok(());
    }

    let key = HookKey(seq).encode();
    let mut batch = Batch::default();
    batch.put_shared(Cf::Hooks, &key, value);
    store.apply(batch, Lane::Background).await?;

    // A purge may have deleted the hook meanwhile. It is archived, so only its rows keep it.
    if store.scan(scan(Cf::Deliveries, DeliveryKey::of_hook(seq), 1)).await?.pairs.is_empty() {
        let mut batch = Batch::default();
        batch.delete(Cf::Hooks, &key);
        return Ok(store.apply(batch, Lane::Background).await?);
    }
    info!(id = %hook.id, seq = seq.0, "replaced a corrupt hook by its copy in the archive");
    Ok(())
}
