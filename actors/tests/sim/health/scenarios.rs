//! The course of single incidents: their severity, their end, and their survival of restarts.

use ankusa_actors::api::ErrorCode;
use ankusa_actors::dispatch::ReplayStep;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::ids::Seq;
use ankusa_actors::model::keys::HookKey;
use ankusa_actors::ports::Lane;
use ankusa_actors::ports::sim::SimDisk;
use ankusa_actors::supervision::freeze;
use serde_json::json;

use super::ledger::Mood;
use super::world::{Setup, World};

/// Advances the time, and returns the list as `severity id` lines.
async fn after(world: &mut World, seconds: u64) -> Vec<String> {
    world.advance(seconds).await;
    world.read().await.iter().map(|item| format!("{} {}", item.severity.name(), item.id)).collect()
}

async fn state(world: &World, source: &str) -> String {
    let sinks = json!(world.admin().sinks(Some(source), None).await.unwrap());
    sinks["sinks"][0]["state"].as_str().unwrap().to_owned()
}

const NOTHING: [&str; 0] = [];

#[tokio::test(start_paused = true)]
async fn a_renamed_source_is_listed_across_restarts_until_its_hooks_are_dismissed() {
    let mut world = World::start(Setup::PLAIN).await;
    ["shop", "chat"].into_iter().for_each(|source| world.send(source, None));
    assert_eq!(after(&mut world, 5).await, NOTHING);
    world.restart(Some(SimDisk::cut_power), 0).await;
    world.advance(1).await;
    for (source, is_retired) in [("shop", false), ("chat", true)] {
        world.rename(Some(source));
        let id = format!("path_rejecting:/webhooks/{source}");
        world.send(source, None);
        assert_eq!(after(&mut world, 1).await, [format!("warning {id}")]);
        world.admin().dismiss(&id).await.unwrap();
        (0..2).for_each(|_| world.send(source, None));
        assert_eq!(after(&mut world, 5).await, [format!("critical {id}")]);
        world.restart(Some(SimDisk::cut_power), 4_000).await;
        assert_eq!(after(&mut world, 1).await, [format!("critical {id}")]);
        if !is_retired {
            world.rename(None);
            world.send(source, None);
            assert_eq!(after(&mut world, 5).await, [format!("warning {id}")]);
        }
        world.admin().dismiss(&id).await.unwrap();
        world.send(source, None);
        assert_eq!(after(&mut world, 5).await, NOTHING);
    }
}

#[tokio::test(start_paused = true)]
async fn the_refusals_of_a_full_disk_are_listed_after_a_restart_with_free_space() {
    let mut world = World::start(Setup::PLAIN).await;
    world.bench.disk.resize(2 << 20, 1 << 41);
    world.advance(5).await;
    (0..3).for_each(|_| world.send("shop", None));
    world.advance(70).await;
    world.heal();
    world.restart(Some(SimDisk::cut_power), 0).await;
    assert_eq!(after(&mut world, 1).await, ["critical source_accepting_none:shop"]);
}

#[tokio::test(start_paused = true)]
async fn a_dismissed_loss_returns_when_it_grows_and_ends_when_it_is_replayed() {
    let mut world = World::start(Setup::PLAIN).await;
    world.ledger.set_mood("shop", Mood::Rejects);
    world.send("shop", None);
    world.restart(None, 0).await;
    world.send("shop", None);
    world.advance(5).await;
    world.restart(Some(SimDisk::kill), 0).await;
    assert_eq!(after(&mut world, 1).await, ["warning dead_letters:shop/http:0"]);
    assert_eq!(state(&world, "shop").await, "impaired");
    assert_eq!(
        world.admin().dismiss("dead_letters:chat/http:0").await.unwrap_err().code(),
        ErrorCode::ItemNotFound
    );
    world.admin().dismiss("dead_letters").await.unwrap();
    world.restart(Some(SimDisk::cut_power), 0).await;
    assert_eq!(
        (after(&mut world, 1).await, state(&world, "shop").await),
        (vec![], "idle".to_owned())
    );

    (0..10).for_each(|_| world.send("shop", None));
    assert_eq!(after(&mut world, 400).await[0], "critical dead_letters:shop/http:0");
    world.ledger.set_mood("shop", Mood::Slow);
    world.step_clock(3 * 86_400_000);
    world.admin().replay(ReplayStep::default()).await.unwrap();
    // The hooks are old, but they have not waited.
    assert_eq!(after(&mut world, 1).await, ["warning sinks_failing:shop/http:0"]);
    assert_eq!(after(&mut world, 400).await, NOTHING);
}

