//! Changes of shared sources whose outcome the node cannot know at once. `tests/brokers` covers the rest on real Redis.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::edge::source_store::SharedSetup;
use ankusa_actors::edge::{SourceChange, SourceStoreError};
use ankusa_actors::model::shared_source::{decode, encode, name_of};
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::node::Node;
use ankusa_actors::ports::{
    PeerResponder, PeerResponses, SharedEntry, SharedError, SharedHead, SharedSources,
    SharedSubscription, SharedWrite,
};
use ankusa_actors::sources::{BuildSource, Source, StoreSetup};
use async_trait::async_trait;
use serde_json::{Value, from_value, json};

use crate::common::{Bench, open_source, secs};

const ID: &str = "acme.orders";

/// A store with one id and no notifications.
#[derive(Default)]
struct Shared(Mutex<State>);

#[derive(Default)]
struct State {
    entry: SharedEntry,
    version: u64,
    is_down: bool,
    /// The next write is kept in `delayed` instead of being applied, and the store goes down.
    fails_next: bool,
    delayed: Option<(SharedEntry, SharedEntry)>,
}

impl State {
    fn head(&self) -> SharedHead {
        SharedHead { version: self.version, entries: usize::from(self.entry.value.is_some()) }
    }

    fn write(&mut self, before: &SharedEntry, after: &SharedEntry) -> SharedWrite {
        if self.entry != *before {
            return SharedWrite::Conflict;
        }
        (self.entry, self.version) = (after.clone(), self.version + 1);
        SharedWrite::Written(self.head())
    }

    fn deliver_delayed(&mut self) -> SharedWrite {
        let (before, after) = self.delayed.take().unwrap();
        self.write(&before, &after)
    }
}

impl Shared {
    fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        act(&mut self.0.lock().unwrap())
    }

    fn request<T>(&self, act: impl FnOnce(&mut State) -> T) -> Result<T, SharedError> {
        let down = || SharedError { message: "down".to_owned(), is_timeout: false };
        self.with(|state| {
            (!state.is_down).then(|| act(state)).filter(|_| !state.is_down).ok_or_else(down)
        })
    }
}

#[async_trait]
impl SharedSources for Shared {
    async fn head(&self) -> Result<SharedHead, SharedError> {
        self.request(|state| state.head())
    }

    async fn load(&self) -> Result<BTreeMap<String, Vec<u8>>, SharedError> {
        self.request(|state| {
            state.entry.value.iter().map(|it| (ID.to_owned(), it.clone())).collect()
        })
    }

    async fn counters(&self) -> Result<BTreeMap<String, u64>, SharedError> {
        self.request(|state| BTreeMap::from([(ID.to_owned(), state.entry.counter)]))
    }

    async fn get(&self, _: &str) -> Result<SharedEntry, SharedError> {
        self.request(|state| state.entry.clone())
    }

    async fn replace(
        &self,
        _: &str,
        before: &SharedEntry,
        after: &SharedEntry,
        _: usize,
    ) -> Result<SharedWrite, SharedError> {
        self.request(|state| {
            if std::mem::take(&mut state.fails_next) {
                (state.delayed, state.is_down) = (Some((before.clone(), after.clone())), true);
                return SharedWrite::Conflict;
            }
            state.write(before, after)
        })
    }

    async fn refill(&self, _: &[(String, &[u8])], _: u64) -> Result<(), SharedError> {
        panic!("this store is never emptied")
    }

    fn subscribe(
        &self,
        _: Arc<dyn Fn() + Send + Sync>,
        _: Arc<dyn PeerResponder>,
    ) -> SharedSubscription {
        Box::new(())
    }

    async fn query_peers(&self, _: &str) -> Result<PeerResponses, SharedError> {
        Ok(PeerResponses::default())
    }
}

struct Builder;

impl BuildSource for Builder {
    fn build(&self, id: &str, spec: &SourceSpec) -> Result<Source, String> {
        Ok(open_source(id, &spec.tenant, &[]))
    }
}

fn bench(shared: &Arc<Shared>) -> Bench {
    let mut bench = Bench::default();
    bench.stored_sources = Some(StoreSetup { builder: Arc::new(Builder), max_sources: 3 });
    bench.options.lifecycle = Some(Vec::new());
    bench.options.shared_sources =
        Some(SharedSetup { port: Arc::clone(shared) as _, tick: Duration::from_secs(30) });
    bench
}

/// Starts a node, and sends a creation that is delayed until after its failure.
async fn after_failed_create() -> (Arc<Shared>, Bench, Node) {
    let shared = Arc::<Shared>::default();
    let bench = bench(&shared);
    let node = bench.start().await;
    shared.with(|state| state.fails_next = true);
    let spec = Box::new(from_value(json!({"tenant": "acme", "sinks": [{"type": "log"}]})).unwrap());
    let created =
        node.addresses().sources.change(SourceChange::Create { name: name_of(ID).unwrap(), spec });
    assert!(matches!(created.await, Err(SourceStoreError::Unavailable(_))));
    (shared, bench, node)
}

