//! Reads a range of a pack from the store that has it, in either key layout.

use std::collections::BTreeMap;

use bytes::Bytes;
use tokio::time::Instant;

use super::{ClaimStores, StoreOrder, WatchedStore, key};
use crate::model::claim::pack::{PackError, Placement};
use crate::model::claim::{KeyLayout, PackId};
use crate::ports::{BlobError, BlobKey};

/// The store and the layout in which a pack was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    store: usize,
    layout: KeyLayout,
}

/// The reason that a claim cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// Every store responded, and none has the claim.
    #[error("no store has the claim")]
    NotFound,
    #[error("the pack is corrupt: {0}")]
    Corrupt(#[from] PackError),
    /// A limit of the gateway was reached.
    #[error("the gateway is overloaded")]
    Overloaded,
    /// A store that may have the claim failed.
    #[error("store {store}: {error}")]
    Store { store: String, error: BlobError },
    #[error("the read did not finish within claim_check.read_deadline_ms")]
    Deadline,
    #[error("the claim reader is restarting")]
    Interrupted,
}

impl ReadError {
    /// Returns the error code in responses and metrics.
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::NotFound => "not_found",
            Self::Corrupt(_) => "integrity_mismatch",
            Self::Overloaded => "overloaded",
            Self::Store { error: BlobError::Forbidden(_), .. } => "store_forbidden",
            Self::Store { .. } | Self::Deadline | Self::Interrupted => "store_unavailable",
        }
    }

    /// Returns whether a store rejected the credentials.
    pub const fn is_forbidden(&self) -> bool {
        matches!(self, Self::Store { error: BlobError::Forbidden(_), .. })
    }

    /// Returns whether a store was unreachable, as opposed to rejecting the read.
    const fn is_silence(&self) -> bool {
        matches!(self, Self::Store { error: BlobError::Deadline | BlobError::Transport(_), .. })
    }
}

impl ClaimStores {
    /// Reads a range of a pack, which is shorter if the pack ends first. `known` is tried first, if there is one. Then
    /// come the healthy stores in the configured layout and in the other, and then the stores in cooldown.
    ///
    /// # Errors
    /// [`ReadError::NotFound`] only if every store responded; otherwise the failure of a store.
    pub(crate) async fn read(
        &self,
        tenant_and_pack: (&str, PackId),
        range: Placement,
        known: Option<Location>,
    ) -> Result<(Location, Bytes), ReadError> {
        let (tenant, pack) = tenant_and_pack;
        let settings = &self.settings().read;
        let deadline = Instant::now() + settings.deadline;

        // A location leaves this list only if its store reports that the pack is not there.
        let mut pending = self.locations(pack, known);
        let mut failures: BTreeMap<usize, ReadError> = BTreeMap::new();
        for _round in 0..=settings.retries {
            // Only a store that did not respond is tried again.
            failures.retain(|_, failure| !failure.is_silence());
            for location in std::mem::take(&mut pending) {
                if failures.contains_key(&location.store) {
                    pending.push(location);
                    continue;
                }
                let key = key(location.layout, tenant, pack).map_err(|_| ReadError::NotFound)?;
                match self.read_at(location.store, &key, range, deadline).await {
                    Ok(bytes) => return Ok((location, bytes)),
                    Err(ReadError::NotFound) => {}
                    Err(failure) => {
                        failures.insert(location.store, failure);
                        pending.push(location);
                    }
                }
            }
        }

        // Prefer a transient failure: clients pause for a minute after `store_forbidden`.
        let failure = failures.into_values().min_by_key(ReadError::is_forbidden);
        Err(failure.unwrap_or(ReadError::NotFound))
    }

    /// Returns the places in which a pack can be, in the order of the search.
    fn locations(&self, pack: PackId, known: Option<Location>) -> Vec<Location> {
        let configured_layout = self.settings().key_layout;
        let StoreOrder { healthy, cooling } = self.order(pack);

        let mut locations: Vec<Location> = known.into_iter().collect();
        for group in [healthy, cooling] {
            for layout in [configured_layout, configured_layout.other()] {
                let in_layout = group.iter().map(|&store| Location { store, layout });
                locations.extend(in_layout.filter(|location| Some(*location) != known));
            }
        }
        locations
    }

    /// Reads from one store, and updates its health.
    async fn read_at(
        &self,
        store_index: usize,
        key: &BlobKey,
        range: Placement,
        deadline: Instant,
    ) -> Result<Bytes, ReadError> {
        let WatchedStore { store, health } = &self.0.stores[store_index];
        let settings = &self.settings().read;
        let limit = || deadline.min(Instant::now() + settings.timeout);
        let failure = |error| ReadError::Store { store: store.name.clone(), error };
        if !(store.is_created)() {
            return Err(ReadError::NotFound);
        }
        if Instant::now() >= deadline {
            return Err(failure(BlobError::Deadline));
        }

        let permit = health.read_permit(limit()).await.ok_or(ReadError::Overloaded)?;
        let started = Instant::now();
        let read = store.blob.get_range(key, range.offset, range.length, Some(limit())).await;

        // A call that other stores or the queue left little time for is no evidence against this store.
        let had_time = started.elapsed() >= settings.timeout.min(settings.deadline) / 2;
        match &read {
            Ok(_) | Err(BlobError::NotFound) => {
                health.responded();
                permit.succeeded();
            }
            Err(BlobError::Deadline) if !had_time => {}
            Err(error @ (BlobError::Deadline | BlobError::Transport(_))) => {
                health.failed(error);
                permit.halve_limit();
            }
            Err(error @ BlobError::BreakerOpen) => health.failed(error),
            Err(BlobError::Throttled { .. }) => permit.halve_limit(),
            Err(_rejected) => {}
        }

        read.map_err(|error| {
            if error == BlobError::NotFound { ReadError::NotFound } else { failure(error) }
        })
    }
}
