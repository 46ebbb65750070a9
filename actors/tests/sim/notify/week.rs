//! A week of the typical user: three hooks an hour, junk every day, two deploys of the worker, one outage of the worker and one of the proxy.
//!
//! `--nocapture` prints the messages, as the person on call reads them.

use ankusa_actors::model::units::DAY_MS;
use ankusa_actors::ports::Clock;

use super::world::{ProxyState, SOURCES, World};
use crate::common::secs;

const SOURCE: &str = SOURCES[0];

/// The time between two hooks, in seconds.
const SLOT_S: u64 = 1_200;
const SLOTS_PER_DAY: u64 = 72;

/// The part of a slot that is simulated if nothing happens in it, and if something does. The clock covers the rest, because
/// the ticks of an idle hour are costly.
const QUIET_S: u64 = 12;
const EVENTFUL_S: u64 = 600;

/// The time for which the worker is down in each deploy, in seconds. A hook arrives at its beginning.
const DEPLOYS_S: [u64; 2] = [20, 180];

/// The slots of the outage, which lasts for two hours of the fifth night.
const OUTAGE: std::ops::Range<u64> = 4 * SLOTS_PER_DAY + 9..4 * SLOTS_PER_DAY + 15;

/// The slots in which the proxy is dead: an hour of the sixth afternoon.
const DEAD_PROXY: std::ops::Range<u64> = 5 * SLOTS_PER_DAY + 45..5 * SLOTS_PER_DAY + 48;

/// A scanner tries well-known paths, and the source's URL without a signature and with a made-up one.
async fn junk(world: &World, day: u8) {
    let scanner = [198, 51, 100 + day, 7];
    let url = format!("/webhooks/{SOURCE}");
    for path in ["/.env", "/wp-login.php", "/webhooks/admin", &url] {
        world.request(scanner, "GET", path, &[], "").await;
        world.request(scanner, "POST", path, &[], "{}").await;
    }
    world.request(scanner, "POST", &url, &[("x-hub-signature-256", "sha256=fake")], "{}").await;
}

/// Runs one slot, and returns the simulated seconds.
async fn run_slot(world: &mut World, slot: u64) -> u64 {
    let day = slot / SLOTS_PER_DAY;
    let hour = slot % SLOTS_PER_DAY / 3;
    let is_on_the_hour = slot.is_multiple_of(3);
    let deploy_s = match (day, hour) {
        (1, 14) if is_on_the_hour => DEPLOYS_S[0],
        (3, 11) if is_on_the_hour => DEPLOYS_S[1],
        _ => 0,
    };

    world.workers[0].set_down(deploy_s > 0 || OUTAGE.contains(&slot));
    world.proxy.set(if DEAD_PROXY.contains(&slot) { ProxyState::Dead } else { ProxyState::Up });
    world.send(SOURCE).await;

    if deploy_s > 0 {
        secs(deploy_s).await;
        world.workers[0].set_down(false);
        secs(EVENTFUL_S).await;
        deploy_s + EVENTFUL_S
    } else if [OUTAGE, DEAD_PROXY].iter().any(|slots| (slots.start..=slots.end).contains(&slot)) {
        secs(SLOT_S).await;
        SLOT_S
    } else if hour == 6 && is_on_the_hour {
        junk(world, u8::try_from(day).unwrap()).await;
        secs(EVENTFUL_S).await;
        EVENTFUL_S
    } else {
        secs(QUIET_S).await;
        QUIET_S
    }
}

#[tokio::test(start_paused = true)]
async fn a_typical_week_has_one_page_for_each_outage_and_at_most_six_other_messages() {
    let mut world = World::start().await;
    let began_ms = world.bench.clock.now_ms();
    for slot in 0..7 * SLOTS_PER_DAY {
        let simulated_s = run_slot(&mut world, slot).await;
        world.bench.clock.step_ms((SLOT_S - simulated_s).cast_signed() * 1_000);
    }

    let messages = world.chat.inbox().requests.clone();
    for (at_ms, body) in &messages {
        let minutes = (at_ms - began_ms) % DAY_MS / 60_000;
        let day = (at_ms - began_ms) / DAY_MS + 1;
        println!(
            "Day {day}, {:02}:{:02}\n{}\n",
            minutes / 60,
            minutes % 60,
            body["text"].as_str().unwrap()
        );
    }

    let pages = world.pager.texts();
    assert_eq!(pages.len(), 4, "{pages:#?}");
    assert!(pages[0].starts_with("CRITICAL on node-a: The worker at"), "{pages:#?}");
    assert!(pages[0].contains("safe on the node. It retries until at least 20"), "{pages:#?}");
    assert!(pages[2].starts_with("CRITICAL on node-a: The public URL"), "{pages:#?}");
    assert!(world.pager.open_entries().is_empty(), "{pages:#?}");
    assert!(messages.len() <= 2 + 6, "{} messages", messages.len());
}
