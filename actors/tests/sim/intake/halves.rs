//! The two halves of a commit: when the ack is sent, and what happens after either fails.

use std::time::Duration;

use ankusa_actors::model::failure::FailureClass::{IoError, NoSpace};
use ankusa_actors::model::ids::Seq;
use ankusa_actors::ports::sim::{Fault, LogFault, SimOp};
use ankusa_actors::ports::{IntakeClass, Lane};
use ankusa_actors::queue::CommitAnswer::{Committed, Duplicate, Unknown};
use tokio::time::Instant;

use super::{PENDING, World, numbered};
use crate::common::{millis, secs};

const MS: fn(u64) -> Duration = Duration::from_millis;

#[tokio::test(start_paused = true)]
async fn a_hook_and_its_duplicate_are_acked_after_the_slower_half() {
    for (fsync_ms, publish_ms) in [(300, 500), (500, 300)] {
        let world = World::new().await;
        world.bench.disk.slow(SimOp::Sync, MS(fsync_ms));
        world.log.set_latency(MS(publish_ms));
        let hook = world.hook("key+first");
        let id = hook.envelope.id;
        let first = world.bench.sending(world.node(), hook);
        let same_group = world.sending("key+second");
        millis(400).await;
        let later = world.sending("key+third");
        millis(90).await;
        assert!(![&first, &same_group, &later].iter().any(|client| client.is_finished()));
        // The halves overlap: their sum would be 800 ms.
        millis(20).await;
        assert!([&first, &same_group, &later].iter().all(|client| client.is_finished()));
        assert_eq!(first.await.unwrap(), Committed(Seq(1)));
        assert_eq!([same_group.await.unwrap(), later.await.unwrap()], [Duplicate(id); 2]);
        assert_eq!(world.logged(), numbered(&["key+first"]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_publish_delays_neither_later_groups_nor_deliveries() {
    let world = World::new().await;
    // Longer than `batcher.stall_ms`.
    world.log.fail_once(LogFault::Slow(MS(1_900)));
    let slow = world.sending("slow");
    millis(1_500).await;
    world.accept("next").await;
    millis(100).await;
    assert!(!slow.is_finished());
    assert_eq!(world.delivered(), ["slow", "next"]);
    assert_eq!(slow.await.unwrap(), Committed(Seq(1)));
}

#[tokio::test(start_paused = true)]
async fn a_hook_with_a_failed_half_gets_no_response_and_is_completed_under_its_seq() {
    let local_faults = [
        None,
        Some(Fault::refuse(SimOp::Apply, IoError).on(Lane::Commit)),
        Some(Fault::apply_landed(IoError).on(Lane::Commit)),
        Some(Fault::apply_logged_unseen(IoError).on(Lane::Commit)),
        Some(Fault::refuse(SimOp::Sync, IoError)),
        Some(Fault::sync_landed(IoError)),
        Some(Fault::sync_drops_pages(IoError)),
        // The fence and the second write fail too.
        Some(Fault::refuse(SimOp::Sync, IoError).times(3)),
    ];
    let log_faults = [
        None,
        Some(LogFault::Reject(IntakeClass::Throttled)),
        Some(LogFault::ResponseLost),
        Some(LogFault::Partial),
        Some(LogFault::Hang),
        Some(LogFault::Late),
    ];
    let cases = local_faults.into_iter().flat_map(|local| log_faults.map(|log| (local, log)));
    for (local, log) in cases.skip(1) {
        let (world, case) = (World::new().await, format!("{local:?}, {log:?}"));
        local.into_iter().for_each(|fault| world.bench.disk.fail(fault));
        log.into_iter().for_each(|fault| world.log.fail_once(fault));
        for client in [world.sending("key+a"), world.sending("b")] {
            assert_eq!(client.await.unwrap(), Unknown, "{case}");
        }
        world.settle().await;
        secs(1).await;
        assert_eq!(world.logged(), numbered(&["key+a", "b"]), "{case}");
        assert_eq!(world.delivered(), ["key+a", "b"], "{case}");
        let reconciled =
            ["half: Local, records: 2", "half: Log, records: 2"].map(|it| world.events(it));
        assert_eq!(reconciled, [local.is_some(), log.is_some()].map(usize::from), "{case}");
        let id = world.sink.accepted.lock().unwrap()[0].0;
        assert_eq!(world.send("key+retry").await, Duplicate(id), "{case}");
        assert_eq!(world.send("c").await, Committed(Seq(3)), "{case}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_of_a_carried_hook_gets_503_until_the_log_has_the_hook() {
    let world = World::new().await;
    world.log.fail_until_healed(LogFault::Hang);
    let started = Instant::now();
    let (first, waiting) = (world.sending("key+first"), world.sending("key+waiting"));
    assert_eq!([first.await.unwrap(), waiting.await.unwrap()], [Unknown; 2]);
    assert_eq!(started.elapsed().as_secs(), 2, "publish_timeout_ms, in virtual time");
    assert_eq!(world.send("key+early").await, PENDING);
    // A new Writer knows no recent keys.
    assert!(world.node().addresses().board.crash("writer"));
    secs(1).await;
    assert_eq!(world.send("key+after a crash").await, PENDING);
    world.heal().await;
    assert!(matches!(world.send("key+late").await, Duplicate(_)));
    assert_eq!(world.delivered(), ["key+first"]);
}

#[tokio::test(start_paused = true)]
async fn groups_in_flight_survive_a_crash_of_any_actor() {
    for child in ["writer", "syncer", "intake", "store"] {
        let world = World::new().await;
        world.bench.disk.slow(SimOp::Sync, MS(200));
        world.log.set_latency(MS(200));
        let mut clients = Vec::new();
        for body in ["a", "b", "c"] {
            clients.push(world.sending(body));
            millis(10).await;
        }
        assert!(world.node().addresses().board.crash(child));
        for client in clients {
            assert!(matches!(client.await.unwrap(), Committed(_) | Unknown), "{child}");
        }
        world.heal().await;
        world.accept("d").await;
        secs(1).await;
        assert_eq!(world.delivered(), ["a", "b", "c", "d"], "{child}");
        assert_eq!(world.logged(), numbered(&["a", "b", "c", "d"]), "{child}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_met_a_full_disk_is_written_once_there_is_space() {
    let world = World::new().await;
    world.lose_to_a_full_disk("carried").await;
    assert_eq!(world.send("rejected").await, crate::common::UNAVAILABLE);
    assert_eq!((world.status().pending.stuck, world.bench.stored()), (1, vec![]));
    let reopens = world.node().addresses().store.state().generation;
    secs(60).await;
    assert_eq!(world.node().addresses().store.state().generation, reopens, "no futile writes");
    world.heal().await;
    assert_eq!(world.delivered(), ["carried"]);
}

impl World {
    /// Leaves a hook that is only in the log, and a store that is open but has too little space for it.
    pub(super) async fn lose_to_a_full_disk(&self, body: &str) {
        let floor = self.node().addresses().store.state().limits.min_free_bytes;
        self.bench.disk.slow(SimOp::Sync, MS(10));
        self.bench.disk.fail(Fault::refuse(SimOp::Sync, NoSpace));
        let client = self.sending(body);
        millis(5).await;
        self.bench.disk.resize(floor / 4, 1 << 41);
        assert_eq!(client.await.unwrap(), Unknown);
        secs(30).await;
        let store = self.node().addresses().store.state();
        assert!(
            store.open && !store.accepting && self.node().addresses().ledger.is_clean(),
            "{store:?}"
        );
    }
}
