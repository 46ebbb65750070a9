//! Finding a hook by its id.

use ankusa_actors::admin::describe_hook;
use ankusa_actors::archive::{ArchiveConfig, ArchiveError, Fetched, HookLocation, LocalSearch};
use ankusa_actors::model::archive::FormatError;
use ankusa_actors::model::ids::{HookId, Seq};
use ankusa_actors::ports::BlobVerb;
use serde_json::json;

use super::{DAY_MS, Rig, TODAY, config, down};
use crate::common::{Bench, EPOCH_MS, secs};

#[test]
fn a_credential_header_stored_by_an_earlier_release_is_not_shown() {
    let mut hook = Bench::default().hook("acme", "").envelope;
    hook.headers =
        vec![("Authorization".into(), "Bearer s".into()), ("x-event".into(), "push".into())];
    let shown = json!([{"name": "Authorization", "value": "[REDACTED]"}, {"name": "x-event", "value": "push"}]);
    assert_eq!(json!(describe_hook(&hook, None))["headers"], shown);
}

fn unknown() -> HookId {
    HookId::v7(EPOCH_MS + 1, 0)
}

#[tokio::test(start_paused = true)]
async fn an_archived_hook_costs_one_index_read_and_one_range_read() {
    let rig = Rig::start(config()).await;
    for _ in 0..5 {
        rig.segment(["older"]).await;
    }
    let hook = rig.hook("wanted");
    let (envelope, id) = (hook.envelope.clone(), rig.commit(hook).await);
    assert_eq!(rig.fetch(id).await.unwrap().unwrap().location, HookLocation::Local);
    rig.segment(["same segment"]).await;
    rig.segment(["newer"]).await;

    rig.blob.take_journal();
    let found = rig.fetch(id).await.unwrap().unwrap();
    let name = &rig.names()[5];
    assert_eq!((found.envelope, found.seq), (envelope, Some(Seq(6))));
    assert_eq!(found.location, HookLocation::Archive(name.key()));
    let journal = rig.blob.journal();
    assert_eq!((journal.len(), &journal[0]), (2, &format!("get {}", name.index_key())));
    assert!(journal[1].starts_with(&format!("get_range {} 12+", name.key())), "{journal:?}");
    assert_eq!(rig.body(unknown()).await, None);

    let undelivered = rig.commit(rig.bench.hook("acme", "undelivered")).await;
    rig.flush().await.unwrap();
    for delay_s in [0, 1_000] {
        rig.blob.slow(std::time::Duration::from_secs(delay_s));
        assert_eq!(rig.fetch(undelivered).await.unwrap().unwrap().location, HookLocation::Local);
    }
}

#[tokio::test(start_paused = true)]
async fn hooks_are_found_after_the_clock_stepped_back() {
    let rig = Rig::start(ArchiveConfig { roll_bytes: 1, interval_ms: 0, ..config() }).await;
    let mut hooks = Vec::new();
    for n in 0..60 {
        rig.bench.clock.step_ms(if n % 20 == 19 { -3_600_000 } else { 10_000 });
        hooks.push((rig.accept(&n.to_string()).await, n.to_string()));
    }
    for _local_then_archived in 0..2 {
        for (id, body) in &hooks {
            assert_eq!(rig.body(*id).await.as_ref(), Some(body));
        }
        rig.flush().await.unwrap();
    }
    let without_catalogue = rig.beside("b").await;
    for (id, body) in &hooks {
        assert_eq!(without_catalogue.body(*id).await.as_ref(), Some(body));
    }
}

#[tokio::test(start_paused = true)]
async fn a_miss_reads_only_uncatalogued_indexes_and_reports_if_it_ran_out_of_time() {
    let a = Rig::start(ArchiveConfig { roll_bytes: 1, interval_ms: 0, ..config() }).await;
    let mut ids = Vec::new();
    for _ in 0..100 {
        a.bench.clock.step_ms(10_000);
        ids.push(a.accept("body").await);
    }
    a.flush().await.unwrap();
    let (b, missing) = (a.beside("b").await, HookId::v7(ids[50].at_ms() + 1, 0));
    a.blob.slow(std::time::Duration::from_secs(1));
    for (rig, search, exhaustive) in [
        (&a, LocalSearch::Nearby, true),
        (&b, LocalSearch::Nearby, false),
        (&b, LocalSearch::All, true),
    ] {
        let fetched = rig.node.addresses().archive.fetch(missing, search).await;
        assert_eq!(fetched.unwrap(), Fetched::NotFound { exhaustive });
    }
}

