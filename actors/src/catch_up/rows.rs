//! The stored state of catch-up: for each source one row with its progress, and one per missing hook. Values are JSON.
//!
//! All times are Unix milliseconds by GitHub's clock, so the node's clock cannot make it skip a delivery. An earlier state
//! only repeats work, so these writes do not cause a backup.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::model::batch::Batch;
use crate::model::catch_up::RETENTION_MS;
use crate::model::cf::Cf;
use crate::model::keys::meta::{META_CATCH_UP, rows_under};
use crate::ports::{KvError, Lane};
use crate::queue::erased_through;
use crate::store::losses::{ABANDONED, Loss, LossKey, Losses, UNLISTED};
use crate::store::restore_record::Window;
use crate::store::{StoreHandle, scan};

/// The usual limit on the delay before a delivery appears in GitHub's list. A recheck finds those that take longer.
pub(super) const OVERLAP_MS: u64 = 600_000;

/// The wait for a success after each request. The last one repeats until GitHub no longer has the delivery.
const WAITS_MS: [u64; 4] = [300_000, 1_800_000, 10_800_000, 21_600_000];

/// The last request is made this long before then.
const LAST_CHANCE_MS: u64 = 3_600_000;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct CatchUpProgress {
    /// The webhook that the rows describe.
    pub(super) webhook: String,
    /// The start of the last complete listing. Every earlier hook has arrived, has a row, or is in a gap.
    pub(super) position_ms: Option<u64>,
    /// The last window of the restore report that a listing has covered, by the node's clock.
    pub(super) restore: Option<Window>,
    /// A success in this period counts only if its dedupe key exists.
    pub(super) doubted: Option<Window>,
    /// The start of the listing that found that period. A later redelivery counts, because another node may have received it.
    pub(super) doubted_ms: u64,
    /// A recent period whose deliveries could not be listed.
    pub(super) gap: Option<ListingGap>,
    /// The long listings that are not complete. The position stays until they are, so a release without them skips nothing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) unfinished: Vec<UnfinishedListing>,
    /// The start of the last listing that was completed meanwhile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) latest_ms: Option<u64>,
    /// Only with peers, and by the node's clock: the last time at which this node had to poll, and at which a peer had to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) duty_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) relieved_ms: Option<u64>,
}

impl CatchUpProgress {
    /// The time up to which any node has checked the deliveries.
    pub(super) fn checked_ms(&self) -> Option<u64> {
        self.position_ms.max(self.relieved_ms)
    }

    /// The time up to which the results of requests are known.
    pub(super) fn listed_ms(&self) -> u64 {
        self.latest_ms.or(self.position_ms).unwrap_or(0)
    }
}

/// The part of a listing that is still to be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct UnfinishedListing {
    /// The start of the listing, which identifies it.
    pub(super) began_ms: u64,
    /// The time of the oldest delivery to read.
    pub(super) from_ms: u64,
    /// The time up to which the deliveries were known before it; `None` for a source's first listing.
    pub(super) known_ms: Option<u64>,
    /// The next page. `None` if GitHub no longer serves it, so that the next listing has to go back as far.
    pub(super) cursor: Option<String>,
    /// The options of an operator's run.
    pub(super) since_ms: Option<u64>,
    #[serde(default)]
    pub(super) includes_accepted: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ListingGap {
    pub(super) from_ms: u64,
    pub(super) to_ms: u64,
    pub(super) found_ms: u64,
}

impl ListingGap {
    pub(super) const fn loss(self) -> Loss {
        Loss { hooks: 1, first_ms: self.from_ms, last_ms: self.to_ms }
    }
}

/// A hook that the node lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MissingHook {
    /// The delivery that failed, or whose hook was lost afterwards.
    pub(super) delivery_id: u64,
    pub(super) event: String,
    pub(super) at_ms: u64,
    pub(super) status: u16,
    /// The requests for a redelivery so far.
    pub(super) tries: usize,
    /// The node returned 429 or 503 for the last one, so the next request repeats that try.
    #[serde(default)]
    pub(super) is_deferred: bool,
    /// The time of the last one, or of an operator's retry. 0 before both.
    pub(super) requested_ms: u64,
    pub(super) abandoned_ms: Option<u64>,
}

