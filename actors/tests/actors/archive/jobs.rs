//! Reconcile and verify.

use std::collections::BTreeSet;

use ankusa_actors::archive::{ArchiveConfig, NodeFilter, VerifyReport};
use ankusa_actors::model::archive::{Day, Index, Layout, Location, SegmentName, SegmentWriter};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::{HookId, Seq};
use ankusa_actors::model::value_version::ValueVersion;
use ankusa_actors::ports::sim::BlobFault;
use ankusa_actors::ports::{BlobError, BlobVerb};
use tokio::sync::watch;

use super::{DAY_MS, Rig, TODAY, config, down};
use crate::common::EPOCH_MS;

/// A format 1 segment and its index, as another writer would build them.
fn objects(hooks: &[(HookId, u64, Vec<u8>)]) -> (Vec<u8>, Index) {
    let (mut writer, mut index) = (SegmentWriter::with_capacity(0, 0), Index::default());
    for (id, seq, value) in hooks {
        let (offset, length) = writer.push(value);
        index.entries.insert(id.to_string(), Location { offset, length, seq: Seq(*seq) });
    }
    (writer.finish().0.to_vec(), index)
}

async fn verify(rig: &Rig, day: Option<&str>) -> VerifyReport {
    let report = watch::Sender::default();
    rig.archive().verify(day.map(|day| day.parse().unwrap()), &report).await.unwrap();
    report.borrow().clone()
}

async fn bad(rig: &Rig) -> Vec<(String, String)> {
    verify(rig, None).await.bad.into_iter().map(|bad| (bad.key, bad.reason)).collect()
}

#[tokio::test(start_paused = true)]
async fn another_nodes_segments_are_catalogued_on_request_and_settle_no_local_hook() {
    let a = Rig::start(config()).await;
    let ([one, _], [three], _) =
        (a.segment(["1", "2"]).await, a.segment(["3"]).await, a.segment(["4"]).await);
    let b = a.beside("b").await;
    let [own] = b.segment(["b1"]).await;
    let unarchived = [b.accept("b2").await, b.accept("b3").await];
    a.blob.lose(&a.names()[2].index_key());

    assert_eq!(b.reconcile(NodeFilter::Own).await, [0, 1, 0, 0]);
    assert_eq!(b.reconcile(NodeFilter::Named("a".to_owned())).await, [2, 0, 0, 1]);
    assert_eq!(b.reconcile(NodeFilter::All).await, [0, 3, 0, 1]);
    assert_eq!(b.bench.stored().len(), 2, "seq 3 of node a is not seq 3 of node b");
    b.blob.take_journal();
    assert_eq!((b.body(three).await.unwrap(), b.blob.journal().len()), ("3".to_owned(), 2));
    assert_eq!(b.body(one).await.unwrap(), "1", "both nodes have a segment at seq 1");

    let hooks = [(Seq(1), own.to_string()), (Seq(3), unarchived[1].to_string())];
    assert_eq!(b.node.addresses().archive.archived(&hooks).await, BTreeSet::from([Seq(1)]));
    b.flush().await.unwrap();
    assert_eq!(b.node.addresses().archive.archived(&hooks).await, BTreeSet::from([Seq(1), Seq(3)]));
    b.blob.fail(down(BlobVerb::Get));
    assert_eq!(b.node.addresses().archive.archived(&hooks).await, BTreeSet::new());
}

#[tokio::test(start_paused = true)]
async fn reconcile_settles_the_hooks_of_the_longest_segment_only_if_it_is_intact() {
    let rig = Rig::start(config()).await;
    let ids = [rig.accept("one").await, rig.accept("two").await, rig.accept("three").await];
    let values = rig.bench.disk.rows(Cf::Hooks).into_iter().map(|(_, value)| value);
    let hooks: Vec<_> =
        ids.into_iter().zip(1..).zip(values).map(|((id, seq), value)| (id, seq, value)).collect();
    let directory = Layout::default().directory(Day::of_ms(EPOCH_MS), "a", 1);
    let plant = |count: usize| {
        let (name, (segment, index)) =
            (directory.segment(Seq(1), Seq(count as u64)), objects(&hooks[..count]));
        rig.blob.plant(&name.key(), segment);
        rig.blob.plant(&name.index_key(), index.encode());
        name
    };
    rig.tamper(&plant(2).key(), |object| object[40] ^= 1);
    assert_eq!((rig.reconcile(NodeFilter::Own).await, rig.bench.stored().len()), ([0, 0, 0, 1], 3));
    plant(1);
    plant(2);
    assert_eq!(rig.reconcile(NodeFilter::Own).await, [1, 0, 1, 0]);
    assert_eq!(rig.bench.stored(), [(3, "three".to_owned())]);
    assert_eq!(rig.flush().await.unwrap().hooks, 1);
}

