//! Check-in: writes bodies to the claim stores as packs. It uses no actor and no local row, so dispatch and direct mode
//! share it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::select_ok;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{info, warn};

use super::{ClaimStores, DAY_MS};
use crate::model::claim::pack::{Item, Pack, PackError};
use crate::model::claim::{ClaimRef, ClaimRow, KeyLayout, PackId};
use crate::model::envelope::Envelope;
use crate::model::ids::is_name;
use crate::ports::{
    BlobBody, BlobError, BlobKey, ClaimEvent, Clock, Cpu, Entropy, Event, Events, latest_ms,
};
use crate::spans;

/// The pack ids that one check-in tries.
const PACK_IDS: usize = 3;

/// An allowance for small corrections of the clock.
const CLOCK_ERROR_MS: u64 = 60_000;

/// The time for which a pack that was just written or found is assumed to exist.
pub(crate) const TRUSTED_FOR: Duration = Duration::from_secs(3_600);

/// The time limit for finding an older pack. After it, the body is checked in again.
const FIND_DEADLINE: Duration = Duration::from_secs(5);

/// The reason that bodies were not checked in.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CheckInError {
    #[error("claim check-in failed: {0}")]
    Store(BlobError),
    #[error("claim check-in failed: pack_id_collision: {PACK_IDS} pack ids were already in use")]
    Collision,
    #[error("claim check-in failed: {0}")]
    Pack(PackError),
    #[error("claim check-in failed: the tenant id is not a valid name")]
    InvalidTenant,
    #[error("claim check-in failed: the node is stopping")]
    Stopping,
}

/// The current state of check-ins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CheckInStatus {
    /// The number of uploads in progress, by tenant.
    pub uploads: BTreeMap<String, usize>,
    /// The error of the latest check-in, if it failed.
    pub error: Option<String>,
    /// The failed request that has caused it, if one has.
    pub(crate) bucket_error: Option<BlobError>,
}

/// Cheap to clone.
#[derive(Clone)]
pub struct CheckIn {
    stores: ClaimStores,
    clock: Arc<dyn Clock>,
    cpu: Arc<dyn Cpu>,
    entropy: Arc<dyn Entropy>,
    events: Arc<dyn Events>,
    status: Arc<watch::Sender<CheckInStatus>>,
}

/// The check-in of one pack. A tenant erase waits until it is dropped.
pub(crate) struct Upload {
    check_in: CheckIn,
    tenant: String,
}

impl CheckIn {
    pub fn new(
        stores: ClaimStores,
        clock: Arc<dyn Clock>,
        cpu: Arc<dyn Cpu>,
        entropy: Arc<dyn Entropy>,
        events: Arc<dyn Events>,
    ) -> Self {
        Self { stores, clock, cpu, entropy, events, status: Arc::default() }
    }

    pub(crate) fn stores(&self) -> &ClaimStores {
        &self.stores
    }

    pub fn status(&self) -> CheckInStatus {
        self.status.borrow().clone()
    }

    /// Checks in one body as a pack of its own, which has no lease. The future may be dropped at any time.
    ///
    /// # Errors
    /// No store confirmed the pack.
    pub(crate) async fn one(&self, hook: &Envelope) -> Result<ClaimRef, CheckInError> {
        let rows = self.begin(hook.tenant()).write(vec![Item::of(hook)]).await?;
        rows.first().map(|row| self.reference(row)).ok_or(CheckInError::Stopping)
    }

    pub(crate) fn begin(&self, tenant: &str) -> Upload {
        self.status.send_modify(|status| *status.uploads.entry(tenant.into()).or_default() += 1);
        Upload { check_in: self.clone(), tenant: tenant.to_owned() }
    }

    /// Returns the reference to a claim. If it is signed, its lifetime starts now.
    pub(crate) fn reference(&self, row: &ClaimRow) -> ClaimRef {
        let settings = self.stores.settings();
        let now = Duration::from_millis(latest_ms(&*self.clock));
        let exp = now.saturating_add(settings.ref_lifetime());
        settings.ref_signing_keys.reference(&row.tenant, row.id, exp.as_secs())
    }

    /// Whether the bucket's lifecycle rule could delete the pack before a consumer's grace period ends.
    fn expires_soon(&self, pack: PackId) -> bool {
        let settings = self.stores.settings();
        // A pack from the future was dated by a wrong clock, so its age is unknown.
        let age_ms = (latest_ms(&*self.clock) + CLOCK_ERROR_MS).checked_sub(pack.at_ms());
        let age = age_ms.map_or(Duration::MAX, Duration::from_millis);

        let Some(days) = settings.bucket_expiry_days else { return false };
        let lifetime = Duration::from_millis(u64::from(days).saturating_mul(DAY_MS));
        age.saturating_add(settings.redeem_grace + TRUSTED_FOR) > lifetime
    }

