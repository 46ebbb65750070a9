//! The order of writes, and the behaviour of opens, closes and probes.

use std::time::Duration;

use futures_util::FutureExt;

use super::{ABCDE, apply, open, pairs, puts, rows};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::ports::{Engine, Kv, Lane, OpenError, StoreStats};

pub async fn commits_land_in_the_order_they_were_handed_over(engine: &dyn Engine) {
    let kv = open(engine).await;
    let write = |value: &'static [u8]| apply(&*kv, puts(Cf::Default, &[(b"k", value)]));
    for _ in 0..20 {
        tokio::join!(write(b"1"), write(b"2"), write(b"3"), write(b"4"));
        assert_eq!(kv.get(Cf::Default, b"k").unwrap(), Some(b"4".to_vec()));
    }
}

pub async fn a_batch_lands_although_its_caller_gave_up(engine: &dyn Engine) {
    let kv = open(engine).await;
    let asked = kv.apply(puts(Cf::Default, &[(b"a", b"1")]), Lane::Commit);
    // The batch is submitted and may have completed. The next batch of its lane is applied after it.
    let _ = tokio::time::timeout(Duration::ZERO, asked).await;
    apply(&*kv, puts(Cf::Default, &[(b"b", b"2")])).await;
    assert_eq!(rows(&*kv, Cf::Default).await, pairs(&[(b"a", b"1"), (b"b", b"2")]));
}

pub async fn a_barrier_and_a_close_wait_for_abandoned_batches(engine: &dyn Engine) {
    fn abandon(kv: &dyn Kv, key: &[u8], lane: Lane) {
        // One poll submits the batch.
        let _ = kv.apply(puts(Cf::Default, &[(key, b"v")]), lane).now_or_never();
    }

    let mut kv = open(engine).await;
    for (round, lane) in [(0, Lane::Commit), (1, Lane::Background)] {
        abandon(&*kv, &[round, 0], lane);
        kv.barrier().await.unwrap();
        assert!(kv.get(Cf::Default, &[round, 0]).unwrap().is_some(), "{lane:?}");

        abandon(&*kv, &[round, 1], lane);
        engine.close(kv).await;
        kv = open(engine).await;
        assert!(kv.get(Cf::Default, &[round, 1]).unwrap().is_some(), "{lane:?}");
    }
}

pub async fn the_write_position_grows_with_batches_and_survives_a_reopen(engine: &dyn Engine) {
    let mut kv = open(engine).await;
    let mut position = kv.write_position().expect("the store reports its write position");
    for lane in [Lane::Commit, Lane::Background] {
        let mut deletion = Batch::default();
        deletion.delete(Cf::Index, b"a");
        for batch in [puts(Cf::Hooks, &ABCDE), deletion] {
            kv.apply(batch, lane).await.unwrap();
            let before = std::mem::replace(&mut position, kv.write_position().unwrap());
            assert!(position > before, "{position} after {before}");
        }

        kv.barrier().await.unwrap();
        assert_eq!(kv.write_position(), Some(position), "a barrier is not a write");

        // The second open finds an empty WAL.
        for _ in 0..2 {
            engine.close(kv).await;
            kv = open(engine).await;
            let before = std::mem::replace(&mut position, kv.write_position().unwrap());
            assert!(position >= before, "{position} after {before}, although nothing was lost");
        }
    }
}

pub async fn an_open_reports_a_clean_close(engine: &dyn Engine) {
    let kv = open(engine).await;
    apply(&*kv, puts(Cf::Hooks, &ABCDE)).await;
    engine.close(kv).await;
    let _kv = open(engine).await;
    assert!(engine.last_open().closed_cleanly);
}

pub async fn what_was_synced_is_there_after_a_reopen(engine: &dyn Engine) {
    let mut expected = Vec::new();
    for round in 0_u8..3 {
        let kv = open(engine).await;
        for cf in Cf::ALL {
            assert_eq!(rows(&*kv, cf).await, expected, "{}", cf.name());
        }
        let mut batch = Batch::default();
        for cf in Cf::ALL {
            batch.put(cf, &[round], b"v");
        }
        apply(&*kv, batch).await;
        kv.sync().await.unwrap();
        kv.sync().await.unwrap();
        engine.close(kv).await;
        expected.push((vec![round], b"v".to_vec()));
    }
}

pub async fn a_clean_close_loses_nothing(engine: &dyn Engine) {
    let kv = open(engine).await;
    apply(&*kv, puts(Cf::Hooks, &ABCDE)).await;
    kv.apply(puts(Cf::Index, &ABCDE), Lane::Background).await.unwrap();
    engine.close(kv).await;
    let kv = open(engine).await;
    assert_eq!(rows(&*kv, Cf::Hooks).await, pairs(&ABCDE));
    assert_eq!(rows(&*kv, Cf::Index).await, pairs(&ABCDE));
}

pub async fn there_is_one_open_at_a_time(engine: &dyn Engine) {
    let kv = open(engine).await;
    apply(&*kv, puts(Cf::Hooks, &ABCDE)).await;
    match engine.open().await {
        Ok(_second) => panic!("the store was opened twice"),
        Err(OpenError { class, .. }) => assert_eq!(class, FailureClass::Busy),
    }
    // The failed open did not affect the first one.
    assert_eq!(rows(&*kv, Cf::Hooks).await, pairs(&ABCDE));
    engine.close(kv).await;
    for _ in 0..3 {
        engine.close(open(engine).await).await;
    }
}

pub async fn the_statistics_count_rows(engine: &dyn Engine) {
    let kv = open(engine).await;
    let before = kv.stats().await.unwrap();
    assert_eq!((before.hooks, before.deliveries), (0, 0));
    apply(&*kv, puts(Cf::Hooks, &ABCDE)).await;
    apply(&*kv, puts(Cf::Deliveries, &ABCDE[..2])).await;
    let StoreStats { hooks, deliveries, disk_bytes, write_stopped, background_errors, .. } =
        kv.stats().await.unwrap();
    assert_eq!((hooks, deliveries, write_stopped, background_errors), (5, 2, false, 0));
    assert!(disk_bytes > before.disk_bytes);
}

pub async fn the_disk_can_be_probed_open_or_closed(engine: &dyn Engine) {
    engine.probe_disk().await.unwrap();
    let kv = open(engine).await;
    apply(&*kv, puts(Cf::Hooks, &ABCDE)).await;
    engine.probe_disk().await.unwrap();
    engine.close(kv).await;
    engine.probe_disk().await.unwrap();
    let kv = open(engine).await;
    assert_eq!(rows(&*kv, Cf::Hooks).await, pairs(&ABCDE));
}