#[tokio::test(start_paused = true)]
async fn a_format_0_segment_in_the_undated_layout_is_catalogued_fetched_and_verified() {
    let rig = Rig::start(config()).await;
    let hook = rig.hook("old").envelope;
    let (segment, mut index) = objects(&[(hook.id, 9, hook.encode(ValueVersion::V0))]);
    index.entries.values_mut().for_each(|at| at.offset -= 12);
    let (index, name) = (index.encode(), "seg/00000000000000000009-00000000000000000009.seg");
    let name = SegmentName::parse(name).unwrap();
    rig.blob.plant(&name.key(), segment[12..segment.len() - 32].to_vec());
    rig.blob.plant(&name.index_key(), index[11..index.len() - 32].to_vec());
    assert_eq!(rig.reconcile(NodeFilter::Own).await, [1, 0, 0, 0]);
    assert_eq!(rig.body(hook.id).await.unwrap(), "old");
    let report = verify(&rig, None).await;
    assert_eq!((report.segments, report.hooks, report.bad), (1, 1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn verify_names_every_bad_object() {
    let rig = Rig::start(config()).await;
    for _ in 0..6 {
        rig.segment(["one", "two"]).await;
    }
    rig.bench.clock.step_ms(DAY_MS);
    rig.segment(["tomorrow"]).await;
    let clean = verify(&rig, None).await;
    assert_eq!((clean.segments, clean.hooks, clean.days, clean.bad), (7, 13, 2, vec![]));

    let (names, intact) = (rig.names(), rig.blob.objects());
    rig.tamper(&names[0].key(), |object| object[40] ^= 1);
    rig.tamper(&names[1].index_key(), |object| object.truncate(20));
    rig.blob.plant(&names[2].index_key(), intact[&names[3].index_key()].clone());
    rig.blob.plant(&names[3].key(), intact[&names[2].key()].clone());
    rig.blob.lose(&names[4].key());
    rig.blob.lose(&names[5].key());
    rig.blob.lose(&names[5].index_key());
    let expected = [
        (names[0].key(), "sha_mismatch"),
        (names[1].index_key(), "bad_index"),
        (names[2].index_key(), "index_mismatch"),
        (names[3].key(), "sha_mismatch"),
        (names[4].key(), "missing"),
        (names[5].key(), "missing"),
        (names[5].index_key(), "missing"),
    ];
    assert_eq!(serde_json::json!(bad(&rig).await), serde_json::json!(expected));
    let one_day = verify(&rig, Some("2023-11-15")).await;
    assert_eq!((one_day.segments, one_day.bad), (1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn verify_detects_every_change_to_a_manifest() {
    let rig = Rig::start(config()).await;
    rig.segment(["one"]).await;
    rig.segment(["two"]).await;
    let key = format!("{TODAY}_manifest.json");
    let intact = rig.blob.objects()[&key].clone();
    for at in 0..intact.len() {
        rig.blob.plant(&key, intact.clone());
        rig.tamper(&key, |object| object[at] ^= 1);
        assert_eq!(
            bad(&rig).await.iter().map(|(key, _)| key).collect::<Vec<_>>(),
            [&key],
            "byte {at}"
        );
    }
    rig.blob.lose(&key);
    assert_eq!(bad(&rig).await, [(key, "missing".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn an_unfinished_upload_is_not_a_defect_and_a_broken_listing_is_an_error() {
    let rig = Rig::start(ArchiveConfig { interval_ms: 0, ..config() }).await;
    rig.accept("one").await;
    rig.blob.fail(down(BlobVerb::Put));
    rig.flush().await.unwrap_err();
    let report = verify(&rig, None).await;
    assert_eq!((report.incomplete, report.bad), (1, vec![]));
    assert_eq!(rig.reconcile(NodeFilter::Own).await, [0, 1, 0, 0]);
    rig.blob.fail(BlobFault::listing_breaks_off());
    rig.archive().verify(None, &watch::Sender::default()).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn the_unfinished_upload_of_a_lost_host_does_not_become_a_defect() {
    let old = Rig::start(ArchiveConfig { interval_ms: 0, ..config() }).await;
    old.accept("one").await;
    old.blob.fail(down(BlobVerb::Put));
    old.flush().await.unwrap_err();
    old.blob.heal();
    let new = old.beside("a").await;
    new.segment(["two"]).await;
    let report = verify(&new, None).await;
    assert_eq!((report.hooks, report.incomplete, report.bad), (1, 1, vec![]));
}

#[tokio::test(start_paused = true)]
async fn an_object_in_cold_storage_ends_neither_a_reconcile_nor_a_verification() {
    let a = Rig::start(config()).await;
    for body in ["1", "2", "3"] {
        a.segment([body]).await;
    }
    let cold = a.names()[1].index_key();
    for verb in [BlobVerb::Get, BlobVerb::GetRange] {
        let fault = BlobFault::refuse(verb, BlobError::Forbidden("cold".to_owned()));
        a.blob.fail(fault.below(&cold).until_healed());
    }
    assert_eq!(a.beside("b").await.reconcile(NodeFilter::All).await, [2, 0, 0, 1]);
    assert_eq!(
        (bad(&a).await, verify(&a, None).await.hooks),
        (vec![(cold, "unreadable".to_owned())], 2)
    );
}
