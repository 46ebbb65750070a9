//! Nodes that share a bucket under different key prefixes.

use std::sync::Arc;

use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup, NodeFilter};
use ankusa_actors::ports::sim::{BlobFault, SimBlob};
use ankusa_actors::ports::{BlobError, BlobVerb};
use tokio::sync::watch;

use super::{Rig, bench, config, down};
use crate::common::{attention, secs};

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
async fn a_reconcile_finds_a_named_node_under_its_own_prefix() {
    let a = Rig::start(under("a/")).await;
    a.segment(["body"]).await;
    // The second has the same name, so its retention would delete the segment.
    for (seed, (name, catalogued)) in (2..).zip([("b", 1), ("a", 0)]) {
        let other = join(&a, ArchiveConfig { node: name.to_owned(), ..under("b/") }, seed).await;
        assert_eq!(other.reconcile(NodeFilter::Named("a".to_owned())).await[0], catalogued);
    }
}

#[tokio::test(start_paused = true)]
async fn a_moved_archive_is_listed_until_a_reconcile_adopts_its_copy() {
    let mut rig = Rig::start(config()).await;
    let [id] = rig.segment(["body"]).await;
    let other = SimBlob::empty();
    // Its fsync also covers the catalogue's row.
    rig.accept("later").await;
    rig.bench.options.archive = Some(ArchiveSetup { blob: other.clone(), config: under("a/") });
    let rig = rig.power_cycle().await;
    let admin = rig.node.handles().admin.clone();
    let is_listed =
        async || attention(&admin).await.iter().any(|item| item.kind == "archive_missing");
    secs(1).await;
    rig.reconcile(NodeFilter::Own).await;
    assert!(is_listed().await);
    let forbidden = BlobFault::refuse(BlobVerb::GetRange, BlobError::Forbidden("policy".into()));
    other.fail(forbidden.until_healed());
    rig.reconcile(NodeFilter::Own).await;
    assert!(is_listed().await, "a 403 does not show that the segment is back");
    other.heal();
    rig.blob.objects().into_iter().for_each(|(key, bytes)| other.plant(&format!("a/{key}"), bytes));
    assert_eq!(rig.reconcile(NodeFilter::Own).await, [1, 0, 0, 0]);
    assert!(!is_listed().await);
    assert_eq!((rig.body(id).await.as_deref(), rig.catalogue_rows()), (Some("body"), 1));
}

#[tokio::test(start_paused = true)]
async fn a_copy_under_a_new_prefix_replaces_an_original_that_still_exists() {
    let mut rig = Rig::start(config()).await;
    let [id] = rig.segment(["body"]).await;
    rig.accept("later").await;
    let originals = rig.blob.objects();
    originals.iter().for_each(|(key, bytes)| rig.blob.plant(&format!("a/{key}"), bytes.clone()));
    rig.bench.options.archive = Some(ArchiveSetup { blob: rig.blob.clone(), config: under("a/") });
    let rig = rig.power_cycle().await;
    let copy = format!("a/{}", rig.names()[0].key().trim_start_matches("a/"));
    for expected in [[0, 0, 0, 1], [1, 0, 0, 0]] {
        // The second flip repairs the copy.
        rig.tamper(&copy, |bytes| bytes[40] ^= 1);
        assert_eq!(rig.reconcile(NodeFilter::Own).await, expected);
    }
    assert!(originals.keys().all(|key| rig.blob.lose(key)));
    assert_eq!((rig.body(id).await.as_deref(), rig.catalogue_rows()), (Some("body"), 1));
}

/// Reconciles as an operator does, and returns the reason for each segment that the configured place lacks.
async fn missing(rig: &Rig) -> Vec<String> {
    rig.reconcile(NodeFilter::Own).await;
    let report = watch::Sender::default();
    rig.archive().check_complete(&report).await.unwrap();
    report.borrow().bad.iter().map(|object| object.reason.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_complete_only_with_every_segment_and_index_at_its_full_length() {
    let rig = Rig::start(config()).await;
    for _ in 0..5 {
        rig.segment(["body"]).await;
    }
    let (names, originals) = (rig.names(), rig.blob.objects());
    assert!(rig.blob.lose(&names[0].key()) && rig.blob.lose(&names[1].index_key()));
    for key in [names[2].key(), names[3].index_key()] {
        rig.tamper(&key, |object| object.truncate(object.len() - 1));
    }
    assert_eq!(missing(&rig).await, ["missing", "missing", "truncated", "sha_mismatch"]);

    originals.into_iter().for_each(|(key, bytes)| rig.blob.plant(&key, bytes));
    assert_eq!(missing(&rig).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_segment_that_only_the_earlier_prefix_has_is_missing_from_the_copy() {
    let mut rig = Rig::start(config()).await;
    rig.segment(["not copied"]).await;
    rig.accept("its fsync covers the catalogue").await;
    rig.bench.options.archive = Some(ArchiveSetup { blob: rig.blob.clone(), config: under("a/") });
    assert_eq!(missing(&rig.power_cycle().await).await, ["earlier_prefix"]);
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
    assert_eq!(a.reconcile(NodeFilter::All).await[0], 2);
    let mut others = a.blob.keys();
    others.retain(|key| !(key.starts_with("a/") && key.contains("/a/")));
    for rig in [&a, &sibling, &neighbour] {
        rig.bench.clock.step_ms(2 * super::DAY_MS);
    }
    secs(3_660).await;
    assert_eq!(a.blob.keys(), others);
}
