//! Encrypted sources: the boot, and a rewrap that fails or is interrupted.

use std::sync::Arc;

use ankusa_actors::edge::source_store::{RewrapError, SecretsSetup, rewrap_offline};
use ankusa_actors::edge::{SourceChange, SourceStoreError};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::kek::{Kek, Keyring};
use ankusa_actors::model::keys::SourceKey;
use ankusa_actors::model::source::SourceSpec;
use ankusa_actors::model::stored_source::SourceName;
use ankusa_actors::node::Node;
use ankusa_actors::ports::Lane;
use ankusa_actors::ports::sim::{Fault, SimEngine, SimOp};
use ankusa_actors::sources::{BuildSource, Found, Source, StoreSetup};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{from_value, json};

use crate::common::{Bench, HTTP, open_source, secs};

struct Builder;

impl BuildSource for Builder {
    fn build(&self, id: &str, spec: &SourceSpec) -> Result<Source, String> {
        Ok(open_source(id, &spec.tenant, &[HTTP]))
    }
}

/// Returns the keys with these ids, the current one first.
fn keys(ids: &[u8]) -> Option<Keyring> {
    let key = |id: &u8| Kek::parse(&format!("k{id}:{}", STANDARD.encode([*id; 32]))).unwrap();
    let mut keys = Keyring::new(key(ids.first()?));
    ids.iter().for_each(|id| keys.add_previous(key(id)).unwrap());
    Some(keys)
}

fn bench(ids: &[u8]) -> Bench {
    let mut bench = Bench::default();
    bench.stored_sources = Some(StoreSetup { builder: Arc::new(Builder), max_sources: 10_000 });
    bench.options.secrets.keys = keys(ids);
    bench
}

async fn restart(bench: &mut Bench, node: Node, ids: &[u8]) -> Result<Node, String> {
    assert!(node.stop(std::time::Duration::from_secs(60)).await);
    bench.options.secrets.keys = keys(ids);
    bench.try_start().await
}

fn name() -> SourceName {
    SourceName::new("acme", "a").unwrap()
}

fn spec(secret: &str) -> Box<SourceSpec> {
    let verify = json!({"type": "github", "secret": secret});
    Box::new(from_value(json!({"tenant": "acme", "verify": verify, "sinks": []})).unwrap())
}

async fn create(node: &Node, secret: &str) -> Result<(), SourceStoreError> {
    let change = SourceChange::Create { name: name(), spec: spec(secret) };
    node.addresses().sources.change(change).await.map(drop)
}

/// Counts the durable rows, in any column family, that contain `text`.
fn rows_with(bench: &Bench, text: &str) -> usize {
    let rows = Cf::ALL.into_iter().flat_map(|cf| bench.disk.durable_rows(cf));
    rows.filter(|(_, value)| String::from_utf8_lossy(value).contains(text)).count()
}

/// The last character also encodes two bits of the random IV.
fn rows_under_k1(bench: &Bench) -> usize {
    "EFGH".chars().map(|last| rows_with(bench, &format!("AENC:QUVOQwECaz{last}"))).sum()
}

/// Stores 1,200 sources with a plaintext secret, which is three batches of a rewrap.
async fn store_many(node: &Node) {
    let mut batch = Batch::default();
    for at in 0..1_200 {
        let key = SourceKey { tenant: "acme", name: &format!("s{at}") }.encode();
        let row = json!({"verify": {"type": "github", "secret": format!("hunter2-s{at}")}});
        batch.put(Cf::Default, &key, row.to_string().as_bytes());
    }
    node.addresses().store.apply_synced(batch, Lane::Background).await.unwrap();
}