    /// Counts a check-in, and logs the first failure and the first success after it.
    fn report(&self, result: Result<&Pack, &CheckInError>) {
        self.events.emit(&Event::Claim(match result {
            Ok(pack) => {
                let claims = pack.manifest.claims.len() as u64;
                spans::describe(|span| span.count("ankusa.bytes", pack.bytes()));
                ClaimEvent::CheckedIn { claims, bytes: pack.bytes() }
            }
            Err(_) => ClaimEvent::CheckInFailed,
        }));

        let error = result.err().map(ToString::to_string);
        let mut was_failing = false;
        self.status.send_modify(|status| {
            was_failing = status.error.is_some();
            status.error.clone_from(&error);
            status.bucket_error = if let Err(CheckInError::Store(error)) = result {
                Some(error.clone())
            } else {
                None
            };
        });
        match (was_failing, error) {
            (false, Some(error)) => warn!(%error, "cannot write to the claim stores"),
            (true, None) => info!("claim check-in succeeds again"),
            (false, None) | (true, Some(_)) => {}
        }
    }
}

impl Upload {
    /// Returns those of `packs` that a store has, and will keep for the grace period.
    pub(crate) async fn reusable(&self, packs: BTreeSet<PackId>) -> BTreeSet<PackId> {
        let deadline = Some(Instant::now() + FIND_DEADLINE);
        let mut found = BTreeSet::new();
        for pack in packs {
            if !self.check_in.expires_soon(pack) && self.exists(pack, deadline).await {
                found.insert(pack);
            }
        }
        found
    }

    /// Queries every store in both layouts concurrently, and returns at the first that has the pack.
    async fn exists(&self, pack: PackId, deadline: Option<Instant>) -> bool {
        let keys =
            [KeyLayout::Flat, KeyLayout::Sharded].map(|layout| layout.key(&self.tenant, pack));
        let keys: Vec<_> = keys.into_iter().filter_map(|key| BlobKey::new(key).ok()).collect();
        let mut heads = Vec::new();
        for store in self.check_in.stores.all() {
            heads.extend(keys.iter().map(|key| store.blob.head(key, deadline)));
        }
        // `select_ok` panics without a future.
        !heads.is_empty() && select_ok(heads).await.is_ok()
    }

    /// Writes the items as one pack, and returns their claims in the same order.
    ///
    /// # Errors
    /// No store confirmed the pack. One may still have it; no reference to it exists.
    pub(crate) async fn write(&self, items: Vec<Item>) -> Result<Vec<ClaimRow>, CheckInError> {
        let span = spans::claim_check(|span| {
            span.text("ankusa.tenant_id", &self.tenant);
            span.count("ankusa.claims", items.len());
        });
        let pack = spans::run(span.clone(), self.put(items.into())).await;
        span.in_scope(|| self.check_in.report(pack.as_ref()));

        let claims = pack?.manifest.claims.into_iter();
        let row = |id, sha256| ClaimRow { tenant: self.tenant.clone(), id, sha256 };
        Ok(claims.map(|claim| row(claim.claim_id, claim.sha256)).collect())
    }

    async fn put(&self, items: Arc<[Item]>) -> Result<Pack, CheckInError> {
        let CheckIn { stores, clock, cpu, entropy, .. } = &self.check_in;
        if !is_name(&self.tenant) {
            return Err(CheckInError::InvalidTenant);
        }

        // The pack contains its id, so each new id needs a new pack.
        let deadline = Instant::now() + stores.settings().write_deadline;
        for _ in 0..PACK_IDS {
            let random = u64::try_from(entropy.bits() & u128::from(u64::MAX)).unwrap_or(0);
            let id = PackId::new(latest_ms(&**clock), random);
            let items = Arc::clone(&items);
            let built = cpu.run_blocking(move || Pack::build(id, &items)).await;
            let pack = built.ok_or(CheckInError::Stopping)?.map_err(CheckInError::Pack)?;

            let body = BlobBody::of_pieces(pack.pieces.iter().cloned());
            match stores.put(&self.tenant, id, body, deadline).await {
                Ok(()) => return Ok(pack),
                Err(BlobError::AlreadyExists) => {}
                Err(error) => return Err(CheckInError::Store(error)),
            }
        }
        Err(CheckInError::Collision)
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.check_in.status.send_modify(|status| {
            if let Some(count) = status.uploads.remove(&self.tenant)
                && count > 1
            {
                status.uploads.insert(self.tenant.clone(), count - 1);
            }
        });
    }
}
