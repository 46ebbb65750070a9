//! The rejections that precede both halves: the gate and the limits.

use ankusa_actors::ports::IntakeClass;
use ankusa_actors::ports::sim::LogFault;
use ankusa_actors::queue::CommitAnswer::{Duplicate, Unknown};
use serde_json::json;

use super::{UNAVAILABLE, World, numbered};
use crate::common::{attention, millis, secs};

#[tokio::test(start_paused = true)]
async fn an_unreachable_log_opens_the_gate_and_fails_readiness_until_it_returns() {
    let world = World::new().await;
    world.accept("key+before").await;
    assert_eq!(json!(world.admin().ready().await)["intake"], "ok");
    world.log.stop();
    secs(2).await;
    assert_eq!(world.send("rejected").await, UNAVAILABLE);
    assert!(matches!(world.send("key+again").await, Duplicate(_)), "both halves hold it");
    let (is_ready, ready) = crate::common::readiness(&world.admin()).await;
    assert_eq!((is_ready, &ready["reasons"]), (false, &json!({"intake": "down"})));
    let expected = json!({
        "type": "kafka", "node": "node-a", "partition": 0, "offset": 0, "watermark": 1, "state": "down", "gate": "open",
        "pending": {"records": 0, "bytes": 0, "carried": 0, "stuck": 0}, "error": "unavailable: the log is down",
        "cluster_id": "sim", "topic_id": "1", "hold": null, "retention": "ok", "gaps": 0, "last_gap_at": null,
        "is_bypassed": false, "only_local_since_ms": null,
    });
    assert_eq!(json!(world.admin().wal().await)["intake"], expected);
    assert_eq!(json!(world.admin().status())["intake"], expected);

    world.log.heal();
    secs(2).await;
    assert!(world.admin().ready().await.is_ready());
    assert_eq!(world.status().error, None);
    world.accept("after").await;
    assert_eq!(world.logged(), numbered(&["key+before", "after"]));
}

#[tokio::test(start_paused = true)]
async fn consecutive_failures_open_the_gate_and_a_retry_closes_it() {
    let world = World::new().await;
    world.log.fail_until_healed(LogFault::Reject(IntakeClass::Unavailable));
    for body in ["a", "b", "c"] {
        assert_eq!(world.send(body).await, Unknown);
        secs(1).await;
    }
    for _ in 0..100 {
        assert_eq!(world.send("rejected").await, UNAVAILABLE);
        millis(300).await;
    }
    let pending = world.status().pending;
    assert_eq!((pending.records, pending.carried, pending.stuck), (3, 3, 3));
    let (is_ready, ready) = crate::common::readiness(&world.admin()).await;
    assert!(is_ready, "the log is reachable");
    assert_eq!(ready["reasons"], json!({"intake": "writes_failing"}));
    let is_reported =
        async || attention(&world.admin()).await.iter().any(|item| item.kind == "not_ready");
    assert!(is_reported().await);
    world.log.heal();
    millis(1_200).await;
    assert!(!is_reported().await);
    world.accept("d").await;
    secs(1).await;
    assert_eq!(world.logged(), numbered(&["a", "b", "c", "d"]));
    assert_eq!(world.delivered(), ["a", "b", "c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn after_permanent_errors_one_new_group_at_a_time_is_the_probe() {
    let world = World::with(|_, settings| settings.breaker_failures = 1).await;
    world.log.fail_until_healed(LogFault::Reject(IntakeClass::Permanent));
    assert_eq!(world.send("a").await, Unknown);
    assert_eq!(world.status().pending.stuck, 1);
    assert_eq!(world.send("too early").await, UNAVAILABLE);
    secs(1).await;
    assert_eq!(world.send("failed probe").await, Unknown);
    assert_eq!(world.send("too early again").await, UNAVAILABLE);
    world.log.heal();
    world.log.set_latency(std::time::Duration::from_millis(100));
    secs(1).await;
    let probe = world.sending("probe");
    millis(50).await;
    assert_eq!(world.send("during the probe").await, UNAVAILABLE);
    probe.await.unwrap();
    world.accept("b").await;
    assert_eq!(world.status().pending.records, 2, "a permanent error is retried after a minute");
    world.heal().await;
    assert_eq!(world.logged(), numbered(&["a", "failed probe", "probe", "b"]));
}

#[tokio::test(start_paused = true)]
async fn the_limits_reject_a_hook_before_either_half() {
    let large = "x".repeat(3_000);
    for (max_records, max_bytes) in [(2, usize::MAX), (usize::MAX, 7_000)] {
        let world = World::with(|_, settings| {
            (settings.max_pending_records, settings.max_pending_bytes) = (max_records, max_bytes);
            settings.max_record_bytes = 5_000;
        })
        .await;
        assert_eq!(world.send(&"x".repeat(4_000)).await, UNAVAILABLE);
        world.log.fail_until_healed(LogFault::Hang);
        let clients = [(); 3].map(|()| world.sending(&large));
        for (client, expected) in clients.into_iter().zip([Unknown, Unknown, UNAVAILABLE]) {
            assert_eq!(client.await.unwrap(), expected);
        }
        assert_eq!(world.send(&large).await, UNAVAILABLE);
        assert_eq!(["RecordTooLarge", "Backlog"].map(|reason| world.events(reason)), [1, 2]);
        world.heal().await;
        assert_eq!((world.logged().len(), world.delivered().len()), (2, 2));
        world.accept(&large).await;
    }
}
