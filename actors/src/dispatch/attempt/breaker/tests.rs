use super::*;

const REFUSED: SinkSignal = SinkSignal::Failed(FailureKind::Unreachable);
const BAD_GATEWAY: SinkSignal = SinkSignal::Failed(FailureKind::Gateway);
const HANDLER_FAILED: SinkSignal = SinkSignal::Failed(FailureKind::Handler);
const UNKNOWN: SinkSignal = SinkSignal::Failed(FailureKind::Unknown);

const FROM_NEWEST: ProbeChoice = ProbeChoice::InTurn { before: Seq(u64::MAX), except: None };

/// A breaker that opens on three hooks, with a clock.
struct Bench {
    breaker: CircuitBreaker,
    policy: BreakerPolicy,
    now: Instant,
}

/// A finished probe.
struct Probed {
    waited: Duration,
    choice: ProbeChoice,
    effects: BreakerEffects,
}

fn hook(seq: u64, attempts: u32) -> AttemptCandidate {
    AttemptCandidate { seq: Seq(seq), attempts, gives_way: false, member: None }
}

impl Bench {
    fn closed() -> Self {
        let config = DispatchConfig { breaker_failures: 3, ..DispatchConfig::default() };
        let policy = BreakerPolicy::new(&config);
        Self { breaker: CircuitBreaker::default(), policy, now: Instant::now() }
    }

    fn open(signal: SinkSignal) -> Self {
        let mut bench = Self::closed();
        assert!(bench.fail(1..=3, 0, signal));
        bench
    }

    /// Ends an attempt that is not a probe.
    fn end(&mut self, candidate: AttemptCandidate, signal: SinkSignal) -> BreakerEffects {
        let observed = ObservedAttempt { candidate, signal, mark: Seq(100) };
        self.breaker.end(None, observed, &self.policy, self.now)
    }

    /// Fails these hooks, and returns whether the breaker is open.
    fn fail(
        &mut self,
        seqs: impl IntoIterator<Item = u64>,
        attempts: u32,
        signal: SinkSignal,
    ) -> bool {
        for seq in seqs {
            self.end(hook(seq, attempts), signal);
        }
        self.breaker.is_open()
    }

    /// Waits until a row may probe, and runs the probe.
    fn probe(&mut self, candidate: AttemptCandidate, signal: SinkSignal) -> Probed {
        let before = self.now;
        if let BreakerGate::Hold(Some(until)) = self.breaker.gate(candidate.gives_way, before) {
            self.now = until;
        }
        let BreakerGate::Probe(choice) = self.breaker.gate(candidate.gives_way, self.now) else {
            unreachable!("no probe is allowed");
        };

        if choice != ProbeChoice::Oldest {
            self.breaker.take_turn(candidate.seq);
        }
        let probe = self.breaker.begin(candidate, self.now);
        assert!(matches!(self.breaker.gate(true, self.now), BreakerGate::Hold(_)));
        let observed = ObservedAttempt { candidate, signal, mark: Seq(100) };
        let effects = self.breaker.end(probe, observed, &self.policy, self.now);
        Probed { waited: self.now - before, choice, effects }
    }
}

#[test]
fn it_opens_on_consecutive_failures_of_distinct_hooks() {
    let mut bench = Bench::closed();
    assert!(!bench.fail([1, 2, 1, 2, 1, 2], 0, UNKNOWN));
    bench.end(hook(9, 0), SinkSignal::Ok);
    assert!(!bench.fail([3, 4], 0, UNKNOWN));
    assert_eq!(bench.end(hook(5, 0), SinkSignal::Permanent).transition, None);
    assert_eq!(bench.end(hook(6, 0), SinkSignal::Throttled(None)).transition, None);
    assert!(bench.fail([7], 0, UNKNOWN));
}

