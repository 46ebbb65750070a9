use std::time::Duration;

use super::*;
use crate::dispatch::DispatchConfig;
use crate::dispatch::attempt::breaker::{AttemptCandidate, SinkSignal};
use crate::dispatch::rows::failure::FailureKind;
use crate::dispatch::shares::PROGRESS_WINDOW;
use crate::model::ids::Seq;
use crate::model::sink_policy::SinkPolicy;

type Q = Scheduler<&'static str, u32>;

/// The first item that gives way.
const REPLAYED: u32 = 1_000_000;

/// An item is its own seq, and has failed once for each 10,000 in it.
impl Schedulable for u32 {
    fn candidate(&self) -> AttemptCandidate {
        AttemptCandidate {
            seq: Seq(u64::from(*self)),
            attempts: self / 10_000,
            gives_way: *self >= REPLAYED,
            member: None,
        }
    }

    fn policy(&self) -> SinkPolicy {
        SinkPolicy::default()
    }
}

fn observed(item: u32, signal: SinkSignal) -> ObservedAttempt {
    ObservedAttempt { candidate: item.candidate(), signal, mark: Seq(u64::MAX) }
}

const FAILED: SinkSignal = SinkSignal::Failed(FailureKind::Unknown);

const ONE: TenantOrd = TenantOrd(1);
const TWO: TenantOrd = TenantOrd(2);

fn scheduler(total: usize, per_key: usize, share_percent: u32) -> Q {
    let config = DispatchConfig { breaker_failures: 2, ..DispatchConfig::default() };
    let percents = SharePercents { share: share_percent, start: share_percent };
    let limits = SlotLimits { total, stalled: 8 * total, per_key: Some(per_key), percents };
    Scheduler::new(limits, BreakerPolicy::new(&config))
}

/// The default shares: for a sink that is making progress, and for any other.
const PERCENTS: SharePercents = SharePercents { share: 87, start: 12 };

fn scheduler_with(total: usize, stalled: usize) -> Q {
    let limits = SlotLimits { total, stalled, per_key: None, percents: PERCENTS };
    Scheduler::new(limits, BreakerPolicy::new(&DispatchConfig::default()))
}

fn new(tenant: TenantOrd, item: u32) -> NewItem<u32> {
    NewItem { item, tenant, weight: 1 }
}

/// Starts every item that the limits allow.
fn start(scheduler: &mut Q, now: Instant) -> Vec<StartedItem<u32>> {
    std::iter::from_fn(|| scheduler.start(now)).collect()
}

fn items(started: &[StartedItem<u32>]) -> Vec<u32> {
    started.iter().map(|started| started.item).collect()
}

fn started(scheduler: &mut Q, now: Instant) -> Vec<u32> {
    items(&start(scheduler, now))
}

fn permit(tenant: TenantOrd) -> AttemptPermit {
    AttemptPermit {
        tenant,
        begun: BegunAttempt::default(),
        arrival: None,
        limited_by: None,
        stalled: false,
        slow: false,
        began: Instant::now(),
    }
}

#[tokio::test(start_paused = true)]
async fn live_items_overtake_replayed_ones_but_leave_them_every_fifth_turn() {
    let (mut scheduler, now) = (scheduler(2_000, 2_000, 100), Instant::now());
    for item in [REPLAYED, REPLAYED + 1].into_iter().chain(0..8) {
        scheduler.push(&"a", new(ONE, item), now);
    }
    assert_eq!(started(&mut scheduler, now), [0, 1, 2, REPLAYED, 3, 4, 5, 6, REPLAYED + 1, 7]);
}

#[tokio::test(start_paused = true)]
async fn sinks_take_turns_however_much_waits_for_one_of_them() {
    let (mut scheduler, now) = (scheduler(100, 100, 100), Instant::now());
    for (key, item) in [("a", 1), ("a", 2), ("a", 3), ("a", 4), ("b", 11), ("c", 21), ("b", 12)] {
        assert_eq!(scheduler.push(&key, new(ONE, item), now), None);
    }
    assert_eq!(started(&mut scheduler, now), [1, 11, 21, 2, 12, 3, 4]);
    assert_eq!((scheduler.waiting(), scheduler.running()), (0, 7));
}

