//! Resends of many hooks: they share their reads and fsyncs, and still send each hook once and in order.

use ankusa_actors::model::ordering::OrderBy;
use ankusa_actors::sources::LaneRules;
use futures_util::future::join_all;

use super::*;

/// Sends groups of concurrent hooks. Returns their ids, oldest first.
async fn send_many(node: &Node, hooks: usize) -> Vec<HookId> {
    let mut ids = Vec::new();
    while ids.len() < hooks {
        ids.extend(
            join_all((0..100).map(|_| send(node, "other", "push", ""))).await.into_iter().flatten(),
        );
    }
    secs(5).await;
    ids.sort();
    ids
}

/// Resends every hook, and returns the hooks of the attempts that follow.
async fn resend_all(rig: &Rig, admin: &Admin) -> Vec<HookId> {
    let before = rig.sink.deliveries().len();
    let (job, _) =
        admin.start_job(&json!({"kind": "resend", "since": 0, "rate": 100_000})).await.unwrap();
    secs(10).await;

    let job = admin.job(job["id"].as_str().unwrap()).unwrap();
    let attempts = rig.sink.deliveries().split_off(before);
    assert_eq!([&job["state"], &job["moved"]], [&json!("done"), &json!(attempts.len())], "{job}");
    attempts.iter().map(|attempt| attempt.envelope.id).collect()
}

fn sorted(mut ids: Vec<HookId>) -> Vec<HookId> {
    ids.sort();
    ids
}

#[tokio::test(start_paused = true)]
async fn archived_and_local_hooks_share_their_reads_and_their_fsyncs() {
    let (mut rig, bucket) = (Rig::new(), SimBlob::empty());
    rig.bench.options.archive =
        Some(ArchiveSetup { blob: bucket.clone(), config: ArchiveConfig::default() });
    let (node, admin) = rig.start().await;
    let mut ids = send_many(&node, 400).await;
    node.addresses().archive.flush(&watch::Sender::default()).await.unwrap();
    ids.extend(send_many(&node, 200).await);

    bucket.take_journal();
    let syncs = rig.bench.disk.counts().syncs;
    assert_eq!(sorted(resend_all(&rig, &admin).await), ids);

    let reads = bucket.journal().into_iter().filter(|call| call.starts_with("get")).count();
    assert!((1..10).contains(&reads), "{:?}", bucket.journal());
    assert!(rig.bench.disk.counts().syncs - syncs < 30);
}

#[tokio::test(start_paused = true)]
async fn an_ordered_sink_gets_copies_and_dead_letters_in_the_order_of_their_hooks() {
    let mut rig = Rig::new();
    let lanes = LaneRules::new([Some(OrderBy::Source)]);
    let source =
        Source { sinks: vec![rig.sink.clone()], lanes, ..open_source("other", "beta", &[HTTP]) };
    rig.bench.sources = Arc::new([source].into_iter().collect());
    let (node, admin) = rig.start().await;

    let mut ids = Vec::new();
    for is_dead in [false, true, true, false, false, true] {
        rig.sink.answer([if is_dead { Outcome::Permanent("no".to_owned()) } else { Outcome::Ok }]);
        ids.extend(send(&node, "other", "push", "").await);
        secs(3).await;
    }
    rig.sink.slow(Duration::from_millis(100));
    assert_eq!(resend_all(&rig, &admin).await, ids);
}

#[tokio::test(start_paused = true)]
async fn a_job_with_more_matches_than_one_search_keeps_sends_each_once() {
    let rig = Rig::new();
    let (node, admin) = rig.start().await;
    let ids = send_many(&node, 21_000).await;
    assert_eq!(sorted(resend_all(&rig, &admin).await), ids);
}
