//! The durable record of hooks that ended undelivered and left no row, and of the items that an operator has dismissed.
//!
//! A loss is written in the batch that deletes or commits its hooks, so a crash cannot separate the two. Each kind has one writer. The
//! counts only grow: a dismissal is another row, which states how much of the loss the operator has seen.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{StoreHandle, scan};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::failure::FailureClass;
use crate::model::keys::meta::{META_DISMISSED, META_LOST, rows_under};
use crate::ports::{KvError, Moment};

/// The kinds of loss. They are stored, and are also the kinds of their items.
pub(crate) const EXPIRED: &str = "hooks_expired";
pub(crate) const EXPIRED_EARLY: &str = "hooks_expired_early";
pub(crate) const EVICTED: &str = "dead_letters_evicted";
pub(crate) const MISSING: &str = "hooks_missing";
pub(crate) const DAMAGED: &str = "hooks_damaged";
pub(crate) const MISFILTERED: &str = "hooks_misfiltered";
pub(crate) const UNVERIFIED: &str = "quarantine_expired";
pub(crate) const ABANDONED: &str = "catch_up_abandoned";
pub(crate) const UNLISTED: &str = "catch_up_gap";

/// Counts replaced volumes that had hooks which no backup or log has.
pub(crate) const ONLY_LOCAL: &str = "restore_needs_resend";

/// The kind under which releases up to 0.3.0 dismissed dead letters.
pub(crate) const DEAD: &str = "dead_letters";

/// Identifies a loss or a dismissal. The source is first, so that an erase finds the rows of a tenant's sources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LossKey {
    /// Empty for the node.
    pub(crate) source_id: String,
    pub(crate) kind: String,
    /// A sink id, a path or another name within the source. It may be empty.
    pub(crate) name: String,
}

impl LossKey {
    pub(crate) fn new(source_id: &str, kind: &str, name: &str) -> Self {
        Self { source_id: source_id.to_owned(), kind: kind.to_owned(), name: name.to_owned() }
    }

    pub(super) fn encode(&self, prefix: &[u8]) -> Vec<u8> {
        [prefix, format!("{}\0{}\0{}", self.source_id, self.kind, self.name).as_bytes()].concat()
    }

    fn decode(prefix: &[u8], key: &[u8]) -> Option<Self> {
        let mut parts = std::str::from_utf8(key.strip_prefix(prefix)?).ok()?.splitn(3, '\0');
        Some(Self::new(parts.next()?, parts.next()?, parts.next()?))
    }

    pub(crate) fn dismissal(&self) -> Vec<u8> {
        self.encode(META_DISMISSED)
    }
}

/// The hooks that one sink or source has lost in one way, and their period in Unix milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Loss {
    pub(crate) hooks: u64,
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
}

/// An undecodable row still shows that something was lost.
impl Default for Loss {
    fn default() -> Self {
        Self::at(0)
    }
}

impl Loss {
    pub(crate) const fn at(at_ms: u64) -> Self {
        Self { hooks: 1, first_ms: at_ms, last_ms: at_ms }
    }

    /// Replaces the stored loss.
    pub(crate) fn put(&self, key: &LossKey, batch: &mut Batch) {
        batch.put(
            Cf::Default,
            &key.encode(META_LOST),
            &serde_json::to_vec(self).unwrap_or_default(),
        );
    }

    pub(crate) fn plus(self, other: Self) -> Self {
        Self {
            hooks: self.hooks.saturating_add(other.hooks),
            first_ms: self.first_ms.min(other.first_ms),
            last_ms: self.last_ms.max(other.last_ms),
        }
    }
}

/// The extent of a problem. Either number grows when the problem does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) count: u64,
    pub(crate) last_ms: u64,
}

/// Identifies the filters of a source or a sink, for a dismissal that lasts until they change.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FilterFingerprint(pub(crate) u64);

/// The stored form is the fingerprint and its complement, so `last_ms` is not a time. With any other fingerprint one of the two
/// numbers is larger, which ends the dismissal.
impl From<FilterFingerprint> for Extent {
    fn from(FilterFingerprint(fingerprint): FilterFingerprint) -> Self {
        Self { count: fingerprint, last_ms: !fingerprint }
    }
}

/// The default, for an undecodable row, hides no problem that has a count or a time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Dismissal {
    pub(crate) seen: Extent,
    pub(crate) at_ms: u64,
}

impl Dismissal {
    /// After the clock was set back, a further problem can have an earlier time, so any difference counts.
    pub(crate) fn covers(&self, extent: Extent, now_ms: u64) -> bool {
        let has_grown = extent.count > self.seen.count || extent.last_ms > self.seen.last_ms;
        extent == self.seen || (!has_grown && now_ms >= self.at_ms)
    }

