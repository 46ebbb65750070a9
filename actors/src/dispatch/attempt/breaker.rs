//! The circuit breaker of a sink. No I/O: its state is in memory only, so a restart closes every breaker.
//!
//! During an *outage*, the sink's rows wait in its queues in the store, in the order of their hooks, and single rows *probe* it.
//! A success ends the outage, and the queues drain oldest first. The [kind](FailureKind) of the last failure decides the rest:
//!
//! | Kind | The outage begins | The failed row | The probe | A new hook |
//! | --- | --- | --- | --- | --- |
//! | Unreachable | Immediately | Returns to the queue | The oldest | Causes an early probe |
//! | Gateway | Immediately | Returns to the queue | The oldest, and if that fails one in turn for each new hook | Causes an early probe |
//! | Handler | When the breaker opens | Waits for its retry | The next in turn | Is attempted |
//! | Timed out, unknown | When the breaker opens | Waits for its retry | The next in turn | Causes an early probe |
//!
//! Turns go from the newest hook to the oldest, and a new hook starts them again. So *poison hooks*, which fail on a healthy
//! worker, do not keep a good hook from ending the outage. Only the store knows whether other hooks wait: the queue can be older
//! than the outage, as after a restart or an operator's retry.
//!
//! The breaker *opens* once enough distinct hooks have failed or are waiting. Until then, probes follow the retries of the row
//! that failed. Afterwards their wait starts short and doubles, so the time to recover is proportional to the outage.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::dispatch::config::DispatchConfig;
use crate::dispatch::rows::failure::{FailureKind, RetryPlan};
use crate::model::ids::Seq;

/// The wait before the first probe of an open breaker.
const FIRST_WAIT: Duration = Duration::from_secs(1);

/// The wait exceeds `breaker_open_ms` only while it is at most the outage divided by this.
const OUTAGE_PER_WAIT: u32 = 10;

/// The shortest time from the start of a probe to an early probe.
const EARLY_PROBE_GAP: Duration = Duration::from_millis(500);

/// The same while a probe is running. Its hook may hang, or its handler may be slow.
const OVERLAPPING_PROBE_GAP: Duration = Duration::from_secs(1);

/// The most early probes that new hooks can save up.
const MAX_EARLY_PROBES: u32 = 64;

/// The most probes that overlap after the sink's failure. They are the start of a backlog, which must not swamp a slow handler.
const MAX_OVERLAPPING_PROBES: u32 = 4;

/// A sink is *busy* after this many successes, each within `BUSY_GAP` of the next. A single failure then begins no outage, because
/// the sink would stop for each stray 503.
const BUSY_SUCCESSES: u32 = 16;
const BUSY_GAP: Duration = Duration::from_secs(1);

/// The failure threshold and wait limits of a breaker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BreakerPolicy {
    /// Distinct failing hooks that open the breaker; 0 disables it.
    failures: usize,
    pub(super) open: Duration,
    pub(super) max_open: Duration,
}

impl BreakerPolicy {
    pub(crate) fn new(config: &DispatchConfig) -> Self {
        Self {
            failures: usize::try_from(config.breaker_failures).unwrap_or(usize::MAX),
            open: Duration::from_millis(config.breaker_open_ms),
            max_open: Duration::from_millis(config.breaker_max_open_ms),
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.failures > 0
    }

    fn longest_wait(&self, outage: Duration) -> Duration {
        (outage / OUTAGE_PER_WAIT).max(self.open).min(self.max_open)
    }
}

/// The properties of a row that the breaker considers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AttemptCandidate {
    pub(crate) seq: Seq,
    /// Its failed attempts so far.
    pub(crate) attempts: u32,
    /// See [`crate::dispatch::rows::job::gives_way`].
    pub(crate) gives_way: bool,
    /// See [`crate::dispatch::rows::targets::SinkTarget::member`].
    pub(crate) member: Option<usize>,
}

/// The rows that wait for the end of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HeldRows {
    None,
    /// Those that give way: retries of hooks that the handler has failed, and replays.
    GivingWay,
    All,
}