fn assert_many_are_intact(node: &Node) {
    let set = node.addresses().sources.table().now();
    assert_eq!((set.stored.len(), set.unreadable.len()), (1_200, 0));
    for (name, stored) in &set.stored {
        let expected = spec(&format!("hunter2-{}", name.name));
        assert_eq!((stored.revision, &stored.spec), (1, expected.as_ref()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_source_that_no_key_decrypts_fails_the_boot_unless_that_is_allowed() {
    let mut bench = bench(&[1]);
    let node = bench.start().await;
    create(&node, "hunter2").await.unwrap();
    assert_eq!((rows_with(&bench, "hunter2"), rows_with(&bench, "AENC:")), (0, 1));
    let node = restart(&mut bench, node, &[2, 1]).await.unwrap();
    assert_eq!(node.addresses().sources.table().now().stored[&name()].spec, *spec("hunter2"));

    let error = restart(&mut bench, node, &[2]).await.err().unwrap();
    assert!(error.contains("source acme.a: unknown_key") && error.contains("key k1"), "{error}");
    bench.options.secrets.keys = None;
    let error = bench.try_start().await.err().unwrap();
    assert!(error.contains("source acme.a: no_kek"), "{error}");

    bench.options.secrets = SecretsSetup { keys: keys(&[2]), allow_undecryptable: true };
    let node = bench.start().await;
    let (sources, store) = (&node.addresses().sources, &node.addresses().store);
    assert!(matches!(sources.table().now().find("acme.a"), Found::Unreadable));
    assert!(matches!(sources.rewrap(store, false).await, Err(RewrapError::Undecryptable(_))));
    let change = SourceChange::Replace { name: name(), spec: spec("new"), expected: Some(1) };
    sources.change(change).await.unwrap();
    bench.options.secrets.allow_undecryptable = false;
    restart(&mut bench, node, &[2]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_definition_with_an_envelope_is_rejected() {
    let envelope = keys(&[1]).unwrap().encrypt("secret", [0; 12]).unwrap();
    for ids in [&[][..], &[1]] {
        let bench = bench(ids);
        let node = bench.start().await;
        let Err(SourceStoreError::Invalid(why)) = create(&node, &envelope).await else { panic!() };
        assert!(why.starts_with("verify.secret: is an encrypted value"), "{why}");
        assert_eq!(rows_with(&bench, "AENC:"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rewrap_that_fails_midway_leaves_every_source_readable_and_can_be_repeated() {
    let mut bench = bench(&[]);
    let node = bench.start().await;
    store_many(&node).await;
    let node = restart(&mut bench, node, &[1]).await.unwrap();
    assert_eq!(rows_with(&bench, "hunter2"), 0, "a start with a key encrypts");

    let node = restart(&mut bench, node, &[2, 1]).await.unwrap();
    let (sources, store) = (&node.addresses().sources, &node.addresses().store);
    assert_eq!(sources.rewrap(store, true).await.unwrap().rewrapped, 1_200);
    assert_eq!(rows_under_k1(&bench), 1_200);

    bench.disk.fail(Fault::refuse(SimOp::Apply, FailureClass::IoError).after(1));
    assert!(matches!(sources.rewrap(store, false).await, Err(RewrapError::Unavailable(_))));
    assert_eq!((rows_under_k1(&bench), rows_with(&bench, "secrets.rewrap")), (700, 1));
    secs(60).await;
    assert_many_are_intact(&node);

    let report = sources.rewrap(store, false).await.unwrap();
    assert_eq!((report.rewrapped, report.current), (700, 500));
    assert_eq!((rows_under_k1(&bench), rows_with(&bench, "secrets.rewrap")), (0, 3));
    assert_many_are_intact(&restart(&mut bench, node, &[2]).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn an_offline_rotation_survives_a_power_cut() {
    let mut bench = bench(&[1]);
    let node = bench.start().await;
    store_many(&node).await;
    node.addresses().sources.rewrap(&node.addresses().store, false).await.unwrap();
    assert!(node.stop(std::time::Duration::from_secs(60)).await);

    let (disk, entropy, both) = (bench.disk.clone(), bench.entropy.clone(), keys(&[2, 1]).unwrap());
    let rewrap =
        async || rewrap_offline(&SimEngine::on(&disk), &both, entropy.as_ref(), false).await;
    disk.fail(Fault::refuse(SimOp::Sync, FailureClass::IoError).after(1));
    assert!(rewrap().await.is_err());
    disk.cut_power();
    let report = rewrap().await.unwrap();
    assert!(report.current >= 500 && report.rewrapped >= 200, "{report:?}");
    disk.cut_power();
    bench.options.secrets.keys = keys(&[2]);
    assert_many_are_intact(&bench.start().await);
}