#[tokio::test(start_paused = true)]
async fn expired_evicted_and_missing_hooks_stay_listed_after_their_rows_are_gone() {
    let setup =
        Setup { has_copies: true, expire_after_ms: Some(5_000), max_dead: Some(1), ..Setup::PLAIN };
    let mut world = World::start(setup).await;
    for (source, mood) in [("chat", Mood::Fails), ("shop", Mood::Rejects), ("feed", Mood::Slow)] {
        world.ledger.set_mood(source, mood);
        (0..if source == "chat" { 1 } else { 2 }).for_each(|_| world.send(source, None));
        world.advance(1).await;
    }
    world.advance(120).await;
    let mut batch = Batch::default();
    batch.delete(Cf::Hooks, &HookKey(Seq::FIRST).encode());
    world.admin().store.apply_synced(batch, Lane::Background).await.unwrap();
    world.advance(400).await;
    world.step_clock(3 * 86_400_000);
    world.restart(Some(SimDisk::kill), 0).await;
    let expected = [
        "critical hooks_missing:chat/http:0",
        "warning dead_letters:shop/http:0",
        "warning dead_letters_evicted:shop/http:0",
        "warning hooks_expired:feed/q",
    ];
    assert_eq!(after(&mut world, 5).await, expected);

    // A dismissal covers the later eviction of its dead letters, and no other.
    world.admin().dismiss("dead_letters").await.unwrap();
    assert!(after(&mut world, 1).await.contains(&expected[2].to_owned()));
    world.admin().dismiss("dead_letters_evicted").await.unwrap();
    world.send("shop", None);
    let items = after(&mut world, 120).await;
    assert!(
        items.contains(&expected[1].to_owned()) && !items.contains(&expected[2].to_owned()),
        "{items:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_queue_that_is_polled_without_progress_is_stalled_and_then_late() {
    let mut world = World::start(Setup { late_after_s: 300, ..Setup::PLAIN }).await;
    world.ledger.set_mood("feed", Mood::Returns);
    (0..2).for_each(|_| world.send("feed", None));
    assert_eq!(after(&mut world, 70).await, ["warning sinks_stalled:feed/q"]);
    assert_eq!(after(&mut world, 250).await, ["warning sinks_late:feed/q"]);
    assert_eq!(after(&mut world, 60).await, ["critical sinks_late:feed/q"]);
    assert_eq!(state(&world, "feed").await, "late");
    world.pause("feed").await;
    assert_eq!(
        after(&mut world, 1).await,
        ["warning sinks_late:feed/q", "warning sinks_paused:feed/q"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_frozen_actor_is_found_by_the_work_that_it_leaves() {
    for (child, expected) in [
        ("compactor", "warning archive_late"),
        ("backup", "critical backup_stale"),
        ("syncer", "critical commits_stuck"),
        ("backlog_counter", "critical health_unknown"),
        ("missing_hooks", "critical health_unknown"),
        ("health", "critical health_unknown:monitor"),
    ] {
        let mut world =
            World::start(Setup { has_copies: true, late_after_s: 120, ..Setup::PLAIN }).await;
        assert_eq!(after(&mut world, 5).await, NOTHING);
        freeze(Some(child));
        world.send("shop", None);
        let items = after(&mut world, 750).await;
        assert!(items.iter().any(|item| item == expected), "{child}: {items:?}");
        if child == "backup" {
            assert_eq!(
                world.admin().dismiss("backup_stale").await.unwrap_err().code(),
                ErrorCode::NotDismissible
            );
        }
        freeze(None);
    }
}