impl HeldRows {
    pub(crate) const fn includes(self, gives_way: bool) -> bool {
        match self {
            Self::None => false,
            Self::GivingWay => gives_way,
            Self::All => true,
        }
    }
}

/// The waiting row that should probe the sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeChoice {
    Oldest,
    /// The newest before this hook, or else the newest of all. The hook `except` has just failed as the oldest.
    InTurn {
        before: Seq,
        except: Option<Seq>,
    },
}

/// The breaker's decision for a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BreakerGate {
    Run,
    /// The row is held, but one held row may start.
    Probe(ProbeChoice),
    /// The row is held. The next probe is at this time, or else after the end of the running one.
    Hold(Option<Instant>),
}

/// The cause of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// The wait has ended.
    Scheduled,
    /// A new hook has arrived.
    Early,
    /// The oldest hook has just got 502 or 503.
    Second,
}

/// The result of an attempt, classified by what it shows about the sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SinkSignal {
    Ok,
    /// The sink is up, and rejected this hook permanently.
    Permanent,
    /// The sink is up, and requests fewer deliveries, for this long if it specified a time.
    Throttled(Option<Duration>),
    /// A destination throttles only this hook's tenant, as far as the node can tell.
    TenantThrottled,
    Failed(FailureKind),
    /// The sink's template failed, so nothing is known about the receiver.
    NotSent,
}

/// A finished attempt.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ObservedAttempt {
    pub(crate) candidate: AttemptCandidate,
    pub(crate) signal: SinkSignal,
    /// The seq of the newest accepted hook when the attempt ended.
    pub(crate) mark: Seq,
}

/// A change of state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BreakerTransition {
    /// The breaker opened, or a scheduled probe failed. The next one follows after this long.
    Opened(Duration),
    Closed,
}

/// The effects of a finished attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BreakerEffects {
    pub(crate) transition: Option<BreakerTransition>,
    pub(crate) has_ended_outage: bool,
    pub(crate) plan: RetryPlan,
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    kind: FailureKind,
    /// The wait before the next scheduled probe; `None` until the breaker opens.
    wait: Option<Duration>,
    scheduled_at: Instant,
    running_probes: u32,
    /// The start of the last probe, or of the outage.
    probed_at: Instant,
    /// One for each new hook that has not caused a probe yet.
    early_probes: u32,
    /// The oldest hook, if it has just got 502 or 503, so that other hooks probe next.
    failed_oldest: Option<Seq>,
    /// The next in turn is the newest hook before this one.
    turn: Seq,
    /// The newest hook that has been added to `early_probes`.
    newest: Seq,
}

impl Outage {
    fn new(kind: FailureKind, failed: ObservedAttempt, now: Instant) -> Self {
        // Hooks that were already waiting count as new only if their probes are free. They could swamp a worker that is slow.
        let newest = if kind.is_of_sink() { failed.candidate.seq } else { failed.mark };

        // A hook that has failed before may be the first of an earlier outage's queue.
        let may_block_others = kind == FailureKind::Gateway && failed.candidate.attempts > 0;
        Self {
            since: now,
            kind,
            wait: None,
            scheduled_at: now + FIRST_WAIT,
            running_probes: 0,
            probed_at: now,
            early_probes: 0,
            failed_oldest: may_block_others.then_some(failed.candidate.seq),
            turn: Seq(u64::MAX),
            newest,
        }
    }

    /// The cause and the time of the next probe.
    fn next_probe(&self) -> Option<(Probe, Instant)> {
        if self.running_probes > 0 {
            let at = self.probed_at + OVERLAPPING_PROBE_GAP;
            let is_full = self.kind.is_of_sink() && self.running_probes >= MAX_OVERLAPPING_PROBES;
            return (self.early_probes > 0 && !is_full).then_some((Probe::Early, at));
        }
        // It follows immediately. If the worker recovered in between, a newer hook would arrive before the oldest.
        if self.failed_oldest.is_some() {
            return Some((Probe::Second, self.probed_at));
        }

        let early_at = self.probed_at + EARLY_PROBE_GAP;
        if self.early_probes > 0 && early_at < self.scheduled_at {
            Some((Probe::Early, early_at))
        } else {
            Some((Probe::Scheduled, self.scheduled_at))
        }
    }

