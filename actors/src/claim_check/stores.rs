//! The object stores that hold packs.
//!
//! A pack's *home* is the first store to try for it, which `placement` selects. A write that fails there continues around
//! the list. The store that accepted a pack is not recorded, so a read searches the stores in the same order. A store that
//! has failed is in *cooldown*: it is tried last, until it responds again or `store_cooldown` has passed.

mod health;
mod reading;
mod settings;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::{StreamExt, stream};
use tokio::time::Instant;
use tracing::warn;

use crate::model::claim::{KeyLayout, PackId, tenant_prefix};
use crate::model::ids::is_name;
use crate::ports::{Blob, BlobBody, BlobError, BlobKey, BlobListing, BlobPager, Events};
use health::Health;

pub use reading::{Location, ReadError};
pub use settings::{ClaimCheckSettings, IntegrityCheck, ReadSettings, StorePlacement};

/// The limit of concurrent deletes in one store.
const CONCURRENT_DELETES: usize = 16;

/// One configured store.
#[derive(Clone)]
pub struct ClaimStore {
    /// The name in logs, metrics and `ctl blob --store`.
    pub name: String,
    pub blob: Arc<dyn Blob>,
    /// Whether it is a directory. Retention applies only to these.
    pub is_local: bool,
    /// Returns false while the store's directory does not exist. Any call to `blob` would create it, so only writes call it
    /// then.
    pub is_created: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl ClaimStore {
    pub fn new(name: impl Into<String>, blob: Arc<dyn Blob>, is_local: bool) -> Self {
        Self { name: name.into(), blob, is_local, is_created: Arc::new(|| true) }
    }
}

/// The stores, their health and the settings. Clones share the health.
#[derive(Clone)]
pub struct ClaimStores(Arc<Shared>);

struct Shared {
    stores: Vec<(ClaimStore, Health)>,
    settings: ClaimCheckSettings,
    deletions: AtomicU64,
}

impl ClaimStores {
    pub fn new(
        stores: Vec<ClaimStore>,
        settings: ClaimCheckSettings,
        events: &Arc<dyn Events>,
    ) -> Self {
        let with_health = |store: ClaimStore| {
            let health = Health::new(&store.name, &settings, Arc::clone(events));
            (store, health)
        };
        let stores = stores.into_iter().map(with_health).collect();
        Self(Arc::new(Shared { stores, settings, deletions: AtomicU64::new(0) }))
    }

    /// Returns the same stores behind other adapters.
    pub(crate) fn wrapped(
        &self,
        wrap: impl Fn(&Arc<dyn Blob>) -> Arc<dyn Blob>,
        events: &Arc<dyn Events>,
    ) -> Self {
        let wrap = |(it, _): &(ClaimStore, _)| ClaimStore { blob: wrap(&it.blob), ..it.clone() };
        Self::new(self.0.stores.iter().map(wrap).collect(), self.0.settings.clone(), events)
    }

    pub fn settings(&self) -> &ClaimCheckSettings {
        &self.0.settings
    }

    /// Returns the stores that may hold objects, in the configured order.
    pub fn all(&self) -> impl Iterator<Item = &ClaimStore> {
        self.0.stores.iter().map(|(store, _)| store).filter(|store| (store.is_created)())
    }

    /// Writes a pack to the first store that accepts it. Each store gets an equal share of the remaining time, so one that
    /// hangs cannot prevent the failover.
    ///
    /// # Errors
    /// [`BlobError::AlreadyExists`] if the id is taken, which calls for a new id. Otherwise, the error of the last store.
    pub async fn put(
        &self,
        tenant: &str,
        pack: PackId,
        body: BlobBody,
        deadline: Instant,
    ) -> Result<(), BlobError> {
        let key = key(self.settings().key_layout, tenant, pack)?;
        let (healthy, cooling) = self.order(pack);
        let mut failure = BlobError::Deadline;
        for group in [healthy, cooling] {
            for (tried, at) in group.iter().enumerate() {
                let ((store, health), now) = (&self.0.stores[*at], Instant::now());
                if now >= deadline {
                    return Err(failure);
                }
                let shares = u32::try_from(group.len() - tried).unwrap_or(u32::MAX);
                let share = now + (deadline - now) / shares;
                match store.blob.put_if_absent(&key, body.clone(), Some(share)).await {
                    result @ (Ok(()) | Err(BlobError::AlreadyExists)) => {
                        health.responded();
                        return result;
                    }
                    Err(error) => {
                        health.failed(&error);
                        failure = error;
                    }
                }
            }
        }
        Err(failure)
    }

