//! What dispatch remembers, and one turn of its work.

mod claiming;
mod purging;
mod replaying;
mod settling;
mod shown;
mod sources;
mod stop;
mod timer;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ractor::ActorRef;
use tokio::task::AbortHandle;
use tokio::time::Instant;
use tracing::warn;

use super::attempts::{Attempts, AttemptsArgs, End};
use super::breaker::BreakerPolicy;
use super::canary;
use super::claim::Claims;
use super::commits::Commits;
use super::flush::Outcomes;
use super::held::Held;
use super::lanes::{Handover, Lanes};
use super::left::Left;
use super::load::Claiming;
use super::outcomes::{Change, DeadLetter, Rules, Settled};
use super::pressure::{Pressure, Reading};
use super::queues::{Limits, Queues};
use super::targets::Targets;
use super::{DispatchArgs, DispatchMsg};
use crate::model::ids::TenantOrd;
use crate::model::retry::RetryPolicy;
use crate::ports::{Clock, KvError, Outcome};
use crate::queue::reclaim::Sweep;
use crate::store::RowWriter;

/// Between two looks at what no message tells: clocks that were set, a store that is open again, markers left over.
const HOUSEKEEPING: Duration = Duration::from_secs(1);

/// Of these, the one that sweeps the markers of cleared obligations.
const SWEEP_EVERY: u64 = 60;

/// Pages claimed, or chunks swept, before messages are looked at again.
const STEPS_A_TURN: usize = 8;

/// Tenants that a gauge tells of: there can be any number, and each is a series.
pub const TENANTS_SHOWN: usize = 32;

/// How far a turn came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Worked {
    Done,
    /// There is more to do at once.
    InPart,
    /// The store has to be opened again first.
    NotYet,
}

pub struct DispatchState {
    args: DispatchArgs,
    myself: ActorRef<DispatchMsg>,
    clock: Arc<dyn Clock>,
    targets: Targets,
    rules: Rules,
    attempts: Attempts,
    writer: RowWriter,
    held: Held,
    outcomes: Outcomes,
    commits: Commits,
    claims: Claims,
    lanes: Lanes,
    sweep: Sweep,
    pressure: Pressure,
    /// Nothing is attempted any more.
    stopping: bool,
    /// Whether the claims of a predecessor have been recovered.
    started: bool,
    /// Whether the markers it may have lost have been put back.
    restored: bool,
    /// Hooks may have been synced.
    woken: bool,
    /// There may be other rows to claim.
    look: bool,
    /// The last claim was a full page: there is more.
    more: bool,
    /// What the last claim left of the rows that are due.
    left: Left,
    /// Wake-ups before this are answered then, unless there is nothing else to do.
    look_after: Instant,
    /// When to look if nothing says so before, in Unix milliseconds.
    next_look_ms: u64,
    oldest_due_at_ms: Option<u64>,
    next_housekeeping: Instant,
    housekeepings: u64,
    timer: Option<(Instant, AbortHandle)>,
    /// The store refused something, and it was said.
    complained: bool,
}

impl DispatchState {
    pub(super) fn new(args: DispatchArgs, myself: ActorRef<DispatchMsg>) -> Self {
        let config = &args.config;
        let clock = Arc::clone(&args.clock);
        let limits = Limits {
            total: config.concurrency.max(1),
            per_key: config.sink_concurrency.unwrap_or(config.concurrency).max(1),
            stalled: config.stalled(),
            percents: canary::percents(config.tenants.percents()),
        };
        let attempts = Attempts::new(AttemptsArgs {
            queues: Queues::new(limits, BreakerPolicy::new(config)),
            attempt_timeout: Duration::from_millis(config.attempt_timeout_ms),
            clock: Arc::clone(&clock),
            events: Arc::clone(&args.events),
            owner: myself.clone(),
        });
        let claims = Claims::new(config, args.url_tenants);
        let retry = RetryPolicy::from(config.retry);
        let attempt_timeout_ms = config.attempt_timeout_ms;
        Self {
            myself,
            targets: Targets::new(args.sources.now()),
            rules: Rules { retry, attempt_timeout_ms, version: args.version },
            attempts,
            writer: RowWriter::new(args.store.clone()),
            held: Held::default(),
            outcomes: Outcomes::default(),
            commits: Commits::new(args.handle.synced.subscribe(), args.mark.get()),
            claims,
            lanes: Lanes::new(),
            sweep: Sweep::of_dispatch(),
            pressure: Pressure::new(args.max_linger, reading(&args)),
            stopping: false,
            started: false,
            restored: false,
            woken: false,
            look: true,
            more: false,
            left: Left::Nothing,
            look_after: Instant::now(),
            next_look_ms: 0,
            oldest_due_at_ms: None,
            next_housekeeping: Instant::now() + HOUSEKEEPING,
            housekeepings: 0,
            timer: None,
            complained: false,
            clock,
            args,
        }
    }

    pub(super) async fn woken(&mut self) {
        self.args.handle.bell.answered();
        self.woken = true;
        self.turn().await;
    }

    pub(super) async fn timer_fired(&mut self) {
        self.timer = None;
        self.turn().await;
    }

