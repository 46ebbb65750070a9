//! Replay of dead letters: only the selected ones, each once, and in their lanes.

use std::time::Duration;

use ankusa_actors::dispatch::{ReplayChunk, ReplayCursor, ReplayStep};
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::counters::Field;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::keys::{DeliveryKey, HookKey};
use ankusa_actors::model::reason::ReasonClass;
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::{Fault, SimOp};
use ankusa_actors::ports::{Lane, Outcome};

use crate::dispatch::lanes::{by_source, is_empty};
use crate::dispatch::world::{EPOCH_MS, HTTP, World, millis, rest, secs, stop};

fn never() -> Outcome {
    Outcome::Permanent("410".to_owned())
}

/// Starts a node with `count` dead letters (`acme0`, `acme1`, ...). Its sink accepts all later attempts.
async fn with_dead(world: &World, count: usize) -> Node {
    let node = world.start().await;
    world.probe().script.answer((0..count).map(|_| never()));
    world.send_many(&node, 0, "acme", count).await;
    rest().await;
    assert_eq!(world.count(Field::Dead), i64::try_from(count).unwrap());
    node
}

/// Runs a replay to completion, round-tripping every cursor through its text form.
async fn replay(node: &Node, filter: Selection) -> Vec<ReplayChunk> {
    let (mut step, mut chunks) = (ReplayStep::of(filter), Vec::new());
    loop {
        let chunk = node.addresses().dispatch.replay(step.clone()).await.unwrap();
        chunks.push(chunk.clone());
        assert!(chunks.len() < 10, "it does not end");
        let Some(next) = chunk.next else { return chunks };
        step.cursor = Some(next.to_string().parse().unwrap());
        millis(100).await;
    }
}

