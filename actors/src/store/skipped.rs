//! The list of the deliveries that Dispatch has skipped because [another copy of the store has made them](super::delivered).
//!
//! The node cannot know whether the worker still has those deliveries: its data may have been reset together with the store.
//! So a skip is *open* until a resend *settles* it. The list needs no history, and is written in the batch of the skip.
//!
//! Invariants:
//!
//! 1. A delivery is listed once, however often the intake log or the archive supplies its hook again.
//! 2. Each sink has two counters that only grow. Dispatch adds the rows and counts them, and the Replayer settles them and counts
//!    those, so nothing has two writers.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::damage::or_empty;
use super::losses::{self, Dismissal, LossKey};
use super::{StoreHandle, scan};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::meta::{META_DELIVERED, META_SKIP_COUNTS, META_SKIPPED, rows_under};
use crate::model::value_version::ValueVersion;
use crate::ports::{KvError, Moment, Pair, Scan};

const VERSION: u32 = 1;

/// The kind of the item, under which its dismissals are stored.
pub(super) const ITEM_KIND: &str = "deliveries_skipped";

/// The names of a sink's two counters.
const SKIPPED: &str = "skipped";
const SETTLED: &str = "settled";

/// The most bytes of hooks that the open skips of one sink keep.
const MAX_KEPT_BYTES: u64 = 64 << 20;

/// The limits of a page of the list.
const PAGE_ROWS: usize = 256;
const PAGE_BYTES: usize = 2 << 20;

/// The part of a skip that Dispatch stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SkipListing {
    /// A drain ends the life of its store, so no item could ask about its skips.
    Off,
    WithoutHooks,
    /// Without an archive, the skip deletes the only copy of the hook.
    WithHooks(ValueVersion),
}

/// The start of a row's value. A kept hook follows it after a line feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SkipState {
    v: u32,
    source_id: String,
    tenant: String,
    /// The seq of the skipped row.
    seq: u64,
    is_settled: bool,
}

/// A row of the list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SkippedDelivery {
    key: Vec<u8>,
    pub(crate) hook_id: HookId,
    pub(crate) sink_id: String,
    state: SkipState,
    /// Empty unless the row keeps its hook.
    hook: Bytes,
}

impl SkippedDelivery {
    /// Returns the open skip of the delivery that has this proof. `None` if the key is not that of a proof.
    pub(crate) fn new(proof_key: &[u8], seq: Seq, source_id: &str, tenant: &str) -> Option<Self> {
        let key = [META_SKIPPED, proof_key.strip_prefix(META_DELIVERED)?].concat();
        let (source_id, tenant) = (source_id.to_owned(), tenant.to_owned());
        let state = SkipState { v: VERSION, source_id, tenant, seq: seq.0, is_settled: false };
        Self::with_key(key, state, Bytes::new())
    }