/// The action, result, reconciliation and revision of each audit row, and whether it has a lifecycle event.
async fn trail(node: &Node) -> Value {
    secs(3).await;
    let rows = node.addresses().audit.rows_after(0, 10).await.unwrap();
    let rows = rows.into_iter().map(|(_, row)| row.unwrap());
    rows.map(|it| json!([it.action, it.result, it.detail["reconciled"], it.revision, it.publish]))
        .collect()
}

fn revision(node: &Node) -> Option<u64> {
    node.addresses().sources.table().now().stored.values().next().map(|source| source.revision)
}

fn entry(revision: u64) -> SharedEntry {
    let value = encode(&name_of(ID).unwrap(), revision, br#"{"sinks":[{"type":"log"}]}"#);
    SharedEntry { value: Some(value), counter: revision }
}

#[tokio::test(start_paused = true)]
async fn a_change_that_was_applied_gets_its_row_and_event_after_a_power_cut() {
    let (shared, bench, node) = after_failed_create().await;
    bench.disk.cut_power();
    node.stop(Duration::from_secs(60)).await;
    shared.with(State::deliver_delayed);
    shared.with(|state| state.is_down = false);
    let node = bench.start().await;
    assert_eq!(trail(&node).await, json!([["source.create", "ok", "applied", 1, true]]));
    assert_eq!(revision(&node), Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_is_recorded_as_failed_cannot_be_applied_later() {
    let (shared, _bench, node) = after_failed_create().await;
    shared.with(|state| state.is_down = false);
    assert_eq!(
        trail(&node).await,
        json!([["source.create", "failed", "not_applied", null, false]])
    );
    assert_eq!(shared.with(State::deliver_delayed), SharedWrite::Conflict);
}

#[tokio::test(start_paused = true)]
async fn a_change_that_another_one_has_followed_announces_the_present_state() {
    let (shared, _bench, node) = after_failed_create().await;
    shared.with(|state| state.write(&SharedEntry::default(), &entry(2)));
    shared.with(|state| state.is_down = false);
    assert_eq!(trail(&node).await, json!([["source.update", "interrupted", "diverged", 2, true]]));
}

#[tokio::test(start_paused = true)]
async fn the_tick_adopts_a_later_state_and_writes_back_over_an_earlier_one() {
    let deleted = |counter| SharedEntry { value: None, counter };
    let without_counter = |revision| SharedEntry { counter: 0, ..entry(revision) };
    // The node has seen `known` at version 9.
    for (known, found, version, is_written_back) in [
        (entry(5), entry(6), 10, false),
        (entry(5), deleted(5), 10, false),
        (entry(5), deleted(5), 8, false),
        (entry(5), without_counter(5), 10, false),
        (deleted(5), entry(6), 8, false),
        (without_counter(1), deleted(0), 10, false),
        (entry(5), entry(4), 8, true),
        (entry(5), entry(4), 12, true),
        (entry(1), deleted(0), 8, true),
        (without_counter(1), deleted(0), 8, true),
        (entry(5), deleted(4), 8, true),
        (deleted(5), entry(5), 8, true),
        (deleted(5), without_counter(5), 10, true),
        (deleted(6), entry(5), 8, true),
    ] {
        let shared = Arc::<Shared>::default();
        shared.with(|state| (state.entry, state.version) = (known.clone(), 9));
        let bench = bench(&shared);
        let node = bench.start().await;
        secs(1).await;
        shared.with(|state| (state.entry, state.version) = (found.clone(), version));
        secs(32).await;
        let expected = if is_written_back { &known } else { &found };
        let served = expected.value.as_ref().map(|it| decode(&name_of(ID).unwrap(), it).unwrap().0);
        let actual = (shared.with(|state| state.entry.clone()), revision(&node));
        assert_eq!(actual, (expected.clone(), served), "{known:?}, then {found:?} at {version}");
        node.stop(Duration::from_secs(60)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_check_has_the_conditions_of_a_change_and_writes_nothing() {
    let shared = Arc::<Shared>::default();
    let bench = bench(&shared);
    let node = bench.start().await;
    let sources = &node.addresses().sources;
    let name = || name_of(ID).unwrap();
    let spec = || Box::new(from_value(json!({"tenant": "acme", "sinks": []})).unwrap());
    let create = || SourceChange::Create { name: name(), spec: spec() };
    let replace = |at| SourceChange::Replace { name: name(), spec: spec(), expected: Some(at) };

    assert_eq!(sources.check(create()).await, Ok(None));
    assert_eq!(sources.check(replace(1)).await, Err(SourceStoreError::NotFound));
    sources.change(create()).await.unwrap();
    assert_eq!(sources.check(create()).await, Err(SourceStoreError::Exists));
    assert_eq!(sources.check(replace(1)).await, Ok(Some(1)));
    let stale = SourceStoreError::RevisionMismatch { revision: 1 };
    assert_eq!(sources.check(replace(2)).await, Err(stale));
    assert_eq!(shared.with(|state| state.version), 1);
}
