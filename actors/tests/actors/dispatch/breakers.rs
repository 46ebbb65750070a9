//! Circuit breakers: opening, probing and closing.

use std::time::Duration;

use ankusa_actors::dispatch::RetryStep;
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::http_answer::status_reason;
use ankusa_actors::ports::Outcome;

use crate::dispatch::world::{REFUSED, World, millis, rest, retry, secs, stop};

#[tokio::test(start_paused = true)]
async fn an_open_breaker_probes_with_backoff_and_its_rows_use_no_attempts() {
    let mut world = World::new(&[1]);
    world.dispatch.concurrency = 1;
    world.dispatch.retry.jitter = false;
    let node = world.start().await;
    world.probe().script.answer_otherwise(retry(REFUSED));
    world.send_many(&node, 0, "acme", 20).await;
    millis(900).await;
    assert_eq!(world.snapshot(&node).breakers_open, 1);
    assert_eq!((world.count(Field::Pending), world.count(Field::Scheduled)), (19, 1));
    assert_eq!(world.count(Field::Inflight), 0);
    world.is_sound();

    // The first retry finds that enough hooks are waiting to open the breaker.
    secs(100).await;
    let probes = [0, 100, 1_100, 3_100, 7_100, 15_100, 31_100, 61_100, 91_100];
    assert_eq!(world.probe().times(), probes);
    let attempts: Vec<_> = world.rows().into_iter().map(|row| row.attempts).collect();
    assert_eq!(attempts, [vec![2], vec![0; 19]].concat());
    world.is_sound();

    world.probe().script.answer_otherwise(Outcome::Ok);
    secs(400).await;
    assert_eq!((world.hooks(), world.snapshot(&node).breakers_open), (0, 0));
    let last: Vec<u64> = world.probe().times().into_iter().skip(probes.len()).collect();
    assert_eq!((last.len(), last[0], last[19]), (20, 121_100, 121_100));
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_permanent_answer_does_not_count_and_closes() {
    let mut world = World::new(&[1]);
    world.dispatch.concurrency = 1;
    world.dispatch.breaker_failures = 2;
    let node = world.start().await;
    let no = || Outcome::Permanent("no".to_owned());
    world.probe().script.answer([no(), no(), no(), retry("a"), no(), retry("b"), no()]);
    world.send_many(&node, 0, "acme", 9).await;
    millis(400).await;
    assert_eq!((world.probe().attempts().len(), world.snapshot(&node).breakers_open), (6, 1));
    secs(40).await;
    assert_eq!((world.count(Field::Dead), world.snapshot(&node).breakers_open), (5, 0));
    assert_eq!((world.probe().attempts().len(), world.hooks()), (11, 5));
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn only_the_failing_sink_is_paused() {
    let world = World::new(&[2]);
    let node = world.start().await;
    world.probes[0].script.answer_otherwise(retry("down"));
    world.send_many(&node, 0, "acme", 500).await;
    secs(1).await;
    let asked = |ix: usize| world.probes[ix].attempts().len();
    assert_eq!((asked(0) < 50, asked(1)), (true, 500));
    assert_eq!(world.hooks(), 500);
    world.is_sound();
    world.probes[0].script.answer_otherwise(Outcome::Ok);
    secs(700).await;
    assert_eq!(world.hooks(), 0);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_failure_of_unknown_cause_a_new_hook_probes_before_the_backlog() {
    let mut world = World::new(&[1]);
    world.dispatch.breaker_failures = 1;
    let node = world.start().await;
    world.probe().script.answer([retry("down")]);
    world.send(&node, "first").await;
    millis(200).await;
    world.send(&node, "late").await;
    millis(200).await;
    assert_eq!(world.probe().asked(), ["0 first #1"]);
    world.is_sound();
    rest().await;
    assert_eq!(world.probe().asked(), ["0 first #1", "500 late #1", "500 first #2"]);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn while_the_probe_runs_the_others_wait_for_it() {
    let mut world = World::new(&[1]);
    world.dispatch.breaker_failures = 1;
    let node = world.start().await;
    world.probe().script.answer(vec![retry("down"); 3]);
    world.send_many(&node, 0, "acme", 3).await;
    millis(500).await;
    world.probe().script.slow(Duration::from_secs(10));
    secs(5).await;
    assert_eq!(world.probe().attempts().len(), 4, "three failures and the probe");
    assert_eq!(world.snapshot(&node).claimed, 1);
    secs(6).await;
    assert_eq!(world.probe().times(), [0, 0, 0, 1_000, 11_000, 11_000]);
    rest().await;
    assert_eq!(world.hooks(), 0);
    world.is_sound();
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_closes_every_breaker_and_the_backlog_goes_first() {
    let mut world = World::new(&[1]);
    world.dispatch.breaker_failures = 1;
    world.dispatch.concurrency = 1;
    let node = world.start().await;
    world.probe().script.answer([retry("down")]);
    world.send_many(&node, 0, "acme", 3).await;
    millis(200).await;
    assert!(node.addresses().board.crash("dispatch"));
    millis(100).await;
    world.send(&node, "new").await;
    millis(100).await;
    assert_eq!(
        world.probe().attempts(),
        ["acme0 #1", "acme0 #2", "acme1 #1", "acme2 #1", "new #1"]
    );
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn every_transition_emits_an_event() {
    let mut world = World::new(&[1]);
    world.dispatch.breaker_failures = 2;
    let node = world.start().await;
    world.probe().script.answer([retry("a"), retry("b"), retry("c")]);
    world.send_many(&node, 0, "acme", 2).await;
    secs(100).await;
    let mut told = world.events.lines();
    told.retain(|line| line.starts_with("BreakerMoved"));
    let moved = |state| format!("BreakerMoved {{ sink: \"http\", state: \"{state}\" }}");
    assert_eq!(told, ["open", "half_open", "open", "half_open", "closed"].map(moved));
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn poison_hooks_do_not_delay_a_good_hook() {
    for (poison, quiet_s, is_open) in
        [(1, 3, false), (1, 600, false), (8, 3, true), (1_000, 600, true)]
    {
        let world = World::new(&[1]);
        *world.probe().poison.lock().unwrap() = Some(retry(&status_reason(500)));
        let node = world.start().await;
        world.send_many(&node, 0, "poison", poison).await;
        secs(quiet_s).await;
        assert_eq!(world.snapshot(&node).breakers_open, usize::from(is_open), "{poison}");
        world.send_to(&node, 0, "poison", "good").await;
        millis(100).await;
        let good = world.probe().attempts().contains(&"good #1".to_owned());
        assert!(good, "behind {poison} poison hooks, after {quiet_s} s");
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_probe_that_hangs_on_a_poison_hook_does_not_delay_a_good_hook() {
    let world = World::new(&[1]);
    *world.probe().poison.lock().unwrap() = Some(retry(&status_reason(500)));
    let node = world.start().await;
    world.send_many(&node, 0, "poison", 5).await;
    millis(500).await;
    world.probe().script.slow(Duration::from_secs(20));
    secs(2).await;
    world.send(&node, "good").await;
    millis(100).await;
    assert_eq!(world.probe().asked()[5..], ["1000 poison4 #2", "2500 good #1"]);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_retry_or_a_restart_a_queued_hook_passes_one_that_keeps_getting_503() {
    for is_restart in [false, true] {
        let mut world = World::new(&[1]);
        world.dispatch.concurrency = 1;
        world.dispatch.retry.jitter = false;
        *world.probe().poison.lock().unwrap() = Some(retry(&status_reason(503)));
        world.probe().script.answer_otherwise(retry(REFUSED));
        let node = world.start().await;
        world.send_all(&node, &["poison", "good"]).await;
        secs(30).await;

        world.probe().script.answer_otherwise(Outcome::Ok);
        if is_restart {
            assert!(node.addresses().board.crash("dispatch"));
        } else {
            let step = RetryStep::of(Selection::of_source("s0"));
            node.addresses().dispatch.retry(step).await.unwrap();
        }
        secs(2).await;
        assert_eq!(world.hooks(), 1, "{:?}", world.probe().asked());
        world.is_sound();
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_only_waiting_hook_gets_no_second_probe_after_a_503() {
    let mut world = World::new(&[1]);
    world.dispatch.retry.jitter = false;
    world.probe().script.answer_otherwise(retry(&status_reason(503)));
    let node = world.start().await;
    world.send(&node, "only").await;
    secs(4).await;
    assert_eq!(world.probe().times(), [0, 100, 300, 700, 1_500, 3_100]);
    stop(node).await;
}
