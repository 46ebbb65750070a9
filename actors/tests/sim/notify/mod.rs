//! The notifier in a complete node.
//!
//! 1. An entry that lasts is open at each working URL, and no entry stays open there after its end.
//! 2. The heartbeat is requested while nothing is critical, and only then.
//!
//! `ANKUSA_SEEDS=0..500` runs a range of seeds, and `ANKUSA_SEED=7` runs one.
#![allow(clippy::print_stdout)]

mod public_url;
mod week;
mod world;

use std::collections::BTreeMap;

use ankusa_actors::health::Severity;

use self::world::{SOURCES, ServiceState, World};
use crate::common::{secs, seeds};
use crate::simulation::Chance;

const SEEDS: u64 = 6;

/// The time between two readings of the list, in seconds.
const STEP_S: u64 = 10;

/// The time within which a working URL has an entry, in seconds: a minute for a warning, a minute for the last retry, and the
/// requests for the other entries.
const REPORTED_WITHIN_S: u64 = 180;

/// Checks the services against a reader of the list. All times are in seconds, and begin again at a restart.
#[derive(Default)]
struct Observer {
    /// The time for which each entry has had its severity.
    lasted: BTreeMap<(String, Severity), u64>,
    /// The time for which the chat and the pager have been up.
    up_for: [u64; 2],
    /// The time since the last heartbeat in which nothing was critical.
    healthy_for: u64,
    checks: usize,
}

impl Observer {
    async fn watch(&mut self, world: &World, seconds: u64) {
        for _ in 0..seconds / STEP_S {
            let beats = world.heartbeat.count();
            secs(STEP_S).await;

            let earlier = std::mem::take(&mut self.lasted);
            for entry in world.entries().await {
                let key = (entry.thing, entry.severity);
                self.lasted
                    .insert(key.clone(), earlier.get(&key).map_or(0, |lasted| lasted + STEP_S));
            }
            self.check_messages(world);
            self.check_heartbeat(world.heartbeat.count() > beats);
        }
    }

    fn check_messages(&mut self, world: &World) {
        let services = [(&world.chat, Severity::Warning), (&world.pager, Severity::Critical)];
        for ((service, min_severity), up_for) in services.into_iter().zip(&mut self.up_for) {
            *up_for = if service.inbox().state == ServiceState::Up { *up_for + STEP_S } else { 0 };
            let open = service.open_entries();

            for ((thing, severity), lasted) in &self.lasted {
                if *severity <= min_severity && *lasted.min(up_for) >= REPORTED_WITHIN_S {
                    let is_shown = open.get(thing).is_some_and(|shown| shown <= severity);
                    assert!(is_shown, "{thing} is {severity:?}: {:#?}", service.texts());
                    self.checks += 1;
                }
            }
        }
    }

    fn check_heartbeat(&mut self, has_arrived: bool) {
        let critical =
            self.lasted.iter().find(|((_, severity), _)| *severity == Severity::Critical);
        let was_critical = critical.is_some_and(|(_, lasted)| *lasted > 0);
        assert!(!(has_arrived && was_critical), "a heartbeat despite {critical:?}");

        self.healthy_for =
            if has_arrived || critical.is_some() { 0 } else { self.healthy_for + STEP_S };
        assert!(self.healthy_for <= 90, "a healthy node sends no heartbeat");
    }
}

#[test]
fn every_entry_that_lasts_reaches_each_working_url_and_so_does_its_end() {
    let mut checks = 0;
    seeds::for_each(SEEDS, async |seed| {
        let mut chance = Chance(seed);
        let mut world = World::start().await;
        let mut observer = Observer::default();

        for _ in 0..14 {
            match chance.below(10) {
                0..=2 => chance.pick(&world.workers).set_down(!chance.one_in(3)),
                3 => world.set_disk_full(chance.one_in(2)),
                4 | 5 => {
                    let states = [
                        ServiceState::Up,
                        ServiceState::Up,
                        ServiceState::Down,
                        ServiceState::Mute,
                    ];
                    chance.pick(&[&world.chat, &world.pager]).inbox().state = chance.pick(&states);
                }
                6 => {
                    world.restart().await;
                    observer.lasted.clear();
                }
                7 | 8 => {
                    // The kill comes while a message is in flight, if there is one soon.
                    let before = world.chat.count();
                    for _ in 0..90 {
                        if world.chat.count() == before {
                            secs(1).await;
                        }
                    }
                    world.kill().await;
                    observer.lasted.clear();
                }
                _ => world.dismiss_all().await,
            }
            world.send(chance.pick(&SOURCES)).await;
            observer.watch(&world, chance.pick(&[0, 20, 60, 240, 500])).await;
        }

        // Repair everything. The retries of the deliveries and the quiet periods then end by themselves.
        world.set_disk_full(false);
        world.workers.iter().for_each(|worker| worker.set_down(false));
        world.chat.inbox().state = ServiceState::Up;
        world.pager.inbox().state = ServiceState::Up;
        for _ in 0..20 {
            observer.watch(&world, 300).await;
            world.dismiss_all().await;
            if world.chat.open_entries().is_empty() && world.pager.open_entries().is_empty() {
                checks += observer.checks;
                return;
            }
        }
        panic!("an end is missing: {:#?}\n{:#?}", world.chat.texts(), world.entries().await);
    });
    assert!(checks > 0 || !seeds::is_full(SEEDS), "no entry has lasted");
}