    /// Does whatever there is to do, and sees to it that it is called again in time.
    pub(super) async fn turn(&mut self) {
        self.commits.receive();
        self.keep_house();
        self.follow_sources();
        let worked = self.work().await;
        if let Err(error) = &worked
            && !self.complained
        {
            warn!(%error, "dispatch cannot use the store; it goes on once that works again");
        }
        self.complained = worked.is_err();
        self.attempts.set_hungry(self.more || self.left.is_something());
        self.attempts.fill();
        self.show();
        match worked {
            Ok(Worked::Done) => self.set_timer(),
            // Others may have something to say in between.
            Ok(Worked::InPart) => self.set_timer_at(Instant::now()),
            Ok(Worked::NotYet) | Err(_) => self.set_timer_at(self.next_housekeeping),
        }
    }

    fn keep_house(&mut self) {
        let now = Instant::now();
        if now < self.next_housekeeping {
            return;
        }
        self.next_housekeeping = now + HOUSEKEEPING;
        self.housekeepings += 1;
        self.look |= self.commits.check(self.args.mark.get());
        self.held.tidy(now);
        self.args.handle.tenants.send_replace(self.held.most(TENANTS_SHOWN).into());
        if self.housekeepings.is_multiple_of(SWEEP_EVERY) && !self.sweep.is_under_way() {
            self.sweep.begin();
        }
    }

    async fn work(&mut self) -> Result<Worked, KvError> {
        if !self.settle().await? {
            return Ok(Worked::NotYet);
        }
        self.restore_markers().await?;
        for _ in 0..STEPS_A_TURN {
            self.flush_due().await?;
            if !self.wants_to_claim() {
                break;
            }
            self.claim().await?;
            self.attempts.fill();
        }
        // One chunk per turn: an archived backlog has a marker for each of its hooks.
        self.sweep.step(&mut self.writer).await?;
        for _ in 0..STEPS_A_TURN {
            self.look |= self.lanes.sweep(&mut self.writer).await?;
        }
        let sweeps = self.sweep.is_under_way() || self.lanes.is_sweeping();
        let is_done = !self.wants_to_claim() && !sweeps && !self.outcomes.is_urgent();
        Ok(if is_done { Worked::Done } else { Worked::InPart })
    }

    /// Writes outcomes once there are enough of them, or one has waited long enough.
    async fn flush_due(&mut self) -> Result<(), KvError> {
        let is_due = self.outcomes.is_due(self.attempts.done(), Instant::now());
        let is_due = is_due || self.attempts.is_urgent();
        if is_due || self.attempts.is_starving() { self.flush().await } else { Ok(()) }
    }

    /// Writes every outcome there is.
    async fn flush(&mut self) -> Result<(), KvError> {
        let (rules, entropy, held) = (&self.rules, &self.args.entropy, &self.held);
        let mut done = self.attempts.take();
        // What came of a row that was purged meanwhile is nobody's business.
        done.retain(|done| held.is_held_by(&done.job.claimed.key(), done.job.ticket));
        // The store finds the place of a key fastest beside the last one.
        done.sort_by_cached_key(|done| done.job.claimed.row());
        for done in done.iter().filter(|done| done.end == End::Answered(Outcome::Ok)) {
            let begun_ms = done.at_ms.saturating_sub(done.took_ms);
            self.pressure.delivered(begun_ms.saturating_sub(done.job.row.at_ms));
        }
        self.pressure.judge(reading(&self.args));
        let done = done.into_iter();
        self.outcomes.extend(done.map(|done| rules.settle(done, entropy.unit())));
        loop {
            let now_ms = self.clock.now_ms();
            let mark = self.args.mark.get();
            self.follow_sources();
            let handover = Handover {
                claiming: Claiming {
                    targets: &self.targets,
                    rules: &self.rules,
                    attempts: &self.attempts,
                    now_ms,
                },
                mark,
                max_bytes: self.args.config.max_inflight_bytes,
                claims: !self.stopping,
            };
            let (writer, held) = (&mut self.writer, &mut self.held);
            let sole_rows = &self.commits.sole_rows;
            let (written, next) =
                self.outcomes.write(writer, held, &mut self.lanes, &handover, sole_rows).await?;
            for job in next.jobs {
                let weight = self.claims.weight(job.claimed.tenant);
                self.attempts.push(job, weight);
            }
            self.promoted(next.tenants, now_ms);
            self.written(written);
            if self.outcomes.settled() == 0 {
                return Ok(());
            }
        }
    }

    fn written(&mut self, written: Vec<Settled>) {
        // What was left may have room now.
        self.look |= written.iter().any(|settled| self.left.waits_for(settled.claimed.tenant));
        for settled in &written {
            if let Some(due_ms) = settled.due_ms() {
                self.claims.put(settled.claimed.tenant, due_ms);
                self.next_look_ms = self.next_look_ms.min(due_ms);
            }
            match &settled.change {
                Change::Dead(dead) => self.announce(dead),
                Change::Delivered
                | Change::Retry { .. }
                | Change::Park { .. }
                | Change::NoHook
                | Change::NoRow => {}
            }
        }
    }

    /// Tenants have got rows that are due now.
    fn promoted(&mut self, tenants: BTreeSet<TenantOrd>, now_ms: u64) {
        for tenant in tenants {
            self.claims.put(tenant, now_ms);
            self.next_look_ms = self.next_look_ms.min(now_ms);
        }
    }

    fn announce(&self, dead: &DeadLetter) {
        dead.announce(&self.args.instance, self.args.events.as_ref());
    }
}

fn reading(args: &DispatchArgs) -> Reading {
    Reading { at: Instant::now(), busy: args.cpu.busy(), mark: args.mark.get() }
}
