//! `claim_check.retention_days`: deletes the old packs of a local store that have no lease.

use std::sync::Arc;

use super::leases::is_leased;
use super::{ClaimStore, ClaimStores};
use crate::model::archive::Day;
use crate::model::claim::{PREFIX, PackKey};
use crate::ports::{Blob, BlobError, BlobKey, BlobListing, BlobPager, KvError};
use crate::store::StoreHandle;

#[derive(Debug, thiserror::Error)]
pub(super) enum SweepError {
    #[error(transparent)]
    Blob(#[from] BlobError),
    #[error(transparent)]
    Store(#[from] KvError),
}

/// One tenant's directory in one store.
pub(super) struct Partition {
    stores: ClaimStores,
    store: ClaimStore,
    pub(super) prefix: String,
}

/// The progress of one step.
#[derive(Debug, Default)]
pub(super) struct Pruned {
    pub(super) deleted: u64,
    /// Expired objects that were listed after the budget was used up.
    pub(super) backlog: u64,
    /// The last delete that failed. The step continues with the next object.
    pub(super) error: Option<BlobError>,
}

impl Partition {
    pub(super) async fn all(
        stores: &ClaimStores,
        store: &ClaimStore,
    ) -> Result<Vec<Self>, BlobError> {
        let tenants = directories(&store.blob, PREFIX).await?.into_iter();
        Ok(tenants
            .map(|prefix| Self { stores: stores.clone(), store: store.clone(), prefix })
            .collect())
    }

    /// Deletes up to `budget` objects of the days before `cutoff`, in both layouts. Other directories are left alone.
    pub(super) async fn prune(
        &self,
        leases: &StoreHandle,
        (cutoff, budget): (Day, u64),
        pruned: &mut Pruned,
    ) -> Result<(), SweepError> {
        let mut days = directories(&self.store.blob, &self.prefix).await?;
        let is_shard = |it: &mut String| it[self.prefix.len()..].starts_with("shard=");
        for shard in days.extract_if(.., is_shard).collect::<Vec<_>>() {
            days.extend(directories(&self.store.blob, &shard).await?);
        }
        days.retain(|day| PackKey::parse(day).is_some_and(|key| key.day < cutoff));
        for prefix in days {
            let listing = BlobListing { prefix, ..BlobListing::default() };
            let mut pages = BlobPager::new(Arc::clone(&self.store.blob), listing);
            while let Some(page) = pages.next().await? {
                for entry in page.entries {
                    self.prune_one(leases, &entry.key, budget, pruned).await?;
                }
                if pruned.backlog > 0 {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// An old pack never gets a new lease, so it cannot be leased between the read and the delete.
    async fn prune_one(
        &self,
        leases: &StoreHandle,
        key: &str,
        budget: u64,
        pruned: &mut Pruned,
    ) -> Result<(), KvError> {
        let (Some(parsed), Ok(key)) = (PackKey::parse(key), BlobKey::new(key)) else {
            return Ok(());
        };
        if let Some(pack) = parsed.pack
            && is_leased(leases, parsed.tenant, pack).await?
        {
            return Ok(());
        }
        if pruned.deleted >= budget {
            pruned.backlog += 1;
            return Ok(());
        }
        match self.stores.delete(&self.store, &key).await {
            Ok(()) => pruned.deleted += 1,
            Err(error) => pruned.error = Some(error),
        }
        Ok(())
    }
}

async fn directories(blob: &Arc<dyn Blob>, prefix: &str) -> Result<Vec<String>, BlobError> {
    let listing = BlobListing { prefix: prefix.into(), delimited: true, ..BlobListing::default() };
    let (mut pages, mut found) = (BlobPager::new(Arc::clone(blob), listing), Vec::new());
    while let Some(page) = pages.next().await? {
        found.extend(page.prefixes);
    }
    Ok(found)
}
