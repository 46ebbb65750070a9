//! Replaces the corrupt hooks of dead letters by their copies in the archive, so that a replay can deliver them.

use std::time::Duration;

use tokio::time::timeout;
use tracing::{info, warn};

use crate::archive::{Archive, ArchiveError};
use crate::dispatch::dlq::{DeadFilter, Found, find};
use crate::model::batch::Batch;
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
    if store.corruption().is_none() && losses.0.keys().all(|key| key.kind != DAMAGED) {
        return Ok(());
    }
    let (all, mut after) = (DeadFilter::default(), None);
    loop {
        let (page, next) = find(store, &all, Direction::Forward, after, PAGE_ROWS).await?;
        for dead in page.iter().filter(|dead| dead.hook_id.is_empty()) {
            repair(store, archive, dead).await?;
        }
        let Some(next) = next else { return Ok(()) };
        after = Some(next);
    }
}

async fn repair(store: &StoreHandle, archive: &Archive, dead: &Found) -> Result<(), ArchiveError> {
    let (seq, key) = (dead.key.seq, HookKey(dead.key.seq).encode());
    if store.read_hook(seq).await?.is_none_or(|value| !value.is_empty()) {
        return Ok(());
    }
    let Some(value) = archive.own_copy(seq).await? else { return Ok(()) };
    let row = store.read_each(Cf::Deliveries, || vec![dead.key.row().encode().to_vec()]).await?;
    let row = row.into_iter().flatten().find_map(|row| DeliveryRow::decode(&row).ok());
    let hook = Envelope::decode_shared(&value).ok().filter(|it| it.source_id == dead.source_id);
    let Some(hook) = hook.filter(|_| row.is_some_and(|row| row.size as usize == value.len()))
    else {
        return Ok(());
    };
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