    fn with_key(key: Vec<u8>, state: SkipState, hook: Bytes) -> Option<Self> {
        let hook_id = hook_of(META_SKIPPED, &key)?;
        // The replay's id is between those of the hook and the sink.
        let sink_id = std::str::from_utf8(&key).ok()?.split('\0').nth(2)?.to_owned();
        Some(Self { key, hook_id, sink_id, state, hook })
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Option<Self> {
        let mut parts = value.splitn(2, |byte| *byte == b'\n');
        let state = serde_json::from_slice(parts.next()?).ok();
        let state = state.filter(|state: &SkipState| state.v == VERSION)?;
        let hook = Bytes::copy_from_slice(parts.next().unwrap_or_default());
        Self::with_key(key.to_vec(), state, hook)
    }

    fn encode(&self) -> Vec<u8> {
        // Strings and integers always serialize, and without a line feed.
        let state = serde_json::to_vec(&self.state).unwrap_or_default();
        if self.hook.is_empty() { state } else { [&state[..], b"\n", &self.hook].concat() }
    }

    pub(crate) fn source_id(&self) -> &str {
        &self.state.source_id
    }

    pub(crate) fn tenant(&self) -> &str {
        &self.state.tenant
    }

    pub(crate) const fn seq(&self) -> Seq {
        Seq(self.state.seq)
    }

    pub(crate) const fn is_open(&self) -> bool {
        !self.state.is_settled
    }

    pub(crate) fn kept_hook(&self) -> Option<Envelope> {
        Envelope::decode_shared(&self.hook).ok()
    }

    /// Whether an operator has dismissed the item of its sink since that sink's last skip.
    pub(crate) fn is_dismissed(&self, store: &StoreHandle) -> Result<bool, KvError> {
        let skipped = SkipCount::read(store, &self.counter(SKIPPED))?;
        let dismissal = Dismissal::read(store, &self.counter(ITEM_KIND))?;
        Ok(dismissal.is_some_and(|dismissal| dismissal.seen.count >= skipped.deliveries))
    }

    fn counter(&self, name: &str) -> LossKey {
        LossKey::new(self.source_id(), name, &self.sink_id)
    }

    /// Writes the row again without the hook that it keeps, if it keeps one.
    pub(crate) fn drop_hook(self, batch: &mut Batch) {
        if !self.hook.is_empty() {
            let row = Self { hook: Bytes::new(), ..self };
            batch.put(Cf::Default, &row.key, &row.encode());
        }
    }

    pub(crate) fn delete(&self, batch: &mut Batch) {
        batch.delete(Cf::Default, &self.key);
    }

    pub(crate) async fn of_hook(store: &StoreHandle, id: HookId) -> Result<Vec<Self>, KvError> {
        let page = store.scan(scan(Cf::Default, rows_of_hook(id), usize::MAX)).await?;
        Ok(decode_all(&page.pairs))
    }

    /// Like [`Self::of_hook`], from a snapshot.
    pub(crate) fn read_of_hook(store: &dyn Moment, id: HookId) -> Result<Vec<Self>, KvError> {
        Ok(decode_all(&store.scan(scan(Cf::Default, rows_of_hook(id), usize::MAX))?.pairs))
    }

    /// Whether the list has any row.
    pub(crate) fn is_any_listed(store: &dyn Moment) -> Result<bool, KvError> {
        Ok(!store.scan(scan(Cf::Default, rows_under(META_SKIPPED), 1))?.pairs.is_empty())
    }
}

/// Returns the hook in the key of a proof or a skip, which has this `prefix`.
pub(crate) fn hook_of(prefix: &[u8], key: &[u8]) -> Option<HookId> {
    HookId::parse(std::str::from_utf8(key.strip_prefix(prefix)?.get(..HookId::SIZE)?).ok()?)
}

/// Returns the keys of a hook's skips.
pub(crate) fn rows_of_hook(id: HookId) -> Range<Vec<u8>> {
    let key = |end: &[u8]| [META_SKIPPED, id.as_str().as_bytes(), end].concat();
    key(b"\0")..key(b"\x01")
}

fn decode_all(rows: &[Pair]) -> Vec<SkippedDelivery> {
    rows.iter().filter_map(|(key, value)| SkippedDelivery::decode(key, value)).collect()
}

/// All skips of some hooks, oldest hook first.
pub(crate) struct SkipPage {
    pub(crate) skips: Vec<SkippedDelivery>,
    /// The hook after which the next page starts. `None` for the last page.
    pub(crate) continues_after: Option<HookId>,
}

impl SkipPage {
    pub(crate) async fn read(store: &StoreHandle, after: Option<HookId>) -> Result<Self, KvError> {
        let all = rows_under(META_SKIPPED);
        let start = after.map_or(all.start, |id| rows_of_hook(id).end);
        let request =
            Scan { max_bytes: PAGE_BYTES, ..scan(Cf::Default, start..all.end, PAGE_ROWS) };
        let page = store.scan(request).await?;
        let mut skips = decode_all(&page.pairs);

        // The page can end within the rows of its last hook.
        let last_row = page.pairs.last().filter(|_| page.more);
        let continues_after = last_row.and_then(|(key, _)| hook_of(META_SKIPPED, key));
        if let Some(last_id) = continues_after {
            skips.retain(|skip| skip.hook_id != last_id);
            skips.extend(SkippedDelivery::of_hook(store, last_id).await?);
        }
        Ok(Self { skips, continues_after })
    }
}

/// The skips of one batch.
#[derive(Default)]
pub(crate) struct NewSkips(BTreeMap<Vec<u8>, (SkippedDelivery, Option<Arc<Envelope>>)>);

impl NewSkips {
    pub(crate) fn add(&mut self, skip: SkippedDelivery, hook: Option<Arc<Envelope>>) {
        self.0.entry(skip.key.clone()).or_insert((skip, hook));
    }

    /// Adds the deliveries that the list lacks to `batch`, and counts them.
    pub(crate) fn write(
        self,
        store: &StoreHandle,
        listing: SkipListing,
        batch: &mut Batch,
    ) -> Result<(), KvError> {
        if listing == SkipListing::Off {
            return Ok(());
        }

        let mut counters = ChangedCounters::default();
        for (key, (mut skip, hook)) in self.0 {
            if or_empty(store.get(Cf::Default, &key))?.is_some_and(|row| !row.is_empty()) {
                continue;
            }

            let skipped = counters.get(store, skip.counter(SKIPPED))?;
            if let (SkipListing::WithHooks(version), Some(hook)) = (listing, hook) {
                let settled = SkipCount::read(store, &skip.counter(SETTLED))?;
                if skipped.kept_bytes.saturating_sub(settled.kept_bytes) < MAX_KEPT_BYTES {
                    skip.hook = hook.encode(version).into();
                }
            }
            skipped.add(&skip);
            batch.put(Cf::Default, &key, &skip.encode());
        }
        counters.write(batch);
        Ok(())
    }
}

/// Adds the end of these open skips to `batch`, and drops the hooks that they keep.
pub(crate) fn settle(
    store: &StoreHandle,
    skips: Vec<SkippedDelivery>,
    batch: &mut Batch,
) -> Result<(), KvError> {
    let mut counters = ChangedCounters::default();
    for mut skip in skips {
        counters.get(store, skip.counter(SETTLED))?.add(&skip);
        skip.state.is_settled = true;
        skip.hook = Bytes::new();
        batch.put(Cf::Default, &skip.key, &skip.encode());
    }
    counters.write(batch);
    Ok(())
}

/// The value of a counter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SkipCount {
    deliveries: u64,
    kept_bytes: u64,
}

