//! The parts of dual mode that only a log in a bucket needs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use ankusa_actors::ports::sim::{BlobFault, SimBlob, SimCpu};
use ankusa_actors::ports::{BlobError, BlobVerb, Clock};
use ankusa_actors::queue::CommitAnswer;
use ankusa_blob::bucket_log::{BucketLog, BucketLogSettings};

use super::World;
use crate::common::{attention, secs};

/// Gives the next process a new client of the log in `bucket`.
fn connect(world: &mut World, bucket: &Arc<SimBlob>) {
    connect_with(world, bucket, world.bench.clock.clone());
}

fn connect_with(world: &mut World, bucket: &Arc<SimBlob>, clock: Arc<dyn Clock>) {
    let entropy = world.bench.entropy.clone();
    let cpu = Arc::new(SimCpu::busy_percent(0));
    let log = BucketLog::start(bucket.clone(), BucketLogSettings::default(), clock, cpu, entropy);
    let intake = world.bench.options.intake.as_mut().unwrap();
    (intake.log, intake.settings.verify_topic) = (Arc::new(log), false);
}

/// A node that has moved from a topic to a bucket, with one hook that it has not delivered.
async fn moved() -> (World, Arc<SimBlob>) {
    let (mut world, bucket) = (World::new().await, SimBlob::empty());
    world.set_sink_down(true);
    world.accept("from the topic").await;
    world.stop().await;
    connect(&mut world, &bucket);
    world.boot().await;
    (world, bucket)
}

#[tokio::test(start_paused = true)]
async fn a_node_moves_from_a_topic_to_a_bucket_and_back_with_its_backlog() {
    let (mut world, bucket) = moved().await;
    world.accept("from the bucket").await;
    world.lose_host(None).await;
    connect(&mut world, &bucket);
    world.boot().await;
    world.stop().await;
    let intake = world.bench.options.intake.as_mut().unwrap();
    intake.log = world.log.clone();
    world.boot().await;
    let logged: Vec<_> = world.logged().into_iter().map(|(_, body)| body).collect();
    assert_eq!(logged, ["from the topic", "from the bucket"]);
}

#[tokio::test(start_paused = true)]
async fn a_failing_trim_needs_attention_until_one_succeeds() {
    let (mut world, bucket) = (World::with_backups(false).await.0, SimBlob::empty());
    world.stop().await;
    connect(&mut world, &bucket);
    world.boot().await;
    secs(10).await;
    let is_listed = async || {
        attention(&world.admin()).await.iter().any(|item| item.kind == "intake_trim_failing")
    };
    bucket.fail(BlobFault::refuse(BlobVerb::List, BlobError::Deadline).until_healed());
    secs(70).await;
    assert!(is_listed().await);
    bucket.heal();
    secs(70).await;
    assert!(!is_listed().await);
}

#[tokio::test(start_paused = true)]
async fn an_idle_log_is_polled_rarely_until_it_grows_or_fails() {
    let (world, bucket) = moved().await;
    let requests_in = async |seconds| {
        bucket.take_journal();
        secs(seconds).await;
        bucket.take_journal().len()
    };
    secs(100).await;
    assert_eq!(requests_in(600).await, 240);
    world.accept("ends the idle time").await;
    assert!(requests_in(9).await >= 9);
    for phase in 0..5 {
        secs(30 + phase).await;
        bucket.fail(BlobFault::refuse(BlobVerb::GetRange, BlobError::Deadline).until_healed());
        secs(7).await;
        assert!(world.status().is_gate_open);
        secs(30 + phase).await;
        bucket.heal();
        secs(2).await;
        assert!(!world.status().is_gate_open);
    }
    secs(30).await;
    assert!(bucket.lose("intake/id"));
    secs(20).await;
    world.accept("in the new log").await;
}

#[tokio::test(start_paused = true)]
async fn the_first_hook_after_a_start_gets_time_for_its_spacer() {
    let (mut world, bucket) = moved().await;
    world.accept("before").await;
    secs(3).await;
    world.stop().await;
    connect(&mut world, &bucket);
    world.boot().await;
    // A create and its verification fit into the limit, and a third request does not.
    bucket.slow(Duration::from_millis(800));
    world.accept("first").await;
}