#[tokio::test(start_paused = true)]
async fn a_crash_loop_on_a_full_disk_repeats_no_message() {
    let mut world = World::start().await;
    world.set_disk_full(true);
    secs(120).await;
    let before = world.chat.texts();
    assert_eq!(world.chat.open_entries(), [("the disk".to_owned(), Severity::Critical)].into());

    for _ in 0..30 {
        world.kill().await;
        secs(8).await;
    }
    assert_eq!(world.chat.texts(), before);
}

#[tokio::test(start_paused = true)]
async fn an_entry_that_ends_during_a_crash_gets_its_end_although_its_beginning_was_never_confirmed()
{
    let mut world = World::start().await;
    world.set_disk_full(true);
    while world.pager.count() == 0 {
        secs(1).await;
    }

    world.set_disk_full(false);
    world.kill().await;
    secs(30).await;
    world.dismiss_all().await;
    secs(900).await;
    assert_eq!(world.pager.open_entries(), BTreeMap::new(), "{:#?}", world.pager.texts());
}

#[tokio::test(start_paused = true)]
async fn an_orderly_restart_sends_nothing() {
    let mut world = World::start().await;
    secs(30).await;
    world.restart().await;
    secs(300).await;
    assert_eq!(world.chat.texts(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_file_that_hangs_holds_up_no_message() {
    let world = World::start().await;
    *world.file.hangs.lock().unwrap() = true;
    world.set_disk_full(true);
    secs(120).await;
    assert_eq!(world.pager.open_entries(), [("the disk".to_owned(), Severity::Critical)].into());
}

#[tokio::test(start_paused = true)]
async fn a_failing_url_is_a_warning_at_the_other_urls_until_it_works() {
    let world = World::start().await;
    world.heartbeat.inbox().state = ServiceState::Down;
    secs(300).await;
    let texts = world.chat.texts();
    let expected = "Warning on node-a: Requests to health.heartbeat_url are failing\nThe last error was: the server answered 503\n";
    assert!(texts.len() == 1 && texts[0].starts_with(expected), "{texts:#?}");

    world.heartbeat.inbox().state = ServiceState::Up;
    secs(300).await;
    assert_eq!((world.chat.open_entries(), world.pager.count()), (BTreeMap::new(), 0));
}

#[tokio::test(start_paused = true)]
async fn the_open_entry_of_a_scanner_hides_no_provider_that_begins_to_fail() {
    const SCANNER: [u8; 4] = [203, 0, 113, 7];
    const NEW_PROVIDER: [u8; 4] = [198, 51, 100, 4];
    let signed = [("x-hub-signature-256", "sha256=00")];
    let known = format!("/webhooks/{}", SOURCES[0]);

    // The provider's source is missing, or has another secret.
    for (junk_path, path, hooks) in [("/webhooks/a", "/webhooks/shop", 1), (&known, &known, 10)] {
        let mut world = World::start().await;
        world.send(SOURCES[0]).await;
        world.request(SCANNER, "POST", junk_path, &signed, "{}").await;
        secs(REPORTED_WITHIN_S).await;
        world.bench.clock.step_ms(2 * 3_600_000);
        assert_eq!(world.chat.count(), 1, "{path}");

        for _ in 0..hooks {
            world.send(SOURCES[0]).await;
            world.request(NEW_PROVIDER, "POST", path, &signed, "{}").await;
        }
        secs(REPORTED_WITHIN_S).await;
        assert_eq!((world.chat.count(), world.pager.count()), (2, 0), "{:#?}", world.chat.texts());
    }
}