impl SkipCount {
    fn read(store: &StoreHandle, counter: &LossKey) -> Result<Self, KvError> {
        Ok(losses::read(store, &counter.encode(META_SKIP_COUNTS))?.unwrap_or_default())
    }

    const fn add(&mut self, skip: &SkippedDelivery) {
        self.deliveries = self.deliveries.saturating_add(1);
        self.kept_bytes = self.kept_bytes.saturating_add(skip.hook.len() as u64);
    }
}

/// The new values of the counters that one batch changes.
#[derive(Default)]
struct ChangedCounters(BTreeMap<LossKey, SkipCount>);

impl ChangedCounters {
    fn get(&mut self, store: &StoreHandle, counter: LossKey) -> Result<&mut SkipCount, KvError> {
        Ok(match self.0.entry(counter) {
            Entry::Occupied(changed) => changed.into_mut(),
            Entry::Vacant(unread) => {
                let stored = SkipCount::read(store, unread.key())?;
                unread.insert(stored)
            }
        })
    }

    fn write(self, batch: &mut Batch) {
        for (counter, count) in self.0 {
            // Integers always serialize.
            let value = serde_json::to_vec(&count).unwrap_or_default();
            batch.put(Cf::Default, &counter.encode(META_SKIP_COUNTS), &value);
        }
    }
}

/// The counts of a sink that has open skips.
#[derive(Clone, Debug)]
pub(crate) struct SinkSkips {
    pub(crate) source_id: String,
    pub(crate) sink_id: String,
    pub(crate) open: u64,
    /// With the settled ones.
    pub(crate) total: u64,
}

impl SinkSkips {
    pub(crate) fn read_all(store: &dyn Moment) -> Result<Vec<Self>, KvError> {
        let counters: BTreeMap<_, SkipCount> = losses::read_all(store, META_SKIP_COUNTS)?;
        let mut sinks = Vec::new();
        for (key, skipped) in counters.iter().filter(|(key, _)| key.kind == SKIPPED) {
            let settled = counters.get(&LossKey::new(&key.source_id, SETTLED, &key.name));
            let total = skipped.deliveries;
            if let open @ 1.. = total.saturating_sub(settled.map_or(0, |count| count.deliveries)) {
                let (source_id, sink_id) = (key.source_id.clone(), key.name.clone());
                sinks.push(Self { source_id, sink_id, open, total });
            }
        }
        Ok(sinks)
    }
}

#[cfg(test)]
#[test]
fn the_rows_keep_their_format() {
    const HOOK: &str = "018bcfe5-6800-7000-8000-000000000001";
    const STATE: &str = r#"{"v":1,"source_id":"shop","tenant":"acme","seq":7,"is_settled":false}"#;

    let proof_key = format!("m:delivered:{HOOK}\0job\0http:0\0http:0\0audit");
    let skip = SkippedDelivery::new(proof_key.as_bytes(), Seq(7), "shop", "acme").unwrap();
    assert_eq!(skip.key, format!("m:skipped:{HOOK}\0job\0http:0\0http:0\0audit").as_bytes());
    assert_eq!((skip.hook_id.as_str(), skip.sink_id.as_str()), (HOOK, "http:0"));

    let with_hook = SkippedDelivery { hook: Bytes::from_static(b"a\nb"), ..skip.clone() };
    for (row, golden) in [(&skip, STATE.to_owned()), (&with_hook, format!("{STATE}\na\nb"))] {
        assert_eq!(row.encode(), golden.as_bytes());
        assert_eq!(SkippedDelivery::decode(&row.key, golden.as_bytes()).as_ref(), Some(row));
    }

    let mut count = SkipCount::default();
    count.add(&with_hook);
    assert_eq!(serde_json::to_string(&count).unwrap(), r#"{"deliveries":1,"kept_bytes":3}"#);
    assert_eq!(skip.counter(SETTLED).encode(META_SKIP_COUNTS), b"m:skips:shop\0settled\0http:0");
}
