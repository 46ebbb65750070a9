//! Finds the quarantined hooks whose events the node has kept, as after a resend with the right secret.
//!
//! The dedupe index shows that, but its keys expire before the quarantine's hooks do, so the result is stored. The hooks stay
//! in the quarantine: they are not verified, and may differ from the hook that has their key.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::model::cf::Cf;
use crate::model::dedupe::DedupeRule;
use crate::model::envelope::Envelope;
use crate::model::keys::{QuarantineKey, QuarantinePart, is_sentinel};
use crate::model::quarantine::{HeldKey, size_of};
use crate::ports::{Direction, KvError, Moment, Scan};
use crate::queue::KeyClaim;
use crate::sources::SourceSet;
use crate::store::damage::or_empty;
use crate::store::scan;
use crate::store::undelivered::{HookMark, HookSet, MAX_RESENT, of_quarantined, resent_group};
use crate::tallies::RowChanges;

/// One search ends its reads of hooks with the one that exceeds this size. The next search continues.
const READ_BYTES: u64 = 8 << 20;

/// The state of the store after which another search may have another result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SearchPosition {
    pub(super) quarantine_version: u64,
    pub(super) synced_seq: u64,
}

/// A cache for the search among the newest [`MAX_RESENT`] quarantined hooks.
#[derive(Debug, Default)]
pub(super) struct ResentSearch {
    /// The dedupe key that each hook would claim, if any.
    claims: BTreeMap<HeldKey, Option<Box<KeyClaim>>>,
    /// The position of the last search, unless that has left hooks unread.
    pub(super) completed_at: Option<SearchPosition>,
}

impl ResentSearch {
    /// Returns the rows of the sources that have further resent hooks.
    pub(super) fn run(
        &mut self,
        store: &dyn Moment,
        sources: &SourceSet,
        position: SearchPosition,
    ) -> Result<RowChanges, KvError> {
        let all = QuarantineKey::between(QuarantinePart::Summary, 0, u64::MAX);
        let newest =
            Scan { direction: Direction::Reverse, ..scan(Cf::Quarantine, all, MAX_RESENT) };
        let summaries = store.scan(newest)?.pairs;

        let mut cached = std::mem::take(&mut self.claims);
        let mut read_bytes = 0_u64;
        let mut resent = BTreeMap::<String, Vec<HookMark>>::new();
        self.completed_at = Some(position);
        for (key, summary) in &summaries {
            let decoded = QuarantineKey::decode(key);
            let Some(key) = decoded.filter(|_| !is_sentinel(Cf::Quarantine, key, summary)) else {
                continue;
            };
            let key = HeldKey { received_at_ms: key.received_at_ms, id: key.id.to_vec() };
            let (group, mark) = of_quarantined(&key, summary);
            let source = sources.sources.get(&group.source_id);
            let Some(rule) = source.and_then(|source| source.dedupe.as_ref()) else { continue };

            let claim = match cached.remove(&key) {
                Some(claim) => claim,
                None if read_bytes < READ_BYTES => {
                    read_bytes = read_bytes.saturating_add(size_of(summary));
                    read_claim(store, &key, rule)?
                }
                None => {
                    self.completed_at = None;
                    continue;
                }
            };

            if let Some(claim) = &claim
                && claim.is_taken(key.received_at_ms, |row| store.get(Cf::Index, row))?
            {
                resent.entry(group.source_id).or_default().push(mark);
            }
            self.claims.insert(key, claim);
        }
        changed_rows(store, resent)
    }
}

/// Returns the claim that a quarantined hook would have at its release.
fn read_claim(
    store: &dyn Moment,
    key: &HeldKey,
    rule: &DedupeRule,
) -> Result<Option<Box<KeyClaim>>, KvError> {
    let value = or_empty(store.get(Cf::Quarantine, &key.of(QuarantinePart::Body)))?;
    let hook = value.and_then(|value| Envelope::decode_shared(&Bytes::from(value)).ok());
    Ok(hook.and_then(|hook| KeyClaim::of_quarantined(hook, rule)))
}

/// Adds the `resent` hooks of each source id to the stored ones, and returns the rows that differ.
fn changed_rows(
    store: &dyn Moment,
    resent: BTreeMap<String, Vec<HookMark>>,
) -> Result<RowChanges, KvError> {
    let mut rows = RowChanges::new();
    for (source_id, marks) in resent {
        let row_key = resent_group(&source_id).dismissal();
        let stored = or_empty(store.get(Cf::Default, &row_key))?;
        let stored: HookSet =
            stored.and_then(|value| serde_json::from_slice(&value).ok()).unwrap_or_default();
        let hooks = stored.with_resent(marks);
        if hooks != stored {
            rows.insert(row_key, serde_json::to_vec(&hooks).ok());
        }
    }
    Ok(rows)
}