#[test]
fn retries_count_only_until_the_first_success() {
    assert!(Bench::closed().fail(1..=3, 1, UNKNOWN));
    let mut bench = Bench::closed();
    bench.end(hook(9, 0), SinkSignal::Ok);
    assert!(!bench.fail(1..=8, 1, UNKNOWN));
}

#[test]
fn a_threshold_of_0_disables_it() {
    let mut bench = Bench::closed();
    bench.policy.failures = 0;
    assert!(!bench.fail(1..=100, 0, REFUSED));
    assert_eq!(bench.breaker.held_rows(), HeldRows::None);
}

#[test]
fn the_wait_doubles_to_open_ms_and_then_follows_a_tenth_of_the_outage_to_max_open_ms() {
    let mut bench = Bench::open(REFUSED);
    let waits: Vec<_> =
        (0..45).map(|_| bench.probe(hook(1, 1), REFUSED).waited.as_secs()).collect();
    assert_eq!(waits[..7], [1, 2, 4, 8, 16, 30, 30]);
    assert_eq!(waits[13..17], [30, 30, 33, 36]);
    assert_eq!(waits[43..], [300, 300]);
}

#[test]
fn one_refused_connection_holds_every_row_unless_the_sink_is_busy() {
    let mut quiet = Bench::closed();
    quiet.end(hook(1, 0), SinkSignal::Ok);
    assert_eq!(quiet.end(hook(2, 0), REFUSED).plan, RetryPlan::Queue);

    let mut bench = Bench::closed();
    for _ in 0..BUSY_SUCCESSES {
        bench.end(hook(1, 0), SinkSignal::Ok);
    }
    assert_eq!(bench.end(hook(2, 0), REFUSED).plan, RetryPlan::Backoff);
    assert_eq!(bench.breaker.held_rows(), HeldRows::None);

    bench.now += BUSY_GAP;
    assert_eq!(bench.end(hook(2, 1), REFUSED).plan, RetryPlan::Queue);
    assert_eq!((bench.breaker.held_rows(), bench.breaker.state()), (HeldRows::All, "closed"));
}

#[test]
fn a_probe_uses_an_attempt_only_as_the_scheduled_retry_of_a_closed_breaker() {
    let mut bench = Bench::closed();
    bench.end(hook(1, 0), REFUSED);
    bench.breaker.follow_retry(bench.now + Duration::from_secs(60));

    assert!(bench.breaker.hold(hook(2, 0)));
    let early = bench.probe(hook(1, 1), REFUSED);
    assert_eq!((early.waited, early.choice), (EARLY_PROBE_GAP, ProbeChoice::Oldest));
    assert_eq!(early.effects.plan, RetryPlan::QueueWithoutAttempt);

    let retry = bench.probe(hook(1, 1), REFUSED);
    assert_eq!((retry.waited.as_millis(), retry.effects.plan), (59_500, RetryPlan::Queue));

    // The third waiting hook opens the breaker.
    bench.breaker.hold(hook(3, 0));
    assert!(bench.probe(hook(1, 2), REFUSED).effects.transition.is_some());
    assert_eq!(bench.probe(hook(1, 2), REFUSED).effects.plan, RetryPlan::QueueWithoutAttempt);
}

#[test]
fn after_a_502_for_the_oldest_hook_another_probes_immediately() {
    let mut bench = Bench::open(BAD_GATEWAY);
    for (before, other) in [(u64::MAX, 3), (3, 2)] {
        assert_eq!(bench.probe(hook(1, 1), BAD_GATEWAY).choice, ProbeChoice::Oldest);
        let second = bench.probe(hook(other, 1), BAD_GATEWAY);
        assert_eq!(second.waited, Duration::ZERO);
        assert_eq!(
            second.choice,
            ProbeChoice::InTurn { before: Seq(before), except: Some(Seq(1)) }
        );
    }
}