#[tokio::test(start_paused = true)]
async fn a_miss_reports_whether_every_local_hook_was_searched() {
    let mut rig = Rig::start(ArchiveConfig { interval_ms: 0, ..config() }).await;
    rig.bench.stays_sound = false;
    let large = "x".repeat(3 << 20);
    for _ in 0..45 {
        rig.accept(&large).await;
    }
    let archive = &rig.node.addresses().archive;
    for (search, exhaustive) in [(LocalSearch::Nearby, false), (LocalSearch::All, true)] {
        assert_eq!(
            archive.fetch(unknown(), search).await.unwrap(),
            Fetched::NotFound { exhaustive }
        );
    }
}

#[tokio::test(start_paused = true)]
async fn another_nodes_hooks_are_found_by_bisecting_their_day() {
    let a = Rig::start(config()).await;
    let mut hooks = Vec::new();
    for n in 0..64 {
        hooks.push((a.segment([&n.to_string()]).await[0], n.to_string()));
        secs(10).await;
    }
    a.accept("yesterday").await;
    a.bench.clock.step_ms(DAY_MS);
    hooks.push((a.segment(["after midnight"]).await[0], "after midnight".to_owned()));

    let b = a.beside("b").await;
    for (id, body) in &hooks {
        b.blob.take_journal();
        assert_eq!(b.body(*id).await.as_ref(), Some(body));
        assert!(b.blob.journal().iter().filter(|call| call.ends_with(".idx")).count() <= 7);
    }
}

#[tokio::test(start_paused = true)]
async fn the_day_scan_survives_disorder_a_wrong_manifest_and_a_missing_index() {
    let a = Rig::start(config()).await;
    let slow_request = a.hook("late");
    secs(1).await;
    let mut last = unknown();
    for _ in 0..8 {
        [last] = a.segment(["on time"]).await;
    }
    let late = a.commit(slow_request).await;
    a.segment(["with the late one"]).await;
    let b = a.beside("b").await;

    let manifest = format!("{TODAY}_manifest.json");
    for wrong in ["{", r#"{"format":1,"last_seq":1,"segments":1,"min_id":"0","max_id":"0"}"#] {
        b.blob.plant(&manifest, wrong);
        assert_eq!(b.body(late).await.unwrap(), "late");
    }
    b.blob.lose(&b.names()[7].index_key());
    assert_eq!(b.fetch(last).await.unwrap().unwrap().seq, None);
}

#[tokio::test(start_paused = true)]
async fn a_bad_object_is_a_named_error_with_and_without_the_catalogue() {
    use FormatError::*;
    type Change = fn(&mut Vec<u8>);
    let cases: [(&str, Change, FormatError); 5] = [
        (".seg", |object| object[40] ^= 1, CrcMismatch),
        (".seg", |object| object.truncate(100), Truncated),
        (".idx", |object| object[30] ^= 1, ShaMismatch),
        (".idx", |object| object[6] = 2, UnsupportedFormat),
        (".idx", Vec::clear, BadIndex),
    ];
    for (extension, change, reason) in cases {
        let a = Rig::start(config()).await;
        let [id] = a.segment(["body"]).await;
        let key = a.names()[0].key().replace(".seg", extension);
        a.tamper(&key, change);
        assert_eq!(a.defect(id).await, (key.clone(), reason));
        assert_eq!(a.beside("b").await.defect(id).await, (key, reason));
    }
}

#[tokio::test(start_paused = true)]
async fn a_swapped_lost_or_unreachable_object_is_an_error_and_never_another_body() {
    let rig = Rig::start(config()).await;
    let ([id], [_]) = (rig.segment(["one"]).await, rig.segment(["two"]).await);
    let (names, objects) = (rig.names(), rig.blob.objects());
    rig.blob.plant(&names[0].key(), objects[&names[1].key()].clone());
    assert_eq!(rig.defect(id).await, (names[0].key(), FormatError::IndexMismatch));
    rig.blob.lose(&names[0].key());
    assert_eq!(rig.defect(id).await, (names[0].key(), FormatError::Missing));
    rig.blob.plant(&names[0].index_key(), objects[&names[1].index_key()].clone());
    assert_eq!(rig.defect(id).await, (names[0].index_key(), FormatError::IndexMismatch));

    rig.blob.fail(down(BlobVerb::Get));
    assert!(matches!(rig.fetch(id).await, Err(ArchiveError::Bucket { .. })));
    let local = rig.accept("local").await;
    assert_eq!(rig.body(local).await.unwrap(), "local");
}
