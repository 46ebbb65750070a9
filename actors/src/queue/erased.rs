//! Reads which hooks are erased, by their ids or with their tenants. An undecodable tombstone erases every hook of its tenant, until an erase replaces it.

use std::collections::{BTreeMap, BTreeSet};

use tracing::warn;

use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::erase::{EraseKey, Erased, FinishingKey};
use crate::model::erase_job::{EraseJob, HookMarker, LastErased, erased_hook_key};
use crate::model::ids::{DEFAULT_TENANT, HookId, Seq};
use crate::model::keys::HookKey;
use crate::ports::{KvError, Moment, Pair};
use crate::store::damage::or_empty;
use crate::store::{StoreHandle, scan};

/// Returns the receive time up to which a tenant's hooks are erased, if any are.
pub(crate) fn erased_through(store: &StoreHandle, tenant: &str) -> Result<Option<u64>, KvError> {
    if tenant == DEFAULT_TENANT {
        return Ok(None);
    }
    // One batch replaces the progress row by the tombstone, so reads in this order cannot miss both.
    for key in [EraseKey::Progress(tenant), EraseKey::Tombstone(tenant)] {
        if let Some(value) = store.get(Cf::Default, &key.encode())? {
            return Ok(Some(key.erases_through(&value).unwrap_or(Erased::EVERYTHING)));
        }
    }
    Ok(None)
}

/// Returns the receive time up to which a tenant's new hooks are rejected: all of them until its erase is finished.
pub(crate) fn closed_through(store: &StoreHandle, tenant: &str) -> Result<Option<u64>, KvError> {
    let Some(through_ms) = erased_through(store, tenant)? else { return Ok(None) };
    let is_finishing = store.get(Cf::Default, &FinishingKey(tenant).encode())?.is_some();
    Ok(Some(if is_finishing { Erased::EVERYTHING } else { through_ms }))
}

/// Returns the seqs of the hooks that were received up to `through_ms`, without those that are missing or undecodable.
/// A corrupt hook is among them unless an earlier hook shows that it is newer, because a restore could make it readable again.
pub(crate) async fn received_through(
    store: &StoreHandle,
    seqs: Vec<Seq>,
    through_ms: u64,
) -> Result<BTreeSet<Seq>, KvError> {
    let read = store.read_live(move |store| {
        let mut found = BTreeSet::new();
        let mut corrupt = Vec::new();
        for seq in seqs {
            // A corrupt hook reads as an empty value.
            let Some(value) = or_empty(store.get(Cf::Hooks, &HookKey(seq).encode()))? else {
                continue;
            };
            if value.is_empty() {
                corrupt.push(seq);
            }
            if Envelope::decode(&value).is_ok_and(|hook| hook.received_at_ms <= through_ms) {
                found.insert(seq);
            }
        }
        Ok((found, corrupt))
    });
    let (mut found, corrupt) = read.await?;

    for seq in corrupt {
        if store.received_after_ms(seq).await? <= through_ms {
            warn!(seq = seq.0, "erasing a corrupt hook, whose receive time is unknown");
            found.insert(seq);
        }
    }
    Ok(found)
}

pub(crate) fn is_erased(store: &StoreHandle, hook: &Envelope) -> Result<bool, KvError> {
    EraseChecker::new(store)?.is_erased(hook)
}

/// Like [`is_erased`] for one batch of hooks. It reads each tenant's erase once, and so misses the erases that begin meanwhile.
pub(crate) struct EraseChecker<'a> {
    store: &'a StoreHandle,
    last: LastErased,
    through_ms: BTreeMap<String, Option<u64>>,
}

impl<'a> EraseChecker<'a> {
    pub(crate) fn new(store: &'a StoreHandle) -> Result<Self, KvError> {
        Ok(Self { store, last: last_erased(store)?, through_ms: BTreeMap::new() })
    }

    pub(crate) fn is_erased(&mut self, hook: &Envelope) -> Result<bool, KvError> {
        let tenant = hook.tenant();
        if !self.through_ms.contains_key(tenant) {
            self.through_ms.insert(tenant.to_owned(), erased_through(self.store, tenant)?);
        }

        let is_with_tenant =
            self.through_ms[tenant].is_some_and(|through_ms| hook.received_at_ms <= through_ms);
        let may_be_erased = self.last.key_to_look_up(hook.id).is_some();
        Ok(is_with_tenant || (may_be_erased && is_id_erased(self.store, hook.id)?))
    }
}

pub(crate) fn is_id_erased(store: &StoreHandle, id: HookId) -> Result<bool, KvError> {
    Ok(store.get(Cf::Default, &erased_hook_key(id))?.is_some())
}

pub(crate) fn last_erased(store: &StoreHandle) -> Result<LastErased, KvError> {
    Ok(LastErased::decode(store.get(Cf::Default, LastErased::KEY)?.as_deref()))
}

/// Like [`is_id_erased`], for a pass over many hooks that has read `last` once.
pub(crate) fn is_id_erased_at(
    store: &dyn Moment,
    last: LastErased,
    id: HookId,
) -> Result<bool, KvError> {
    let Some(key) = last.key_to_look_up(id) else { return Ok(false) };
    Ok(store.get(Cf::Default, &key)?.is_some())
}

/// Reads the erase jobs, finished or not.
pub(crate) async fn read_erase_jobs(store: &StoreHandle) -> Result<Vec<EraseJob>, KvError> {
    let rows = store.scan(scan(Cf::Default, EraseJob::all(), usize::MAX)).await?.pairs;
    Ok(rows.iter().filter_map(|(_, value)| EraseJob::decode(value)).collect())
}

/// Returns the markers in the rows of [`EraseJob::all`], oldest first.
pub(crate) fn markers_in(rows: &[Pair]) -> Vec<HookMarker> {
    let jobs = rows.iter().filter_map(|(_, value)| EraseJob::decode(value));
    let mut markers: Vec<_> = jobs.filter_map(|job| job.subject.marker().cloned()).collect();
    markers.sort_by_key(|marker| marker.id);
    markers
}

pub(crate) async fn read_markers(store: &StoreHandle) -> Result<Vec<HookMarker>, KvError> {
    Ok(markers_in(&store.scan(scan(Cf::Default, EraseJob::all(), usize::MAX)).await?.pairs))
}

/// Reads every erase in one scan, which sees a single state of the store.
pub(crate) async fn read_all(store: &StoreHandle) -> Result<Erased, KvError> {
    Ok(erased_in(store.scan(scan(Cf::Default, EraseKey::all(), usize::MAX)).await?.pairs))
}

pub(crate) fn erased_in(rows: Vec<Pair>) -> Erased {
    let mut erased = Erased::default();
    for (key, value) in rows {
        if let Some(key) = EraseKey::decode(&key) {
            erased.raise(key.tenant(), key.erases_through(&value).unwrap_or(Erased::EVERYTHING));
        }
    }
    erased
}

/// Reads the tenants that have a finishing row.
pub(super) async fn read_finishing(store: &StoreHandle) -> Result<BTreeSet<String>, KvError> {
    let rows = store.scan(scan(Cf::Default, FinishingKey::all(), usize::MAX)).await?.pairs;
    Ok(rows.iter().filter_map(|(key, _)| Some(FinishingKey::decode(key)?.0.to_owned())).collect())
}