#[test]
fn a_resent_hook_does_not_wait_for_the_retry_of_a_hook_that_gets_502() {
    let mut bench = Bench::closed();
    bench.end(hook(1, 0), BAD_GATEWAY);
    bench.breaker.follow_retry(bench.now + Duration::from_secs(300));

    let resent = AttemptCandidate { gives_way: true, ..hook(2, 0) };
    assert!(bench.breaker.hold(resent));
    assert_eq!(bench.probe(hook(1, 1), BAD_GATEWAY).waited, EARLY_PROBE_GAP);
    assert_eq!(bench.probe(resent, SinkSignal::Ok).waited, Duration::ZERO);
}

#[test]
fn the_hooks_of_a_resent_backlog_share_one_probe_after_a_502() {
    let mut bench = Bench::closed();
    bench.end(hook(1, 1), BAD_GATEWAY);
    for seq in 2..=12 {
        assert!(bench.breaker.hold(hook(seq, 1)));
    }

    assert_eq!(bench.probe(hook(12, 1), BAD_GATEWAY).waited, Duration::ZERO);
    let next = bench.probe(hook(1, 2), BAD_GATEWAY);
    assert_eq!((next.waited, next.choice), (FIRST_WAIT, ProbeChoice::Oldest));
}

#[test]
fn a_502_for_a_hook_that_a_later_one_has_overtaken_is_that_hooks_failure() {
    let mut bench = Bench::closed();
    bench.end(hook(2, 0), SinkSignal::Ok);
    bench.now += BUSY_GAP;
    assert_eq!(bench.end(hook(1, 1), BAD_GATEWAY).plan, RetryPlan::Repeat);
    assert_eq!(bench.end(hook(3, 0), BAD_GATEWAY).plan, RetryPlan::Queue);
}

#[test]
fn a_failing_handler_still_gets_new_hooks() {
    let mut bench = Bench::open(HANDLER_FAILED);
    assert!(!bench.breaker.hold(hook(4, 0)));

    let retry = AttemptCandidate { gives_way: true, ..hook(1, 1) };
    assert!(bench.breaker.hold(retry));
    let probed = bench.probe(retry, HANDLER_FAILED);
    assert_eq!((probed.choice, probed.effects.plan), (FROM_NEWEST, RetryPlan::Repeat));
}

#[test]
fn each_new_hook_causes_one_early_probe_up_to_a_limit() {
    let mut bench = Bench::open(UNKNOWN);
    for _ in 0..6 {
        bench.probe(hook(1, 1), UNKNOWN);
    }
    for seq in 110..200 {
        bench.breaker.hold(hook(seq, 0));
    }

    assert_eq!(bench.probe(hook(199, 0), UNKNOWN).choice, FROM_NEWEST);
    let waits = (110..199).rev().map(|seq| bench.probe(hook(seq, 0), UNKNOWN).waited);
    assert_eq!(waits.take_while(|wait| *wait == EARLY_PROBE_GAP).count(), 63);
}

#[test]
fn a_probe_that_sends_nothing_lets_the_next_row_probe() {
    let mut bench = Bench::open(UNKNOWN);
    bench.probe(hook(1, 1), SinkSignal::NotSent);
    assert_eq!(bench.breaker.state(), "open");
    assert_eq!(bench.probe(hook(2, 1), SinkSignal::Ok).waited, Duration::ZERO);
}

#[test]
fn any_success_ends_an_outage_and_so_does_a_probe_that_shows_the_sink_is_up() {
    let throttled = SinkSignal::Throttled(None);
    for signal in [SinkSignal::Ok, SinkSignal::Permanent, throttled, HANDLER_FAILED] {
        let closed = Some(BreakerTransition::Closed);
        assert_eq!(Bench::open(REFUSED).probe(hook(1, 1), signal).effects.transition, closed);
        let late = Bench::open(REFUSED).end(hook(4, 0), signal);
        assert_eq!(late.has_ended_outage, signal == SinkSignal::Ok);
    }
}
