//! Recent changes to dedupe keys. They make a lookup done outside the Writer as reliable as one by the Writer itself.
//!
//! A batcher reads the keys of its batch from the store, and the Writer uses the result some groups later. Only the
//! Writer changes keys, so it only needs to know what it has changed since the lookup began. Every change belongs to an
//! epoch, which is published once the change is readable. A lookup records the epoch that was published when it began. It
//! may have missed the changes of later epochs, and those are kept here. Evicting an epoch invalidates the lookups that
//! began before it, and the Writer repeats them.
//!
//! Unsynced changes are never evicted: a duplicate of a hook that is not yet durable must wait for its fsync.

use std::collections::VecDeque;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::model::ids::Seq;
use crate::model::keys::Held;

/// Keys kept even though they are synced. More than are committed while a batch waits for its group.
const KEEP: usize = 4_096;

/// The epoch up to which changes are visible to all readers. Created with the supervision tree, so that a restarted
/// Writer never reuses an epoch that a lookup has recorded.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyEpoch(Arc<AtomicU64>);

impl KeyEpoch {
    /// Must be called before the lookup.
    pub(super) fn get(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }

    fn publish(&self, epoch: u64) {
        self.0.store(epoch, Ordering::Release);
    }
}

#[derive(Clone, Copy, Debug)]
struct RecentChange {
    held: Held,
    /// The hook that holds the key or, for a removed key, the last seq assigned before the removal.
    seq: Seq,
    epoch: u64,
}

/// The changes of one epoch.
#[derive(Debug)]
struct EpochChanges {
    epoch: u64,
    /// The changes are synced once this seq is.
    last: Seq,
    keys: Vec<Bytes>,
}

/// Never iterated, so its order does not matter. A tree would have to compare keys that differ only at their ends.
#[expect(clippy::disallowed_types, reason = "see above")]
type ByKey = std::collections::HashMap<Bytes, RecentChange, BuildHasherDefault<DefaultHasher>>;

/// Private to the Writer.
#[derive(Debug)]
pub(super) struct RecentKeys {
    epoch: KeyEpoch,
    by_key: ByKey,
    /// Oldest first.
    changes: VecDeque<EpochChanges>,
    /// The keys changed by the group under construction.
    changing: Vec<Bytes>,
    /// Lookups that began in an earlier epoch may have missed evicted changes.
    known_from: u64,
}

impl RecentKeys {
    /// Trusts no earlier lookup.
    pub(super) fn new(epoch: KeyEpoch) -> Self {
        let mut recent = Self {
            epoch,
            by_key: ByKey::default(),
            changes: VecDeque::new(),
            changing: Vec::new(),
            known_from: 0,
        };
        recent.forget_all();
        recent
    }

    /// Invalidates all earlier lookups, because keys may have been changed in another way.
    pub(super) fn forget_all(&mut self) {
        self.by_key.clear();
        self.changes.clear();
        self.changing.clear();
        self.known_from = self.next_epoch();
        self.epoch.publish(self.known_from);
    }

    fn next_epoch(&self) -> u64 {
        self.epoch.get().saturating_add(1)
    }

    /// Whether every change that a lookup of epoch `seen` may have missed is still kept here.
    pub(super) fn completes(&self, seen: u64) -> bool {
        seen >= self.known_from
    }

    /// Returns the current value of a key for which a lookup found `held`, and the seq of its last change if that may be
    /// unsynced.
    pub(super) fn now(&self, key: &[u8], held: Held) -> (Held, Option<Seq>) {
        match self.by_key.get(key) {
            Some(recent) => (recent.held, Some(recent.seq)),
            None => (held, None),
        }
    }

    /// Records a key change by the group under construction, whose last seq is at least `seq`.
    pub(super) fn change(&mut self, key: Bytes, held: Held, seq: Seq) {
        let epoch = self.next_epoch();
        self.by_key.insert(key.clone(), RecentChange { held, seq, epoch });
        self.changing.push(key);
    }

    /// Publishes the changes of the group under construction, which has been applied and is visible to all readers.
    pub(super) fn applied(&mut self, last: Seq, synced: Seq) {
        if self.changing.is_empty() {
            return;
        }
        let epoch = self.next_epoch();
        let keys = std::mem::take(&mut self.changing);
        self.changes.push_back(EpochChanges { epoch, last, keys });
        self.epoch.publish(epoch);
        self.evict(synced);
    }

