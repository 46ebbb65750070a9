//! The check of the public URL pages only for a proxy that is dead.

use ankusa_actors::health::Severity::{self, Critical, Warning};

use super::world::{ProxyState, SOURCES, World};
use crate::common::secs;

/// The time for one regular check and two repetitions, in seconds.
const DETECTION_S: u64 = 480;

async fn after_checks(world: &World) -> Vec<(Severity, String)> {
    secs(DETECTION_S).await;
    world.entries().await.into_iter().map(|entry| (entry.severity, entry.title)).collect()
}

fn only(severity: Severity, title: &str) -> Vec<(Severity, String)> {
    vec![(severity, title.to_owned())]
}

const DEAD: &str = "The public URL does not lead to the node";
const UNCHECKED: &str = "The node cannot check its public URL";

#[tokio::test(start_paused = true)]
async fn a_dead_proxy_pages_across_a_restart_and_leaves_its_period_behind() {
    let mut world = World::start().await;
    assert_eq!(after_checks(&world).await, []);

    // A hook after the last successful check says nothing about the time since.
    world.send(SOURCES[0]).await;
    world.proxy.set(ProxyState::Dead);
    assert_eq!(after_checks(&world).await, only(Critical, DEAD));
    world.restart().await;
    assert_eq!(after_checks(&world).await, only(Critical, DEAD));

    world.proxy.set(ProxyState::Up);
    assert_eq!(after_checks(&world).await, only(Warning, "The public URL has had an outage"));
    world.dismiss_all().await;
    assert_eq!(after_checks(&world).await, []);
    assert_eq!(world.pager.count(), 2, "{:#?}", world.pager.texts());
    assert!(
        world.chat.texts().last().unwrap().starts_with("Dismissed"),
        "{:#?}",
        world.chat.texts()
    );
}

#[tokio::test(start_paused = true)]
async fn a_proxy_that_does_not_return_from_a_reboot_pages() {
    let mut world = World::start().await;
    assert_eq!(after_checks(&world).await, []);
    world.proxy.set(ProxyState::Dead);
    world.restart().await;
    assert_eq!(after_checks(&world).await, only(Critical, DEAD));
}

#[tokio::test(start_paused = true)]
async fn a_network_without_hairpin_nat_only_gets_advice() {
    let world = World::start().await;
    world.proxy.set(ProxyState::WithoutHairpin);
    assert_eq!(after_checks(&world).await, only(Warning, UNCHECKED));
    assert_eq!(world.pager.count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_hook_between_two_failed_checks_ends_the_page_but_keeps_its_period() {
    let mut world = World::start().await;
    assert_eq!(after_checks(&world).await, []);
    world.proxy.set(ProxyState::WithoutHairpin);
    assert_eq!(after_checks(&world).await, only(Critical, DEAD));

    world.send(SOURCES[1]).await;
    for _ in 0..2 {
        secs(DETECTION_S).await;
        let entries = world.entries().await;
        let items: Vec<_> = entries.iter().flat_map(|entry| &entry.items).collect();
        assert_eq!(items, ["public_url_failing:check", "public_url_failing:outage"]);
        assert!(entries.iter().all(|entry| entry.severity == Warning), "{entries:?}");
        world.restart().await;
    }
}