    /// Deletes an object from `store`, and invalidates the gateway's cache.
    ///
    /// # Errors
    /// The store's error.
    pub async fn delete(&self, store: &ClaimStore, key: &BlobKey) -> Result<(), BlobError> {
        let deleted = store.blob.delete(key, None).await;
        // A delete that failed may have taken effect.
        self.0.deletions.fetch_add(1, Ordering::SeqCst);
        deleted
    }

    /// Deletes a tenant's packs from every store, in both layouts, and returns their number. It can be cancelled and
    /// repeated.
    ///
    /// # Errors
    /// The first store's error. The other stores are still emptied.
    pub async fn delete_tenant(&self, tenant: &str) -> Result<u64, BlobError> {
        let (mut deleted, mut failure) = (0, None);
        // Any other text has no packs, and could be a prefix of another tenant's.
        let stores: Vec<&ClaimStore> = self.all().filter(|_| is_name(tenant)).collect();
        for store in stores {
            match self.delete_prefix(store, tenant_prefix(tenant)).await {
                Ok(objects) => deleted += objects,
                Err(error) => {
                    warn!(store = store.name, tenant, %error, "cannot delete a tenant's claims");
                    failure.get_or_insert(error);
                }
            }
        }
        failure.map_or(Ok(deleted), Err)
    }

    async fn delete_prefix(&self, store: &ClaimStore, prefix: String) -> Result<u64, BlobError> {
        let listing = BlobListing { prefix, ..BlobListing::default() };
        let (mut pager, mut deleted) = (BlobPager::new(Arc::clone(&store.blob), listing), 0);
        while let Some(page) = pager.next().await? {
            // An object whose name is not a valid key is not a pack.
            let keys: Vec<BlobKey> =
                page.entries.into_iter().filter_map(|it| BlobKey::new(it.key).ok()).collect();
            let deletes =
                stream::iter(keys).map(|key| async move { self.delete(store, &key).await });
            let mut deletes = deletes.buffer_unordered(CONCURRENT_DELETES);
            while let Some(result) = deletes.next().await {
                result?;
                deleted += 1;
            }
        }
        Ok(deleted)
    }

    /// Returns a number that changes with each delete. Bytes that were read under another number may have been erased.
    pub(super) fn deletions(&self) -> u64 {
        self.0.deletions.load(Ordering::SeqCst)
    }

    /// Returns the indexes of the healthy stores and of those in cooldown, each starting from the pack's home.
    fn order(&self, pack: PackId) -> (Vec<usize>, Vec<usize>) {
        let count = self.0.stores.len();
        let home = match self.settings().placement {
            StorePlacement::Ordered => None,
            StorePlacement::Hash => pack.random().checked_rem(count as u64),
        };
        let home = home.and_then(|home| usize::try_from(home).ok()).unwrap_or(0);
        (home..count).chain(0..home).partition(|at| !self.0.stores[*at].1.is_cooling())
    }
}

impl fmt::Debug for ClaimStores {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.stores.iter().map(|(store, _)| &store.name)).finish()
    }
}

fn key(layout: KeyLayout, tenant: &str, pack: PackId) -> Result<BlobKey, BlobError> {
    let key = BlobKey::new(layout.key(tenant, pack)).ok().filter(|_| is_name(tenant));
    key.ok_or_else(|| BlobError::Misconfigured(format!("{tenant:?} is not a valid tenant name")))
}