impl MissingHook {
    /// Whether a listing at `position_ms` would have shown a success of the last request.
    fn has_waited(&self, position_ms: u64) -> bool {
        // A deferred request is repeated after the first wait.
        let wait_ms = match self.tries {
            _ if self.is_deferred => WAITS_MS[0],
            0 => return true,
            tries => WAITS_MS[tries.min(WAITS_MS.len()) - 1],
        };
        let mut due_ms = self.requested_ms.saturating_add(wait_ms);

        // Shorten the wait for one last request, unless the previous one was about that late.
        let last_chance_ms = self.at_ms.saturating_add(RETENTION_MS - LAST_CHANCE_MS);
        if self.requested_ms.saturating_add(WAITS_MS[0]) < last_chance_ms {
            due_ms = due_ms.min(last_chance_ms);
        }
        position_ms >= due_ms
    }

    /// Whether a redelivery has been requested, and has not arrived.
    pub(super) fn has_failed_again(&self, position_ms: u64) -> bool {
        self.abandoned_ms.is_none()
            && (self.tries > 1 || (self.tries == 1 && self.has_waited(position_ms)))
    }

    /// Whether this node has begun to request the hook, or has lost it after a 2xx, which no peer can see.
    pub(super) fn is_own(&self) -> bool {
        self.requested_ms > 0 || (200..300).contains(&self.status)
    }

    pub(super) fn is_due(&self, position_ms: u64) -> bool {
        self.abandoned_ms.is_none() && self.has_waited(position_ms)
    }

    /// GitHub Enterprise Server keeps deliveries for longer, so a hook that an operator has requested gets one try at any age.
    pub(super) fn is_expired(&self, now_ms: u64) -> bool {
        let awaits_first_try = self.tries == 0 && self.requested_ms > 0;
        let may_arrive = self.tries > 0 && now_ms < self.requested_ms.saturating_add(WAITS_MS[0]);
        self.at_ms.saturating_add(RETENTION_MS) < now_ms && !awaits_first_try && !may_arrive
    }

    pub(super) fn add_try(&mut self, sent_ms: u64) {
        if !self.is_deferred {
            self.tries += 1;
        }
        self.is_deferred = false;
        self.requested_ms = sent_ms;
    }

    /// Gives the hook all its tries again, for an operator's retry at `now_ms`.
    pub(super) fn reset_tries(&mut self, now_ms: u64) {
        self.tries = 0;
        self.is_deferred = false;
        self.requested_ms = now_ms;
        self.abandoned_ms = None;
    }
}

/// The rows of one source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CatchUpRows {
    pub(super) progress: CatchUpProgress,
    /// By guid.
    pub(super) missing: BTreeMap<String, MissingHook>,
}

/// The key of a missing hook, or with an empty `guid` that of the source's progress.
fn key(source_id: &str, guid: &str) -> Vec<u8> {
    [META_CATCH_UP, source_id.as_bytes(), &[0], guid.as_bytes()].concat()
}

fn range(source_id: &str) -> Range<Vec<u8>> {
    key(source_id, "")..[META_CATCH_UP, source_id.as_bytes(), &[1]].concat()
}

pub(super) fn put(batch: &mut Batch, source_id: &str, guid: &str, value: &impl Serialize) {
    // Strings and integers always serialize.
    batch.put(Cf::Default, &key(source_id, guid), &serde_json::to_vec(value).unwrap_or_default());
}

impl CatchUpRows {
    /// Reads the rows. If they describe another webhook or one is corrupt, it deletes them, and the source starts again.
    pub(super) async fn load(
        store: &StoreHandle,
        source_id: &str,
        webhook: String,
    ) -> Result<Self, KvError> {
        let pairs = store.scan(scan(Cf::Default, range(source_id), usize::MAX)).await?.pairs;
        if let Some(rows) = Self::decode(source_id, &pairs)
            && rows.progress.webhook == webhook
        {
            return Ok(rows);
        }

        if !pairs.is_empty() {
            delete(store, source_id).await?;
        }
        let progress = CatchUpProgress { webhook, ..CatchUpProgress::default() };
        Ok(Self { progress, missing: BTreeMap::new() })
    }

