//! The properties of the health, on generated sequences.
//!
//! 1. Within five minutes of a refusal, a delay or a loss, an item names the source or sink. Only the answers to the three
//!    questions count, and not the rules that explain them.
//! 2. A run without faults has no critical item.
//! 3. The items count each owed hook once, and are critical from `critical_from` overdue hooks. See [`owed`].
//! 4. Strangers, test hooks and laptops never page, and do not delay the page for a real fault. See [`paging`].
//!
//! `ANKUSA_SEEDS=0..2000` runs a range of seeds, and `ANKUSA_SEED=7` runs one and prints its journal.
#![allow(clippy::print_stdout)]

mod debts;
mod ledger;
mod owed;
mod paging;
mod scenarios;
mod world;

use std::collections::BTreeMap;

use ankusa_actors::health::Severity;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::sim::{BlobFault, SimDisk};
use ankusa_actors::ports::{BlobError, BlobVerb};
use ankusa_actors::supervision::freeze;

use self::ledger::Mood;
use self::world::{SOURCES, Setup, World};
use crate::common::seeds;
use crate::simulation::Chance;

const SEEDS: u64 = 30;

/// Runs `run` for each seed in virtual time, and returns the sums of its counts.
fn for_each_seed(run: impl AsyncFn(&mut Chance) -> World) -> BTreeMap<&'static str, usize> {
    let (mut counts, mut failed) = (BTreeMap::new(), Vec::new());
    seeds::for_each(SEEDS, async |seed| {
        let ledger = run(&mut Chance(seed)).await.ledger;
        freeze(None);
        let ledger = ledger.lock();
        if seeds::single().is_some() || (!ledger.violations.is_empty() && failed.len() < 3) {
            println!("seed {seed}\n{}", ledger.journal.join("\n"));
        }
        failed.extend(ledger.violations.first().map(|first| format!("seed {seed}: {first}")));
        ledger.counts.iter().for_each(|(name, count)| *counts.entry(*name).or_default() += count);
    });
    println!("{counts:?}");
    assert!(failed.is_empty(), "{failed:#?}");
    counts
}

async fn restart(world: &mut World, chance: &mut Chance) {
    let how = chance.pick(&[None, Some(SimDisk::kill as fn(&SimDisk)), Some(SimDisk::cut_power)]);
    world.restart(how, chance.pick(&[0, 5, 120])).await;
}

async fn fault(world: &mut World, chance: &mut Chance) {
    let (source, disk) = (chance.pick(&SOURCES), world.bench.disk.clone());
    match chance.below(14) {
        0..=2 => {
            let moods = [Mood::Fails, Mood::Rejects, Mood::Hangs, Mood::Returns, Mood::Slow];
            world.ledger.set_mood(source, chance.pick(&moods));
        }
        3 => world.rename(Some(source)),
        4..=6 => {
            let children = world.admin().board.report();
            let workers: Vec<_> = children.iter().filter(|it| it.strategy.is_empty()).collect();
            let on_the_path = [
                "dispatch",
                "writer",
                "syncer",
                "batcher-1",
                "backlog_counter",
                "health",
                "missing_hooks",
            ];
            let child = if chance.one_in(2) {
                chance.pick(&on_the_path)
            } else {
                &chance.pick(&workers).id
            };
            world.ledger.count("frozen", &format!("freeze {child}"));
            freeze(Some(child));
        }
        7..=9 => {
            let cf = chance.pick(&[
                Cf::Hooks,
                Cf::Hooks,
                Cf::Deliveries,
                Cf::Index,
                Cf::Default,
                Cf::Counters,
            ]);
            let rows = disk.rows(cf);
            let row = (!rows.is_empty()).then(|| (cf, chance.pick(&rows).0));
            world.ledger.count("unreadable", &format!("corrupt {row:02x?}"));
            disk.corrupt_row(row);
        }
        10 if chance.one_in(2) => disk.resize(0, 1 << 41),
        10 => disk.fail_writes(chance.pick(&[FailureClass::NoSpace, FailureClass::Timeout])),
        11 => world.pause(source).await,
        12 => world.step_clock(chance.pick(&[-86_400_000, -600_000, 600_000, 86_400_000])),
        _ => world
            .blob
            .fail(BlobFault::refuse(BlobVerb::PutIfAbsent, BlobError::Deadline).until_healed()),
    }
}

#[test]
fn an_item_names_every_source_and_sink_whose_hooks_are_refused_late_or_lost() {
    let counts = for_each_seed(async |chance| {
        let mut world = World::start(Setup { late_after_s: 120, ..Setup::draw(chance) }).await;
        SOURCES.iter().for_each(|source| world.send(source, None));
        world.advance(1).await;
        for _ in 0..6 + chance.below(10) {
            match chance.below(12) {
                0..=3 => fault(&mut world, chance).await,
                4 => restart(&mut world, chance).await,
                5 if chance.one_in(2) => world.heal(),
                5 => world.dismiss_losses().await,
                _ => {}
            }
            let source = chance.pick(&SOURCES);
            (0..chance.pick(&[1, 1, 2, 12])).for_each(|_| world.send(source, None));
            world.advance(chance.pick(&[0, 1, 1, 15, 90])).await;
        }
        world.advance(460).await;
        world
    });
    if seeds::is_full(SEEDS) {
        let cases = ["frozen", "unreadable", "source_rejecting", "path_rejecting", "sinks_late"];
        for case in cases.into_iter().chain(["sinks_unknown", "dead_letters", "hooks_expired"]) {
            assert!(counts.contains_key(case), "no run had the case {case}");
        }
    }
}

#[test]
fn scanners_duplicates_quiet_sources_restarts_and_short_outages_are_never_critical() {
    for_each_seed(async |chance| {
        let mut world = World::start(Setup::draw(chance)).await;
        world.forbidden = Some(Severity::Critical);
        for _ in 0..6 + chance.below(10) {
            let source = chance.pick(&SOURCES);
            match chance.below(8) {
                0 | 1 => {
                    world.send(source, None);
                    world.advance(1).await;
                    world.scan(source, chance).await;
                }
                2 => (0..5).for_each(|_| world.send(source, Some("repeated"))),
                3 => restart(&mut world, chance).await,
                4 | 5 => {
                    world.ledger.set_mood(source, chance.pick(&[Mood::Fails, Mood::Hangs]));
                    (0..chance.pick(&[1, 12])).for_each(|_| world.send(source, None));
                    world.advance(chance.pick(&[5, 60])).await;
                    world.heal();
                }
                _ => world.send(source, None),
            }
            world.advance(chance.pick(&[1, 1, 15, 90])).await;
            if chance.one_in(3) && world.ledger.lock().undelivered.is_empty() {
                world.write_back().await;
                world.idle(chance.pick(&[1_200, 8 * 3_600])).await;
            }
        }
        world.advance(chance.pick(&[60, 60, 1_000])).await;
        world
    });
}
