//! Generates the failures that must not page, and then one real fault among them.

use ankusa_actors::health::Severity;

use super::ledger::Mood;
use super::world::{SECRETS, SOURCES, Setup, World, hook, respond};
use super::{SEEDS, for_each_seed, restart};
use crate::common::seeds;
use crate::simulation::Chance;

const LATE_AFTER_S: u64 = 300;

/// A late backlog pages after a minute, which the monitor may begin to count 15 seconds late.
const BACKLOG_GRACE_S: u64 = 75;

/// The source whose queue a developer's laptop reads.
const LAPTOP: &str = SOURCES[2];

/// The real faults, and the kind of the item that pages for each.
const FAULTS: [(&str, &str); 5] = [
    ("quarantined", "quarantined_hooks"),
    ("refused", "source_rejecting"),
    ("wrong path", "path_rejecting"),
    ("rejected", "dead_letters"),
    ("failed", "sinks_late"),
];

async fn harmless_failure(world: &mut World, chance: &mut Chance) {
    let source = chance.pick(&SOURCES);
    match chance.below(3) {
        0 => {
            world.send(source, None);
            world.advance(1).await;
            world.scan(source, chance).await;
        }
        1 => {
            let is_permanent = chance.one_in(2);
            for _ in 0..chance.pick(&[1, 1, 12]) {
                world.send_test(source, is_permanent).await;
            }
        }
        _ => {
            world.ledger.count("laptop", "the laptop fails");
            world
                .ledger
                .set_mood(LAPTOP, chance.pick(&[Mood::Rejects, Mood::Fails, Mood::Returns]));
            (0..chance.pick(&[1, 12])).for_each(|_| world.send(LAPTOP, None));
        }
    }
}

/// Makes one hook of the provider fail. Returns the seconds after which that must page.
async fn real_fault(world: &mut World, fault: &'static str) -> u64 {
    world.ledger.count(fault, &format!("a real hook is {fault}"));
    let source = if fault == "refused" { SOURCES[1] } else { SOURCES[0] };
    let has_wrong_secret = matches!(fault, "quarantined" | "refused");
    let mut head = hook(source, "real", SECRETS[usize::from(has_wrong_secret)]);
    match fault {
        "wrong path" => head.path = format!("/{source}"),
        "rejected" => world.ledger.set_mood(source, Mood::Rejects),
        "failed" => world.ledger.set_mood(source, Mood::Fails),
        _ => {}
    }
    respond(world.addresses(), head, "real").await;
    LATE_AFTER_S + if fault == "failed" { BACKLOG_GRACE_S } else { 1 }
}

#[test]
fn strangers_test_hooks_and_laptops_neither_page_nor_delay_the_page_for_a_real_fault() {
    let counts = for_each_seed(async |chance| {
        let mut world = World::start(Setup {
            late_after_s: LATE_AFTER_S,
            critical_from: 1,
            verifies: true,
            retries_forever: true,
            expire_after_ms: Some(7 * 86_400_000),
            ..Setup::PLAIN
        })
        .await;
        world.forbidden = Some(Severity::Critical);
        SOURCES.iter().for_each(|source| world.send(source, None));
        world.advance(5).await;

        for _ in 0..3 + chance.below(4) {
            harmless_failure(&mut world, chance).await;
            world.advance(chance.pick(&[5, 30])).await;
            if chance.one_in(5) {
                world.write_back().await;
                restart(&mut world, chance).await;
            }
        }
        world.advance(LATE_AFTER_S + BACKLOG_GRACE_S).await;

        world.forbidden = None;
        let (fault, kind) = chance.pick(&FAULTS);
        let due_s = real_fault(&mut world, fault).await;
        for _ in 0..2 {
            harmless_failure(&mut world, chance).await;
        }
        world.advance(due_s).await;

        let items = world.read().await;
        if !items.iter().any(|item| item.kind == kind && item.severity == Severity::Critical) {
            world.ledger.object(format!("{kind} does not page: {items:#?}"));
        }
        world
    });
    if seeds::is_full(SEEDS) {
        for case in
            FAULTS.map(|(fault, _)| fault).into_iter().chain(["scan", "test hook", "laptop"])
        {
            assert!(counts.contains_key(case), "no run had the case {case}");
        }
    }
}