fn moved(chunks: &[ReplayChunk]) -> Vec<u64> {
    chunks.iter().map(|chunk| chunk.counts.revived()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_dead_letter_is_delivered_as_the_hook_it_was_with_the_id_of_the_replay() {
    let world = World::new(&[1]);
    let node = with_dead(&world, 1).await;
    let chunks = replay(&node, Selection::default()).await;
    world.is_sound();
    millis(5).await;
    let [first, again] = &world.probe().script.deliveries()[..] else { panic!("not twice") };
    assert_eq!((again.envelope.id, again.attempt), (first.envelope.id, 1));
    assert_eq!(
        (&first.replay_id, &again.replay_id),
        (&None, &chunks[0].replay_id.map(|id| id.to_string()))
    );
    rest().await;
    is_empty(&world);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_live_hook_overtakes_the_replayed_ones_that_wait_for_its_sink() {
    let mut world = World::new(&[1]);
    world.dispatch.sink_concurrency = Some(1);
    let node = with_dead(&world, 3).await;
    world.probe().script.slow(Duration::from_millis(500));
    replay(&node, Selection::default()).await;
    millis(100).await;
    world.send(&node, "live").await;
    rest().await;
    assert_eq!(world.probe().attempts()[3..], ["acme0 #1", "live #1", "acme1 #1", "acme2 #1"]);
    is_empty(&world);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn only_what_the_filter_takes_is_replayed() {
    let (all, text) = (Selection::default, |text: &str| Some(text.to_owned()));
    for (filter, expected) in [
        (Selection { tenant_id: text("blue"), ..all() }, "b"),
        (Selection { tenant_id: text("nobody"), ..all() }, ""),
        (Selection { source_id: text("s1"), ..all() }, "c"),
        (Selection { since_ms: Some(EPOCH_MS + 500), ..all() }, "bc"),
        (Selection { until_ms: Some(EPOCH_MS + 500), ..all() }, "a"),
        (Selection { reason: Some(ReasonClass::Timeout.as_str()), ..all() }, ""),
        (all(), "abc"),
    ] {
        let world = World::new(&[1, 1]);
        let node = world.start().await;
        for (source, tenant, body) in [(0, "acme", "a"), (0, "blue", "b"), (1, "acme", "c")] {
            world.probes[source].script.answer([never()]);
            world.send_to(&node, source, tenant, body).await;
            secs(1).await;
        }
        replay(&node, filter.clone()).await;
        rest().await;
        let seen = world.probes.iter().flat_map(|probe| probe.script.deliveries());
        let again = seen.filter(|delivery| delivery.replay_id.is_some());
        let bodies: String = again.map(|again| char::from(again.envelope.body[0])).collect();
        assert_eq!((bodies.as_str(), world.hooks()), (expected, 3 - expected.len()), "{filter:?}");
        world.is_sound();
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_ends_although_its_rows_die_again_even_behind_a_clock_that_was_set_back() {
    for back_ms in [0, 3_600_000] {
        let world = World::new(&[1]);
        let node = with_dead(&world, 1_100).await;
        world.clock.step_ms(3_600_000);
        world.probe().script.answer([never()]);
        world.send(&node, "an hour later").await;
        secs(1).await;
        stop(node).await;
        world.clock.step_ms(-back_ms);
        let next = world.next_life(&[vec![HTTP]]);
        next.probe().script.answer_otherwise(never());
        let node = next.start().await;
        let chunks = replay(&node, Selection::default()).await;
        rest().await;
        assert!(chunks.iter().all(|chunk| chunk.replay_id == chunks[0].replay_id));
        assert_eq!((next.probe().asked().len(), next.count(Field::Dead)), (1_101, 1_101));
        next.is_sound();
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_dead_of_a_lane_are_replayed_in_order_and_one_at_a_time() {
    let world = by_source();
    let node = with_dead(&world, 600).await;
    world.probe().script.slow(Duration::from_millis(1));
    assert_eq!(moved(&replay(&node, Selection::default()).await), [500, 100]);
    rest().await;
    let attempts = world.probe().attempts();
    assert_eq!(attempts[600..], attempts[..600]);
    assert_eq!(world.probe().script.in_flight_max(), 1);
    is_empty(&world);
    stop(node).await;
}

#[tokio::test(start_paused = true)]
async fn a_replayed_row_waits_for_the_head_goes_before_the_members_and_promotes_the_next() {
    for outcome in [Outcome::Ok, never()] {
        let world = by_source();
        let node = with_dead(&world, 1).await;
        world.probe().script.slow(Duration::from_secs(2));
        world.probe().script.answer([Outcome::Ok, outcome]);
        world.send_all(&node, &["head", "member"]).await;
        secs(1).await;
        replay(&node, Selection::default()).await;
        assert_eq!((world.count(Field::Lanes), world.count(Field::LaneMembers)), (1, 2));
        world.is_sound();
        rest().await;
        assert_eq!(world.probe().attempts(), ["acme0 #1", "head #1", "acme0 #1", "member #1"]);
        assert_eq!(world.probe().script.in_flight_max(), 1);
        stop(node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_whose_write_failed_is_asked_for_again_and_delivers_once() {
    for fault in [
        Fault::refuse(SimOp::Apply, FailureClass::NoSpace),
        Fault::apply_logged_unseen(FailureClass::IoError),
        Fault::apply_landed(FailureClass::IoError),
    ] {
        for world in [World::new(&[1]), by_source()] {
            let node = with_dead(&world, 2).await;
            world.disk.fail(fault.on(Lane::Background));
            node.addresses().dispatch.replay(ReplayStep::default()).await.unwrap_err();
            rest().await;
            replay(&node, Selection::default()).await;
            rest().await;
            assert_eq!(world.probe().attempts()[2..], ["acme0 #1", "acme1 #1"], "{fault:?}");
            is_empty(&world);
            stop(node).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_cannot_be_read_is_skipped_and_stays() {
    let world = World::new(&[1]);
    let node = with_dead(&world, 3).await;
    let row = |seq| DeliveryKey { seq: Seq(seq), sink: 0 }.encode();
    let mut damage = Batch::default();
    damage.put(Cf::Deliveries, &row(1), b"no row");
    damage.delete(Cf::Deliveries, &row(2));
    damage.put(Cf::Hooks, &HookKey(Seq(3)).encode(), b"no hook");
    world.write(&node, damage).await;
    // The corrupt hook is detected when it is claimed; the keys of the missing row are deleted immediately.
    for expected in [(1, 2), (0, 2)] {
        let chunk = replay(&node, Selection::default()).await.remove(0);
        assert_eq!((chunk.counts.revived(), chunk.counts.skipped()), expected);
        rest().await;
        assert_eq!((world.count(Field::Dead), world.probe().asked().len()), (2, 3));
    }
    stop(node).await;
}

#[test]
fn only_a_whole_cursor_is_read() {
    let whole = "01890eb6-ac96-7000-8000-000000000000.9.8.7.0";
    assert_eq!(whole.parse::<ReplayCursor>().unwrap().to_string(), whole);
    for cut in 1..whole.len() {
        assert!(whole[..cut].parse::<ReplayCursor>().is_err(), "{cut}");
        assert!(whole[cut..].parse::<ReplayCursor>().is_err(), "{cut}");
    }
}
