//! Nodes that share a bucket under different key prefixes.

use std::sync::Arc;

use ankusa_actors::archive::ArchiveConfig;
use ankusa_actors::ports::sim::BlobFault;
use ankusa_actors::ports::{BlobError, BlobVerb};

use super::{Rig, bench, config, down};
use crate::common::secs;

fn under(prefix: &str) -> ArchiveConfig {
    ArchiveConfig { key_prefix: prefix.to_owned(), ..config() }
}

async fn join(other: &Rig, config: ArchiveConfig, seed: u64) -> Rig {
    let bench = bench(&other.blob, config, seed);
    Rig { node: bench.start().await, bench, blob: Arc::clone(&other.blob) }
}

#[tokio::test(start_paused = true)]
async fn a_lookup_searches_sibling_prefixes_only() {
    let a = Rig::start(under("eu/a/")).await;
    let [id] = a.segment(["body"]).await;
    for (seed, (config, is_found)) in (2..).zip([
        (under("eu/b/"), true),
        (under("eu/a/child/"), true),
        (under("us/b/"), false),
        (ArchiveConfig { search_siblings: false, ..under("eu/b/") }, false),
    ]) {
        let found = join(&a, config.clone(), seed).await.fetch(id).await.unwrap();
        assert_eq!(found.map(|hook| hook.envelope.id), is_found.then_some(id), "{config:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_sibling_is_an_error_and_a_forbidden_one_is_skipped() {
    let a = Rig::start(under("a/")).await;
    let [id] = a.segment(["body"]).await;
    let b = join(&a, under("b/"), 2).await;
    a.blob.fail(down(BlobVerb::Get).below("a/"));
    assert!(b.fetch(id).await.is_err());
    a.blob.heal();
    let forbidden = BlobFault::refuse(BlobVerb::Get, BlobError::Forbidden("policy".to_owned()));
    a.blob.fail(forbidden.until_healed().below("a/"));
    assert_eq!(b.fetch(id).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn retention_keeps_the_segments_of_other_nodes() {
    let a = Rig::start(ArchiveConfig { retention_days: Some(1), ..under("a/") }).await;
    a.segment(["expires"]).await;
    let sibling = join(&a, under("b/"), 2).await;
    let neighbour = join(&a, ArchiveConfig { node: "c".to_owned(), ..under("a/") }, 3).await;
    sibling.segment(["kept"]).await;
    neighbour.segment(["first"]).await;
    neighbour.segment(["catalogued by the other node"]).await;
    assert_eq!(a.reconcile(super::NodeFilter::All).await[0], 2);
    let mut others = a.blob.keys();
    others.retain(|key| !(key.starts_with("a/") && key.contains("/a/")));
    for rig in [&a, &sibling, &neighbour] {
        rig.bench.clock.step_ms(2 * super::DAY_MS);
    }
    secs(3_660).await;
    assert_eq!(a.blob.keys(), others);
}
