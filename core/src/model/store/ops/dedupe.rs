//! Dedupe keys: the first hook sets a key, and it is deleted after it expires. A key and its expiry entry always change
//! together.
//!
//! A key is counted as long as it has a value, even an unreadable or expired one.

use super::Ops;
use crate::model::cf::Cf;
use crate::model::counters::Field;
use crate::model::ids::TenantOrd;
use crate::model::keys::{DedupeKey, DedupeValue, ExpiryKey, Held};

impl Ops {
    /// Writes `value` under a key, replacing `held`, which must not be live.
    pub fn take_key(
        &mut self,
        tenant: TenantOrd,
        key: DedupeKey<'_>,
        value: DedupeValue,
        held: Held,
    ) {
        self.take_key_as(tenant, key, value, held, false);
    }

    /// Like [`Self::take_key`], and records whether the key [is exact](ExpiryKey::EXACT).
    pub fn take_key_as(
        &mut self,
        tenant: TenantOrd,
        key: DedupeKey<'_>,
        value: DedupeValue,
        held: Held,
        is_exact: bool,
    ) {
        match held {
            Held::Nothing => self.count(tenant, &[(Field::Dedupe, 1)]),
            // The old expiry time is unknown, so the sweep deletes that entry when it expires.
            Held::Unreadable => {}
            Held::By(before) => self.delete_expiry(key, before.expires_at_ms),
        }
        let expiry = ExpiryKey { expires_at_ms: value.expires_at_ms, dedupe: key };
        let mark = if is_exact { ExpiryKey::EXACT } else { &[] };
        self.batch.put_under(Cf::Index, |out| key.encode_to(out), &value.encode());
        self.batch.put_under(Cf::Index, |out| expiry.encode_to(out), mark);
    }

    /// Deletes an existing key and its entry for `expires_at_ms`. If the tenant has no ordinal, the key is counted only in
    /// the node's total, which only a recount corrects.
    pub fn end_key(&mut self, tenant: Option<TenantOrd>, key: DedupeKey<'_>, expires_at_ms: u64) {
        self.batch.delete(Cf::Index, &key.encode());
        self.delete_expiry(key, expires_at_ms);
        if let Some(tenant) = tenant {
            self.count(tenant, &[(Field::Dedupe, -1)]);
        }
    }

    /// Deletes an orphaned entry of the expiry index, given its encoded key.
    pub fn end_expiry(&mut self, entry: &[u8]) {
        debug_assert_eq!(entry.first(), Some(&ExpiryKey::TAG));
        self.batch.delete(Cf::Index, entry);
    }

    fn delete_expiry(&mut self, dedupe: DedupeKey<'_>, expires_at_ms: u64) {
        self.batch.delete(Cf::Index, &ExpiryKey { expires_at_ms, dedupe }.encode());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::counters;
    use crate::model::ids::HookId;
    use crate::model::keys::CounterKey;
    use crate::model::map_store::MapStore;

    const ACME: TenantOrd = TenantOrd(1);

    fn value(expires_at_ms: u64) -> DedupeValue {
        DedupeValue { expires_at_ms, original: HookId::v7(7, 1) }
    }

    fn key() -> DedupeKey<'static> {
        DedupeKey::new("acme", "github", b"d1").unwrap()
    }

    fn store() -> MapStore {
        let mut store = MapStore::default();
        let mut ops = Ops::default();
        ops.new_tenant(ACME, "acme", TenantOrd(2));
        store.apply(&ops.finish());
        store
    }

    fn apply(store: &mut MapStore, change: impl FnOnce(&mut Ops)) {
        let mut ops = Ops::default();
        change(&mut ops);
        store.apply(&ops.finish());
    }

    fn count(store: &MapStore, tenant: TenantOrd) -> i64 {
        let key = CounterKey { tenant, field: Field::Dedupe }.encode();
        store.get(Cf::Counters, &key).and_then(counters::read).unwrap_or(0)
    }

    #[test]
    fn a_key_is_taken_replaced_and_ended_with_its_expiry_and_its_count() {
        let mut store = store();
        apply(&mut store, |ops| ops.take_key(ACME, key(), value(100), Held::Nothing));
        assert_eq!(count(&store, ACME), 1);
        assert_eq!(store.violations(), []);
        apply(&mut store, |ops| ops.take_key(ACME, key(), value(300), Held::By(value(100))));
        assert_eq!(count(&store, ACME), 1);
        assert_eq!(store.violations(), []);
        let held = Held::read(store.get(Cf::Index, &key().encode()));
        assert_eq!((held.live_at(299), held.live_at(300)), (Some(value(300)), None));
        apply(&mut store, |ops| ops.end_key(Some(ACME), key(), 300));
        assert_eq!(count(&store, ACME), 0);
        assert_eq!(count(&store, TenantOrd::NODE), 0);
        assert_eq!(store.violations(), []);
        assert_eq!(Held::read(store.get(Cf::Index, &key().encode())), Held::Nothing);
    }

    #[test]
    fn what_cannot_be_read_is_replaced_in_place_and_its_entry_ended_later() {
        let mut store = store();
        apply(&mut store, |ops| ops.take_key(ACME, key(), value(100), Held::Nothing));
        store.put(Cf::Index, &key().encode(), b"short");
        assert_eq!(Held::read(store.get(Cf::Index, &key().encode())), Held::Unreadable);
        apply(&mut store, |ops| ops.take_key(ACME, key(), value(300), Held::Unreadable));
        assert_eq!(count(&store, ACME), 1);
        let entry = ExpiryKey { expires_at_ms: 100, dedupe: key() }.encode();
        apply(&mut store, |ops| ops.end_expiry(&entry));
        assert_eq!(store.violations(), []);
    }
}