    fn decode(source_id: &str, pairs: &[(Vec<u8>, Vec<u8>)]) -> Option<Self> {
        let prefix = key(source_id, "");
        let mut rows = Self::default();
        for (key, value) in pairs {
            match std::str::from_utf8(key.strip_prefix(prefix.as_slice())?).ok()? {
                "" => rows.progress = serde_json::from_slice(value).ok()?,
                guid => {
                    rows.missing.insert(guid.to_owned(), serde_json::from_slice(value).ok()?);
                }
            }
        }
        Some(rows)
    }

    /// Returns the batch that turns these rows into `next`.
    pub(super) fn changes(&self, source_id: &str, next: &Self) -> Batch {
        let mut batch = Batch::default();
        put(&mut batch, source_id, "", &next.progress);
        for guid in self.missing.keys().filter(|guid| !next.missing.contains_key(*guid)) {
            batch.delete(Cf::Default, &key(source_id, guid));
        }
        for (guid, hook) in &next.missing {
            if self.missing.get(guid) != Some(hook) {
                put(&mut batch, source_id, guid, hook);
            }
        }
        batch
    }
}

/// Deletes the rows of a source. Its missing hooks and its gap move to the record of losses, unless its tenant is erased.
async fn delete(store: &StoreHandle, source_id: &str) -> Result<(), KvError> {
    let mut batch = Batch::default();
    let mut losses = Losses::default();
    for (key, value) in store.scan(scan(Cf::Default, range(source_id), usize::MAX)).await?.pairs {
        batch.delete(Cf::Default, &key);
        if let Ok(hook) = serde_json::from_slice::<MissingHook>(&value) {
            losses.add(
                LossKey::new(source_id, ABANDONED, ""),
                Loss::at(hook.abandoned_ms.unwrap_or(hook.at_ms)),
            );
        } else if let Ok(CatchUpProgress { gap: Some(gap), .. }) = serde_json::from_slice(&value) {
            losses.add(LossKey::new(source_id, UNLISTED, ""), gap.loss());
        }
    }

    // Only the id of a source of the API names its tenant.
    if let Some((tenant, _)) = source_id.split_once('.')
        && let Some(erased_ms) = erased_through(store, tenant)?
    {
        losses.0.retain(|_, loss| loss.last_ms > erased_ms);
    }
    losses.write(store, &mut batch)?;
    store.apply_synced(batch, Lane::Background).await
}

/// Deletes the rows of each source for which `is_kept` is false.
pub(super) async fn sweep(
    store: &StoreHandle,
    is_kept: impl Fn(&str) -> bool,
) -> Result<(), KvError> {
    let Range { start: mut from, end } = rows_under(META_CATCH_UP);
    loop {
        // Read one row of each source, and then skip its others.
        let page = store.scan(scan(Cf::Default, from..end.clone(), 1)).await?;
        let Some((first, _)) = page.pairs.first() else { return Ok(()) };
        let name = first.get(META_CATCH_UP.len()..).unwrap_or_default();
        let id = name.split(|byte| *byte == 0).next().unwrap_or_default();
        from = [META_CATCH_UP, id, &[1]].concat();
        if let Ok(id) = std::str::from_utf8(id)
            && !is_kept(id)
        {
            delete(store, id).await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Map, Value};

    use super::*;
    use crate::model::batch::Change;

    #[test]
    fn the_rows_keep_their_format() {
        let golden: Map<String, Value> =
            serde_json::from_str(include_str!("../../../tests/golden/catch_up.json")).unwrap();
        let pair = |(key, value): (&String, &Value)| {
            (key.clone().into_bytes(), value.to_string().into_bytes())
        };
        let pairs: Vec<_> = golden.iter().map(pair).collect();
        for (source, pairs) in
            [("github", &pairs[..2]), ("listing", &pairs[2..3]), ("peers", &pairs[3..])]
        {
            let batch = CatchUpRows::default()
                .changes(source, &CatchUpRows::decode(source, pairs).unwrap());
            let written = batch.changes().map(|change| {
                let Change::Put { key, value, .. } = change else { panic!("not a put") };
                (key.to_vec(), value.to_vec())
            });
            assert_eq!(written.collect::<Vec<_>>(), pairs);
        }
    }
}