    const fn choice(&self) -> ProbeChoice {
        if self.kind.is_of_sink() && self.failed_oldest.is_none() {
            ProbeChoice::Oldest
        } else {
            ProbeChoice::InTurn { before: self.turn, except: self.failed_oldest }
        }
    }

    fn begin_probe(&mut self, now: Instant) -> Probe {
        let probe = match self.next_probe() {
            Some((Probe::Second, _)) => Probe::Second,
            _ if self.running_probes == 0 && now >= self.scheduled_at => Probe::Scheduled,
            _ => Probe::Early,
        };

        // A new hook keeps its early probe while the oldest is tried, in case that attempt takes long.
        if self.choice() != ProbeChoice::Oldest {
            self.early_probes = self.early_probes.saturating_sub(1);
        }

        self.running_probes += 1;
        self.probed_at = now;
        probe
    }

    /// Decides whether other hooks follow a probe that has failed.
    fn plan_next_probe(&mut self, probe: Probe, seq: Seq) {
        let is_gateway = self.kind == FailureKind::Gateway;
        self.failed_oldest = match probe {
            Probe::Scheduled | Probe::Early if is_gateway => Some(seq),
            Probe::Second if is_gateway && self.early_probes > 0 => self.failed_oldest,
            Probe::Scheduled | Probe::Early | Probe::Second => None,
        };

        // The new hooks would fail in the same way, or have had their turns.
        if self.kind.is_of_sink() && self.failed_oldest.is_none() {
            self.early_probes = 0;
        }
    }

    /// Opens the breaker, or doubles its wait.
    fn back_off(&mut self, policy: &BreakerPolicy, now: Instant) -> BreakerTransition {
        let longest = policy.longest_wait(now.saturating_duration_since(self.since));
        let wait = self.wait.map_or(FIRST_WAIT, |wait| wait.saturating_mul(2)).min(longest);
        self.wait = Some(wait);
        self.scheduled_at = now + wait;
        BreakerTransition::Opened(wait)
    }
}

#[derive(Clone, Copy, Debug)]
struct Success {
    at: Instant,
    /// The newest hook that has succeeded.
    newest: Seq,
    /// The successes since the last gap of `BUSY_GAP`.
    streak: u32,
}

impl Success {
    fn after(last: Option<Self>, seq: Seq, now: Instant) -> Self {
        let Some(last) = last else { return Self { at: now, newest: seq, streak: 1 } };
        let streak = if now < last.at + BUSY_GAP { last.streak.saturating_add(1) } else { 1 };
        Self { at: now, newest: last.newest.max(seq), streak }
    }

    fn is_busy(self, now: Instant) -> bool {
        self.streak >= BUSY_SUCCESSES && now < self.at + BUSY_GAP
    }
}

/// The circuit breaker of one sink.
#[derive(Debug, Default)]
pub(crate) struct CircuitBreaker {
    /// The hooks that have failed or are held, since the last success. It stops growing once the breaker is open.
    failing: BTreeSet<Seq>,
    last_success: Option<Success>,
    outage: Option<Outage>,
}

impl CircuitBreaker {
    pub(crate) fn held_rows(&self) -> HeldRows {
        match &self.outage {
            None => HeldRows::None,
            // Without the node, the handler would get every new hook too.
            Some(outage) if outage.kind == FailureKind::Handler => HeldRows::GivingWay,
            Some(_) => HeldRows::All,
        }
    }

    pub(crate) fn gate(&self, gives_way: bool, now: Instant) -> BreakerGate {
        let outage = match &self.outage {
            Some(outage) if self.held_rows().includes(gives_way) => outage,
            Some(_) | None => return BreakerGate::Run,
        };
        match outage.next_probe() {
            Some((_, at)) if at <= now => BreakerGate::Probe(outage.choice()),
            Some((_, at)) => BreakerGate::Hold(Some(at)),
            None => BreakerGate::Hold(None),
        }
    }