    pub(crate) fn read(store: &StoreHandle, key: &LossKey) -> Result<Option<Self>, KvError> {
        read(store, &key.dismissal())
    }

    pub(crate) fn write(&self, key: &LossKey, batch: &mut Batch) {
        // Integers always serialize.
        batch.put(Cf::Default, &key.dismissal(), &serde_json::to_vec(self).unwrap_or_default());
    }

    pub(crate) fn read_all(store: &dyn Moment) -> Result<BTreeMap<LossKey, Self>, KvError> {
        read_all(store, META_DISMISSED)
    }
}

/// Losses by their keys: those of one batch, or all that are stored.
#[derive(Clone, Debug, Default)]
pub(crate) struct Losses(pub(crate) BTreeMap<LossKey, Loss>);

impl Losses {
    pub(crate) fn add(&mut self, key: LossKey, loss: Loss) {
        self.0.entry(key).and_modify(|sum| *sum = sum.plus(loss)).or_insert(loss);
    }

    /// Adds a loss for each sink that a mismatched filter left out of a hook that is being committed.
    pub(crate) fn add_misfiltered(&mut self, value: &Bytes) {
        for sink_id in Envelope::misfiltered(value) {
            let Ok(hook) = Envelope::decode_shared(value) else { return };
            self.add(
                LossKey::new(&hook.source_id, MISFILTERED, sink_id),
                Loss::at(hook.received_at_ms),
            );
        }
    }

    /// Adds these losses to the stored ones. A corrupt row is replaced, so that it does not stop the writer's work.
    pub(crate) fn write(&self, store: &StoreHandle, batch: &mut Batch) -> Result<(), KvError> {
        for (key, loss) in &self.0 {
            let mut sum = *loss;
            if let Some(stored) = read::<Loss>(store, &key.encode(META_LOST))? {
                sum = sum.plus(stored);
                // Their period is the one to replay, so it starts again after a dismissal.
                if key.kind == MISFILTERED
                    && Dismissal::read(store, key)?
                        .is_some_and(|dismissal| dismissal.seen.count >= stored.hooks)
                {
                    sum = Loss { hooks: sum.hooks, ..*loss };
                }
            }
            sum.put(key, batch);
        }
        Ok(())
    }

    pub(crate) fn read_all(store: &dyn Moment) -> Result<Self, KvError> {
        read_all(store, META_LOST).map(Self)
    }
}

/// Returns `None` for a corrupt row.
pub(super) fn read<T: DeserializeOwned>(
    store: &StoreHandle,
    key: &[u8],
) -> Result<Option<T>, KvError> {
    match store.get(Cf::Default, key) {
        Err(error) if error.class == FailureClass::Corruption => Ok(None),
        stored => Ok(stored?.and_then(|value| serde_json::from_slice(&value).ok())),
    }
}

pub(super) fn read_all<T: DeserializeOwned + Default>(
    store: &dyn Moment,
    prefix: &[u8],
) -> Result<BTreeMap<LossKey, T>, KvError> {
    let rows = store.scan(scan(Cf::Default, rows_under(prefix), usize::MAX))?.pairs;
    let decode = |(key, value): &(Vec<u8>, Vec<u8>)| {
        Some((LossKey::decode(prefix, key)?, serde_json::from_slice(value).unwrap_or_default()))
    };
    Ok(rows.iter().filter_map(decode).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_rows_keep_their_format() {
        let golden: Value =
            serde_json::from_str(include_str!("../../../tests/golden/health.json")).unwrap();
        let key = LossKey::new("github", EXPIRED, "dev");
        let row = |prefix| golden[std::str::from_utf8(&key.encode(prefix)).unwrap()].to_string();
        let dismissal = Dismissal { seen: Extent { count: 2, last_ms: 7 }, at_ms: 8 };
        assert_eq!(serde_json::to_string(&dismissal).unwrap(), row(META_DISMISSED));
        assert_eq!(serde_json::to_string(&Loss::at(5).plus(Loss::at(7))).unwrap(), row(META_LOST));
        assert_eq!(LossKey::decode(META_LOST, &key.encode(META_LOST)), Some(key));
    }

    #[test]
    fn a_dismissal_covers_only_what_was_seen() {
        let dismissal = Dismissal { seen: Extent { count: 5, last_ms: 90 }, at_ms: 100 };
        for (count, last_ms, now_ms, is_covered) in [
            (5, 90, 200, true),
            (3, 80, 200, true),
            (6, 90, 200, false),
            (1, 91, 200, false),
            // The clock was set back.
            (5, 90, 50, true),
            (1, 40, 50, false),
        ] {
            assert_eq!(dismissal.covers(Extent { count, last_ms }, now_ms), is_covered);
        }
    }
}
