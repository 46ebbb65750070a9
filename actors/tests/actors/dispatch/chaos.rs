//! Seeded combinations of all faults: sinks that fail, hang and panic, crashes, and store failures. Afterwards every
//! acked hook is delivered or dead-lettered, and the store's invariants hold.

use std::collections::BTreeSet;
use std::time::Duration;

use ankusa_actors::model::counters::Field;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::node::Node;
use ankusa_actors::ports::sim::{Fault, SimEntropy, SimOp};
use ankusa_actors::ports::{Entropy, Lane, Outcome};
use ankusa_actors::queue::CommitAnswer;

use crate::common::harsh::Harshness;
use crate::dispatch::world::{HTTP, World, for_each_seed, millis, retry, secs, stop};

/// Returns a random number below `n`.
fn draw(chance: &SimEntropy, n: usize) -> usize {
    usize::try_from(chance.bits() % u128::try_from(n).unwrap()).unwrap()
}

fn draw_ms(chance: &SimEntropy, n: usize) -> u64 {
    u64::try_from(draw(chance, n)).unwrap()
}

fn outcome(chance: &SimEntropy) -> Outcome {
    match draw(chance, 10) {
        0..=5 => Outcome::Ok,
        6 => Outcome::Permanent("no".to_owned()),
        7 => Outcome::RetryAfter { ms: draw_ms(chance, 5_000), reason: "later".to_owned() },
        _ => retry("busy"),
    }
}

fn fault(chance: &SimEntropy) -> Fault {
    let class = FailureClass::IoError;
    let fault = match draw(chance, 5) {
        0 => Fault::refuse(SimOp::Apply, class),
        1 => Fault::refuse(SimOp::Apply, class).until_reopened(),
        2 => Fault::apply_logged_unseen(class),
        3 => Fault::apply_landed(class),
        _ => return Fault::refuse(SimOp::Read, class),
    };
    let after = u32::try_from(draw(chance, 6)).unwrap();
    fault.on(Lane::Background).after(after)
}

/// The bodies of the hooks that were not rejected.
#[derive(Default)]
struct SentHooks {
    acked: Vec<String>,
    /// Their fence has outlasted its deadline, so they got no response, and may be delivered.
    unanswered: Vec<String>,
}

async fn step(world: &World, node: &Node, chance: &SimEntropy, sent: &mut SentHooks) {
    match draw(chance, 20) {
        0..=9 => {
            let (source, tenant) = (draw(chance, 2), ["a", "b", "c"][draw(chance, 3)]);
            let body = format!("h{}", chance.bits());
            match world.try_send_to(node, source, tenant, &body).await {
                CommitAnswer::Committed(_) => sent.acked.push(body),
                CommitAnswer::Unknown => sent.unanswered.push(body),
                CommitAnswer::Duplicate(_) | CommitAnswer::Refused(_) => {}
            }
        }
        10..=12 => millis(draw_ms(chance, 3_000)).await,
        13 => world.disk.fail(fault(chance)),
        14 => {
            node.addresses().board.crash("dispatch");
        }
        15 => {
            let probe = &world.probes[draw(chance, 3)];
            probe.script.slow(Duration::from_millis(draw_ms(chance, 3) * 2_000));
        }
        16 => {
            if let Some(body) = sent.acked.last() {
                world.probes[draw(chance, 3)].panic_at(body);
            }
        }
        17 => world.disk.slow(SimOp::Apply, Duration::from_millis(draw_ms(chance, 30))),
        18 => world.disk.slow(SimOp::Read, Duration::from_millis(draw_ms(chance, 5))),
        _ => world.clock.step_ms(i64::try_from(draw(chance, 4_000)).unwrap() - 2_000),
    }
}

/// Runs one seed, and kills the process halfway through.
async fn live(seed: u64) {
    let chance = SimEntropy::seeded(seed);
    let sources = [vec![HTTP], vec![HTTP, HTTP]];
    let mut world = World::new(&[1, 2]);
    world.dispatch.max_inflight = 1 + draw(&chance, 40);
    world.dispatch.concurrency = 1 + draw(&chance, 8);
    world.dispatch.batch = 1 + draw(&chance, 20);
    world.dispatch.attempt_timeout_ms = 3_000;
    world.dispatch.breaker_open_ms = 2_000;
    world.dispatch.breaker_max_open_ms = 4_000;
    world.dispatch.retry.max_ms = 2_000;
    world.roles.storage = draw(&chance, 2) == 0;
    let mut sent = SentHooks::default();
    let (mut delivered, mut lives) = (BTreeSet::new(), Vec::new());
    for life in 0..3 {
        world = world.next_life(&sources);
        for probe in &world.probes {
            probe.script.answer(std::iter::repeat_with(|| outcome(&chance)).take(60));
        }
        let node = world.start().await;
        let mut harshness = Harshness::of(seed * 3 + life);
        for _ in 0..80 {
            harshness.disturb(&world.disk, 10);
            step(&world, &node, &chance, &mut sent).await;
        }
        harshness.heal(&world.disk);
        if draw(&chance, 2) == 0 {
            world.kill();
        } else {
            world.cut_power();
        }
        let attempts = world.probes.iter().flat_map(|probe| probe.attempts());
        delivered.extend(attempts.map(|line| line.split(' ').next().unwrap().to_owned()));
        lives.push(node);
    }
    world = world.next_life(&sources);
    let node = world.start().await;
    secs(300).await;
    world.is_sound();
    assert_eq!(world.count(Field::Inflight), 0);
    assert_eq!((world.count(Field::Pending), world.count(Field::Scheduled)), (0, 0));
    let attempts = world.probes.iter().flat_map(|probe| probe.attempts());
    delivered.extend(attempts.map(|line| line.split(' ').next().unwrap().to_owned()));
    let missing: Vec<_> = sent.acked.iter().filter(|body| !delivered.contains(*body)).collect();
    assert!(missing.is_empty(), "never attempted: {missing:?}");
    let is_rejected =
        |body: &&String| !sent.acked.contains(body) && !sent.unanswered.contains(body);
    let rejected: Vec<_> = delivered.iter().filter(is_rejected).collect();
    assert!(rejected.is_empty(), "rejected, but attempted: {rejected:?}");
    let index: BTreeSet<char> = world.index().chars().collect();
    assert!(index.is_subset(&BTreeSet::from(['a', 'x', 'X'])), "{index:?}");
    stop(node).await;
}

#[test]
fn whatever_happens_every_acked_hook_is_attempted_and_the_store_is_sound() {
    for_each_seed(live);
}