    /// Returns whether a row that has become due must wait in the sink's queue, and records it if so.
    pub(crate) fn hold(&mut self, candidate: AttemptCandidate) -> bool {
        let is_held = self.held_rows().includes(candidate.gives_way);
        let Some(outage) = self.outage.as_mut().filter(|_| is_held) else { return false };

        let is_first_wait = outage.wait.is_none() && self.failing.insert(candidate.seq);
        let is_new =
            candidate.attempts == 0 && !candidate.gives_way && candidate.seq > outage.newest;

        if is_new {
            outage.newest = candidate.seq;
            outage.turn = Seq(u64::MAX);
            outage.early_probes = MAX_EARLY_PROBES.min(outage.early_probes + 1);
        } else if is_first_wait && outage.kind == FailureKind::Gateway {
            // Until the breaker opens, one poison hook may be the entire outage, and a resent hook must not wait for its backoff.
            // Such hooks share one probe. With one each, a worker that is down would get its whole backlog, newest first.
            outage.turn = Seq(u64::MAX);
            outage.early_probes = outage.early_probes.max(1);
        }
        true
    }

    /// Records the hook that was chosen for [`ProbeChoice::InTurn`]. A new hook may be held before that probe begins.
    pub(crate) fn take_turn(&mut self, seq: Seq) {
        if let Some(outage) = &mut self.outage {
            outage.turn = seq;
        }
    }

    /// Cancels the probe that follows a 502 or 503 for the oldest hook, because no other hook waits.
    pub(crate) fn skip_turn(&mut self) {
        if let Some(outage) = &mut self.outage {
            outage.failed_oldest = None;
            outage.early_probes = 0;
        }
    }

    /// Records the start of an attempt that [`Self::gate`] allowed. Returns its cause if it is a probe.
    pub(crate) fn begin(&mut self, candidate: AttemptCandidate, now: Instant) -> Option<Probe> {
        if !self.held_rows().includes(candidate.gives_way) {
            return None;
        }
        Some(self.outage.as_mut()?.begin_probe(now))
    }

    /// Records the end of an attempt. `probe` is the value that [`Self::begin`] returned for it.
    pub(crate) fn end(
        &mut self,
        probe: Option<Probe>,
        observed: ObservedAttempt,
        policy: &BreakerPolicy,
        now: Instant,
    ) -> BreakerEffects {
        let probe = self.end_probe(probe);
        match observed.signal {
            SinkSignal::Ok => {
                self.last_success =
                    Some(Success::after(self.last_success, observed.candidate.seq, now));
                self.end_outage()
            }
            SinkSignal::Permanent | SinkSignal::Throttled(_) | SinkSignal::TenantThrottled
                if probe.is_some() =>
            {
                self.end_outage()
            }
            SinkSignal::Permanent
            | SinkSignal::Throttled(_)
            | SinkSignal::TenantThrottled
            | SinkSignal::NotSent => BreakerEffects::default(),
            SinkSignal::Failed(kind) => self.failed(probe, observed, kind, policy, now),
        }
    }

    /// Returns `None` for the probe of an earlier outage.
    fn end_probe(&mut self, probe: Option<Probe>) -> Option<Probe> {
        let probe = probe?;
        let outage = self.outage.as_mut()?;
        outage.running_probes = outage.running_probes.checked_sub(1)?;
        Some(probe)
    }

    fn end_outage(&mut self) -> BreakerEffects {
        let transition = self.is_open().then_some(BreakerTransition::Closed);
        self.failing.clear();
        let has_ended_outage = self.outage.take().is_some();
        BreakerEffects { transition, has_ended_outage, plan: RetryPlan::Backoff }
    }

    /// Whether there is an outage, and the sink itself has caused it.
    pub(super) fn is_down(&self) -> bool {
        self.outage.as_ref().is_some_and(|outage| outage.kind.is_of_sink())
    }