    /// Drops the oldest synced epochs while more than [`KEEP`] keys or epochs are kept.
    fn evict(&mut self, synced: Seq) {
        // Keys that recur add changes, but no entries of `by_key`.
        while self.by_key.len().max(self.changes.len()) > KEEP
            && self.changes.front().is_some_and(|oldest| oldest.last <= synced)
            && let Some(oldest) = self.changes.pop_front()
        {
            self.known_from = oldest.epoch;
            for key in oldest.keys {
                // It may have changed again since.
                if self.by_key.get(&key).is_some_and(|recent| recent.epoch == oldest.epoch) {
                    self.by_key.remove(&key);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::HookId;
    use crate::model::keys::DedupeValue;

    fn by(expires_at_ms: u64) -> Held {
        Held::By(DedupeValue { expires_at_ms, original: HookId::v7(1, 1) })
    }

    fn key(n: usize) -> Bytes {
        Bytes::from(format!("u{n:06}"))
    }

    #[test]
    fn what_changed_since_a_look_is_known_and_what_did_not_is_as_it_was_found() {
        let epoch = KeyEpoch::default();
        let mut recent = RecentKeys::new(epoch.clone());
        let seen = epoch.get();
        recent.change(key(1), by(100), Seq(7));
        assert_eq!(recent.now(&key(1), Held::Nothing), (by(100), Some(Seq(7))));
        assert_eq!(epoch.get(), seen, "nobody can read it before it is applied");
        recent.applied(Seq(7), Seq(0));
        assert_eq!(epoch.get(), seen + 1);
        assert_eq!(recent.now(&key(1), Held::Nothing), (by(100), Some(Seq(7))));
        assert_eq!(recent.now(&key(2), by(50)), (by(50), None));
        assert!(recent.completes(seen) && recent.completes(epoch.get()));
        recent.applied(Seq(8), Seq(0));
        assert_eq!(epoch.get(), seen + 1, "a group without keys is no epoch");
    }

    #[test]
    fn a_writer_that_begins_or_fences_trusts_no_look_from_before() {
        let epoch = KeyEpoch::default();
        let mut recent = RecentKeys::new(epoch.clone());
        let seen = epoch.get();
        recent.change(key(1), by(100), Seq(7));
        recent.applied(Seq(7), Seq(0));
        recent.forget_all();
        assert!(!recent.completes(seen) && recent.completes(epoch.get()));
        assert_eq!(recent.now(&key(1), Held::Nothing), (Held::Nothing, None));
        let seen = epoch.get();
        let next = RecentKeys::new(epoch.clone());
        assert!(!next.completes(seen) && next.completes(epoch.get()));
    }

    #[test]
    fn a_key_that_recurs_does_not_accumulate() {
        let mut recent = RecentKeys::new(KeyEpoch::default());
        for n in 1..=2 * KEEP as u64 {
            recent.change(key(0), by(n), Seq(n));
            recent.applied(Seq(n), Seq(n - 1));
        }
        assert_eq!(recent.changes.len(), KEEP);
        assert_eq!(recent.now(&key(0), Held::Nothing).0, by(2 * KEEP as u64));
    }

    #[test]
    fn the_oldest_are_forgotten_once_they_are_many_and_synced() {
        let epoch = KeyEpoch::default();
        let mut recent = RecentKeys::new(epoch.clone());
        let seen = epoch.get();
        let group = |recent: &mut RecentKeys, n: usize, synced: u64| {
            (0..KEEP).for_each(|k| recent.change(key(n * KEEP + k), by(100), Seq(n as u64)));
            recent.change(key(0), by(n as u64), Seq(n as u64));
            recent.applied(Seq(n as u64), Seq(synced));
        };
        group(&mut recent, 1, 0);
        group(&mut recent, 2, 0);
        assert!(recent.completes(seen), "nothing is synced");
        group(&mut recent, 3, 1);
        assert!(!recent.completes(seen) && recent.completes(seen + 1));
        assert_eq!(recent.now(&key(KEEP), Held::Nothing), (Held::Nothing, None));
        assert_eq!(recent.now(&key(2 * KEEP), Held::Nothing), (by(100), Some(Seq(2))));
        assert_eq!(recent.now(&key(0), Held::Nothing), (by(3), Some(Seq(3))), "changed again");
        assert_eq!(epoch.get(), seen + 3);
    }
}