#[tokio::test(start_paused = true)]
async fn a_large_hook_gets_more_time_until_its_upload_succeeds() {
    let (world, bucket) = moved().await;
    world.accept("the first publish has its own limit").await;
    bucket.slow(Duration::from_millis(1_200));
    assert_eq!(world.send(&"x".repeat(300_000)).await, CommitAnswer::Unknown);
    world.settle().await;
    assert_eq!(world.status().pending.records, 0);
}

#[tokio::test(start_paused = true)]
async fn an_older_backup_misses_no_hook_after_the_log_has_lost_its_last_objects() {
    for (is_running, is_interrupted) in [(true, false), (false, false), (true, true), (false, true)]
    {
        let (mut world, bucket) = moved().await;
        for body in ["a", "b", "c", "d", "e", "f"] {
            world.accept(body).await;
        }
        secs(3).await;
        let older = world.checkpoint();
        let objects = bucket.keys().into_iter().filter(|key| key.contains("/records/"));
        objects.skip(1).for_each(|key| assert!(bucket.lose(&key)));
        if is_interrupted {
            let error = BlobError::Forbidden(String::new());
            let records = bucket
                .keys()
                .into_iter()
                .find_map(|key| Some(key.split_once("/records/")?.0.to_owned()));
            bucket.fail(
                BlobFault::refuse(BlobVerb::PutIfAbsent, error)
                    .until_healed()
                    .below(&records.unwrap()),
            );
            secs(if is_running { 10 } else { 0 }).await;
            world.stop().await;
            connect(&mut world, &bucket);
            world.try_boot().await.unwrap();
            assert!(world.status().is_gate_open);
            bucket.heal();
        } else if !is_running {
            world.stop().await;
            connect(&mut world, &bucket);
            world.boot().await;
        }
        secs(10).await;
        world.accept("later").await;
        world.lose_host(Some(&older)).await;
        connect(&mut world, &bucket);
        world.set_sink_down(false);
        world.boot().await;
        secs(600).await;
        assert!(world.delivered().contains(&"later".to_owned()), "{is_running} {is_interrupted}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_store_does_not_start_while_the_latest_manifest_is_unreadable() {
    for error in [Some(BlobError::Deadline), Some(BlobError::Forbidden(String::new())), None] {
        let ((mut world, backups), bucket) = (World::with_backups(false).await, SimBlob::empty());
        world.stop().await;
        connect(&mut world, &bucket);
        world.boot().await;
        secs(10).await;
        let older = world.checkpoint();
        world.lose_host(Some(&older)).await;
        connect(&mut world, &bucket);
        for key in backups.keys().iter().filter(|key| key.ends_with("manifest.json")) {
            match error.clone().map(|error| BlobFault::refuse(BlobVerb::GetRange, error)) {
                Some(fault) => backups.fail(fault.until_healed().below(key)),
                None => assert!(backups.damage(key, 0)),
            }
        }
        let Err(failure) = world.try_boot().await else { panic!("the node started") };
        assert!(failure.to_string().contains("make that manifest readable"), "{failure}");
    }
}

#[tokio::test(start_paused = true)]
async fn hooks_are_acknowledged_and_survive_the_host_after_the_writer_has_panicked() {
    struct PanicsOnce(AtomicBool);

    impl Clock for PanicsOnce {
        fn now_ms(&self) -> u64 {
            assert!(!self.0.swap(false, SeqCst), "told to panic");
            crate::common::EPOCH_MS
        }
    }

    let ((mut world, bucket), clock) = (moved().await, Arc::new(PanicsOnce(false.into())));
    world.stop().await;
    connect_with(&mut world, &bucket, clock.clone());
    world.boot().await;
    clock.0.store(true, SeqCst);
    assert_eq!(world.send("during").await, CommitAnswer::Unknown);
    world.settle().await;
    world.accept("later").await;
    world.lose_host(None).await;
    world.set_sink_down(false);
    world.boot().await;
    secs(600).await;
    let mut delivered = world.delivered();
    delivered.sort();
    assert_eq!(delivered, ["during", "from the topic", "later"]);
}