    /// A sink that has accepted a later hook is up, so the hook `seq` is the likely cause of its own 502 or 503.
    pub(super) fn likely_kind(&self, kind: FailureKind, seq: Seq) -> FailureKind {
        let is_overtaken = self.last_success.is_some_and(|last| last.newest > seq);
        let is_of_hook = kind == FailureKind::Gateway && is_overtaken && !self.is_down();
        if is_of_hook { FailureKind::Handler } else { kind }
    }

    fn failed(
        &mut self,
        probe: Option<Probe>,
        observed: ObservedAttempt,
        kind: FailureKind,
        policy: &BreakerPolicy,
        now: Instant,
    ) -> BreakerEffects {
        let candidate = observed.candidate;
        let was_down = self.is_down();
        let kind = self.likely_kind(kind, candidate.seq);
        let own_plan = if kind.may_have_run() { RetryPlan::Repeat } else { RetryPlan::Backoff };

        // A probe that reaches the handler ends the sink's outage. Any other such attempt began before that outage.
        if was_down && !kind.is_of_sink() {
            let effects =
                if probe.is_some() { self.end_outage() } else { BreakerEffects::default() };
            return BreakerEffects { plan: own_plan, ..effects };
        }

        let is_free = probe.is_some_and(|probe| probe != Probe::Scheduled || self.is_open());
        let transition = self.record_failure(probe, observed, kind, policy, now);
        let plan = if self.outage.is_none() || !kind.is_of_sink() {
            own_plan
        } else if is_free && candidate.attempts > 0 {
            RetryPlan::QueueWithoutAttempt
        } else {
            RetryPlan::Queue
        };
        BreakerEffects { transition, has_ended_outage: false, plan }
    }

    /// Begins or continues an outage, if this failure shows one.
    fn record_failure(
        &mut self,
        probe: Option<Probe>,
        observed: ObservedAttempt,
        kind: FailureKind,
        policy: &BreakerPolicy,
        now: Instant,
    ) -> Option<BreakerTransition> {
        if !policy.is_enabled() {
            return None;
        }

        // A hook that has failed before is expected to fail again, so its retry does not count against a sink that has worked.
        let candidate = observed.candidate;
        let was_open = self.is_open();
        if !was_open && (candidate.attempts == 0 || self.last_success.is_none()) {
            self.failing.insert(candidate.seq);
        }
        let opens = !was_open && self.failing.len() >= policy.failures;
        let is_busy = self.last_success.is_some_and(|last| last.is_busy(now));
        if self.outage.is_none() && !opens && (is_busy || !kind.is_of_sink()) {
            return None;
        }

        let outage = self.outage.get_or_insert_with(|| Outage::new(kind, observed, now));
        outage.kind = kind;
        if let Some(probe) = probe {
            outage.plan_next_probe(probe, candidate.seq);
        }

        let is_scheduled = probe == Some(Probe::Scheduled);
        if opens || (was_open && is_scheduled) {
            return Some(outage.back_off(policy, now));
        }
        if is_scheduled {
            // This lasts only until `follow_retry`.
            outage.scheduled_at = now + FIRST_WAIT;
        }
        None
    }

    /// Schedules the next probe for the retry of a row that has [`RetryPlan::Queue`].
    pub(crate) fn follow_retry(&mut self, at: Instant) {
        if let Some(outage) = self.outage.as_mut().filter(|outage| outage.wait.is_none()) {
            outage.scheduled_at = at;
        }
    }

    /// Lets the next probe start, because those in progress may never end.
    pub(crate) fn abandon_probes(&mut self) {
        if let Some(outage) = &mut self.outage {
            outage.running_probes = 0;
        }
    }

    /// `closed`, `open`, or `half_open` while a probe runs.
    pub(crate) fn state(&self) -> &'static str {
        match &self.outage {
            Some(Outage { wait: Some(_), running_probes: 0, .. }) => "open",
            Some(Outage { wait: Some(_), .. }) => "half_open",
            Some(Outage { wait: None, .. }) | None => "closed",
        }
    }

    /// True from the opening until it closes, including while a probe runs.
    pub(crate) fn is_open(&self) -> bool {
        self.outage.as_ref().is_some_and(|outage| outage.wait.is_some())
    }
}

#[cfg(test)]
mod tests;