#[tokio::test(start_paused = true)]
async fn tenants_of_one_sink_take_turns_each_in_its_own_order() {
    let (mut scheduler, now) = (scheduler(100, 100, 100), Instant::now());
    for (tenant, item) in [(ONE, 1), (ONE, 2), (ONE, 3), (TWO, 11), (TWO, 12), (ONE, 4)] {
        scheduler.push(&"a", new(tenant, item), now);
    }
    assert_eq!(started(&mut scheduler, now), [1, 11, 2, 12, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_tenant_has_as_many_in_its_turn_as_its_weight() {
    let (mut scheduler, now) = (scheduler(100, 100, 100), Instant::now());
    for item in 1..=7 {
        scheduler.push(&"a", NewItem { item, tenant: ONE, weight: 3 }, now);
        scheduler.push(&"a", NewItem { item: 10 + item, tenant: TWO, weight: 1 }, now);
    }
    assert_eq!(started(&mut scheduler, now), [1, 2, 3, 11, 4, 5, 6, 12, 7, 13, 14, 15, 16, 17]);
}

#[tokio::test(start_paused = true)]
async fn no_more_run_than_allowed_in_all_and_to_one_sink() {
    let (mut scheduler, now) = (scheduler(3, 2, 100), Instant::now());
    for item in 1..=4 {
        scheduler.push(&"a", new(ONE, item), now);
    }
    scheduler.push(&"b", new(ONE, 11), now);
    scheduler.push(&"b", new(ONE, 12), now);
    assert_eq!(started(&mut scheduler, now), [1, 11, 2]);
    scheduler.end(&"b", &permit(ONE), observed(0, SinkSignal::Ok), now);
    assert_eq!(started(&mut scheduler, now), [12], "a is at its limit");
    scheduler.end(&"a", &permit(ONE), observed(0, SinkSignal::Ok), now);
    assert_eq!(started(&mut scheduler, now), [3]);
}

#[tokio::test(start_paused = true)]
async fn neither_a_sink_nor_a_tenant_takes_the_last_slots() {
    let now = Instant::now();
    let mut of_one_sink = scheduler(32, 32, 87);
    let mut of_many_sinks = scheduler(32, 32, 87);
    for item in 0..100 {
        of_one_sink.push(&"a", new(TenantOrd(item), item), now);
        of_many_sinks.push(&if item % 2 == 0 { "a" } else { "b" }, new(ONE, item), now);
    }
    for mut scheduler in [of_one_sink, of_many_sinks] {
        assert_eq!(start(&mut scheduler, now).len(), 28);
        scheduler.push(&"c", new(TWO, 1_001), now);
        assert_eq!(started(&mut scheduler, now), [1_001]);
        scheduler.end(&"c", &permit(TWO), observed(0, SinkSignal::Ok), now);
        assert!(started(&mut scheduler, now).is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_tenant_that_has_its_share_starts_an_idle_sink_and_holds_up_no_other_tenant() {
    let (mut scheduler, now) = (scheduler(8, 8, 50), Instant::now());
    for item in 1..=4 {
        scheduler.push(&"a", new(ONE, item), now);
    }
    assert_eq!(start(&mut scheduler, now).len(), 4);
    for (tenant, item) in [(ONE, 5), (ONE, 6), (TWO, 11)] {
        scheduler.push(&"b", new(tenant, item), now);
    }
    assert_eq!(started(&mut scheduler, now), [5, 11]);
    assert_eq!(scheduler.waiting(), 1);
    (0..2).for_each(|_| drop(scheduler.end(&"a", &permit(ONE), observed(0, SinkSignal::Ok), now)));
    assert_eq!(started(&mut scheduler, now), [6]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_attempt_frees_its_slot_but_counts_against_its_sink() {
    let (mut scheduler, now) = (scheduler(4, 3, 100), Instant::now());
    for item in 1..=5 {
        scheduler.push(&"a", new(ONE, item), now);
    }
    let mut hanging = start(&mut scheduler, now);
    assert_eq!(items(&hanging), [1, 2, 3]);
    for started in &mut hanging {
        assert!(scheduler.stall(&"a", &mut started.permit, now));
        assert!(
            scheduler.stall(&"a", &mut started.permit, now),
            "it has no slot to leave any more"
        );
    }
    assert_eq!((scheduler.running(), scheduler.stalled(), scheduler.waiting()), (0, 3, 2));
    assert!(started(&mut scheduler, now).is_empty());
    for item in 11..=15 {
        scheduler.push(&"b", new(ONE, item), now);
    }
    assert_eq!(started(&mut scheduler, now), [11, 12, 13], "every slot is free again");
    scheduler.end(&"a", &hanging[0].permit, observed(0, SinkSignal::Ok), now);
    assert_eq!((scheduler.running(), scheduler.stalled()), (3, 2));
    assert_eq!(started(&mut scheduler, now), [4]);
}

#[tokio::test(start_paused = true)]
async fn no_sink_exhausts_the_stalled_limit() {
    let (mut scheduler, now) = (scheduler(8, 8, 50), Instant::now());
    scheduler.limits.stalled = 8;
    for item in 0..20 {
        scheduler.push(&"a", new(ONE, item), now);
        scheduler.push(&"b", new(TWO, 100 + item), now);
    }
    let mut left_their_slots = Vec::new();
    for _ in 0..4 {
        for StartedItem { item, mut permit } in start(&mut scheduler, now) {
            let key = if item < 100 { "a" } else { "b" };
            if scheduler.stall(&key, &mut permit, now) {
                left_their_slots.push(item);
            }
        }
    }
    assert_eq!((scheduler.running(), scheduler.stalled()), (0, 6));
    assert_eq!(left_their_slots, [0, 100, 1, 101, 2, 102]);
}

#[tokio::test(start_paused = true)]
async fn a_sink_gets_its_full_share_once_it_makes_progress() {
    let (mut scheduler, now) = (scheduler_with(32, 256), Instant::now());
    for item in 0..8 {
        scheduler.push(&"a", new(ONE, item), now);
    }
    assert_eq!(start(&mut scheduler, now).len(), 8, "it is alone");
    for item in 100..200 {
        scheduler.push(&"b", new(TWO, item), now);
    }
    assert_eq!(start(&mut scheduler, now).len(), 3, "12 percent of the 24 that are left");
    scheduler.end(&"b", &permit(TWO), observed(0, FAILED), now);
    assert_eq!(start(&mut scheduler, now).len(), 19, "87 percent of them");
    let later = now + PROGRESS_WINDOW;
    for _ in 0..20 {
        scheduler.end(
            &"b",
            &AttemptPermit { slow: true, ..permit(TWO) },
            observed(0, SinkSignal::Ok),
            later,
        );
    }
    assert_eq!(start(&mut scheduler, later).len(), 2, "it gets on no longer");
}

#[tokio::test(start_paused = true)]
async fn slow_attempts_do_not_count_as_progress() {
    let (mut scheduler, now) = (scheduler_with(32, 256), Instant::now());
    scheduler.push(&"b", new(TWO, 1_001), now);
    for item in 0..100 {
        scheduler.push(&"a", new(ONE, item), now);
    }
    let mut begun = start(&mut scheduler, now);
    assert_eq!(items(&begun), [1_001, 0, 1, 2, 3]);
    assert!(scheduler.stall(&"a", &mut begun[1].permit, now));
    scheduler.end(&"a", &begun[1].permit, observed(0, SinkSignal::Ok), now);
    assert_eq!(started(&mut scheduler, now), [4]);
    scheduler.end(&"a", &begun[2].permit, observed(0, SinkSignal::Ok), now);
    assert_eq!(start(&mut scheduler, now).len(), 24, "this one was quick");
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_may_hang_runs_no_more_attempts_than_can_stall() {
    let (mut scheduler, now) = (scheduler_with(32, 64), Instant::now());
    for key in ["a", "b", "c", "d"] {
        for item in 0..100 {
            scheduler.push(&key, new(TenantOrd(u32::from(key.as_bytes()[0])), item), now);
        }
        for _ in 0..4 {
            for StartedItem { mut permit, .. } in start(&mut scheduler, now) {
                scheduler.stall(&key, &mut permit, now);
            }
        }
    }
    // Of 64: the first sink's maximum, then 12 percent of the remainder, and so on.
    assert_eq!((scheduler.running(), scheduler.stalled()), (0, 32 + 4 + 4 + 3));
    // A sink that makes progress is not limited by the stalled attempts of others.
    scheduler.push(&"e", new(ONE, 1), now);
    assert_eq!(started(&mut scheduler, now), [1]);
    scheduler.end(&"e", &permit(ONE), observed(0, SinkSignal::Ok), now);
    for item in 2..40 {
        scheduler.push(&"e", new(ONE, item), now);
    }
    assert_eq!(start(&mut scheduler, now).len(), 28);
}

#[tokio::test(start_paused = true)]
async fn at_the_stalled_limit_a_new_sink_still_gets_one_attempt() {
    let (mut scheduler, now) = (scheduler_with(8, 2), Instant::now());
    for item in 0..9 {
        scheduler.push(&"a", new(ONE, item), now);
        scheduler.push(&"b", new(TWO, 10 + item), now);
    }
    for StartedItem { item, mut permit } in start(&mut scheduler, now) {
        scheduler.stall(if item < 10 { &"a" } else { &"b" }, &mut permit, now);
    }
    assert!(start(&mut scheduler, now).is_empty());
    let (running, stalled) = (scheduler.running(), scheduler.stalled());
    assert_eq!((running, stalled), (0, 2));
    scheduler.push(&"c", new(TenantOrd(3), 77), now);
    assert_eq!(started(&mut scheduler, now), [77]);
    assert_eq!(scheduler.running(), running + 1);
}

#[tokio::test(start_paused = true)]
async fn forgotten_items_never_run_and_block_no_others() {
    let (mut scheduler, now) = (scheduler(10, 10, 100), Instant::now());
    for (key, tenant, item) in
        [("a", ONE, 1), ("a", ONE, 2), ("a", TWO, 5), ("b", ONE, 11), ("c", ONE, 21)]
    {
        scheduler.push(&key, new(tenant, item), now);
    }
    scheduler.forget(|item| [1, 2, 21].contains(item));
    assert_eq!((scheduler.waiting(), scheduler.running()), (2, 0));
    scheduler.push(&"c", new(ONE, 22), now);
    assert_eq!(started(&mut scheduler, now), [5, 11, 22]);
    scheduler.push(&"a", new(ONE, 3), now);
    scheduler.push(&"a", new(ONE, 4), now);
    assert_eq!(started(&mut scheduler, now), [3, 4]);
}

#[tokio::test(start_paused = true)]
async fn an_open_breaker_returns_the_queue_and_admits_one_probe() {
    let mut scheduler = scheduler(10, 10, 100);
    let now = Instant::now();
    for item in 1..=3 {
        scheduler.push(&"a", new(ONE, item), now);
    }
    let [first, second] = [(); 2].map(|()| scheduler.start(now).unwrap().permit);
    assert!(scheduler.end(&"a", &first, observed(1, FAILED), now).held.is_empty());
    assert_eq!(scheduler.end(&"a", &second, observed(2, FAILED), now).held, [3]);
    assert_eq!(scheduler.push(&"a", new(ONE, 4), now), Some(4));
    assert_eq!((scheduler.waiting(), scheduler.running(), scheduler.breakers_open()), (0, 0, 1));

    let probe_at = now + Duration::from_secs(1);
    assert_eq!([4, 3].map(|item| scheduler.push(&"a", new(ONE, item), probe_at)), [None, Some(3)]);
    assert_eq!(started(&mut scheduler, probe_at), [4]);
}

#[tokio::test(start_paused = true)]
async fn the_attempts_of_old_definitions_count_only_toward_a_limit_that_was_set() {
    for (per_key, expected) in [(Some(3), [1, 2]), (None, [3, 0])] {
        let (mut scheduler, now) = (scheduler(3, 3, 100), Instant::now());
        scheduler.limits.per_key = per_key;
        let mut old = Vec::new();
        for (key, next) in [("first", "second"), ("second", "last")] {
            scheduler.push(&key, new(ONE, 1), now);
            let mut permit = scheduler.start(now).unwrap().permit;
            assert!(scheduler.stall(&key, &mut permit, now));
            scheduler.retire(&key, Some((next, SinkPolicy::default())), now);
            old.push((key, permit));
        }
        (0..5).for_each(|item| _ = scheduler.push(&"last", new(ONE, item), now));
        let before = start(&mut scheduler, now).len();
        for (key, permit) in old {
            scheduler.end(&key, &permit, observed(1, SinkSignal::Ok), now);
        }
        assert_eq!([before, start(&mut scheduler, now).len()], expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_failures_of_a_deleted_sink_open_no_breaker_and_its_last_attempt_frees_its_state() {
    let (mut scheduler, now) = (scheduler(10, 3, 100), Instant::now());
    (1..=4).for_each(|item| _ = scheduler.push(&"a", new(ONE, item), now));
    let running = start(&mut scheduler, now);
    assert_eq!(scheduler.retire(&"a", None, now), [4]);
    for StartedItem { item, permit } in running {
        let effects = scheduler.end(&"a", &permit, observed(item, FAILED), now);
        assert_eq!((effects.changes.breaker.transition, scheduler.breakers_open()), (None, 0));
    }
    assert!(scheduler.sinks.is_empty() && scheduler.retired.is_empty());
}
