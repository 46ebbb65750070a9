//! Model-based test: random commands to a complete node, checked against a simple model (`Books`) of maps and numbers.
//!
//! The model separately tracks the state that would survive a power cut. There are only two tenants, and a command on an
//! attempt chooses among three attempts, so that commands interact. Time advances in hours, and only by command.

mod world;

use std::collections::BTreeMap;

use proptest::prelude::*;
use proptest_state_machine::{ReferenceStateMachine, StateMachineTest};

pub use world::{Disk, World};

/// One command.
#[derive(Clone, Debug)]
pub enum Step {
    /// Hooks that arrive together, each with `sinks` deliveries.
    Commit {
        tenant: usize,
        sinks: u16,
        hooks: usize,
    },
    /// A commit whose fsync fails.
    FailSync {
        tenant: usize,
        sinks: u16,
    },
    /// Hooks of one sink that arrive together with the same dedupe key.
    CommitKeyed {
        tenant: usize,
        key: u8,
        hooks: usize,
    },
    /// A commit of one keyed hook whose fsync fails.
    FailSyncKeyed {
        tenant: usize,
        key: u8,
    },
    /// A commit whose fsync fails, and loses every unsynced write.
    LoseWrites {
        tenant: usize,
        sinks: u16,
    },
    /// The receiver responds to one of the attempts in flight, and the node syncs that result.
    Deliver(usize),
    Fail(usize),
    Refuse(usize),
    /// Advances time until every retry is due.
    Advance,
    CrashDispatch,
    Kill,
    CutPower,
    /// A graceful restart, during which all attempts in flight succeed.
    StopStart,
}

/// A delivery row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Row {
    pub attempts: u32,
    pub is_dead: bool,
    /// The hour of the last failure. The row is not retried within that hour.
    pub failed_in: Option<u64>,
}

/// Delivery rows, by hook and sink.
pub type Rows = BTreeMap<(usize, u16), Row>;

/// The TTL of a dedupe key, in hours.
pub const KEY_HOURS: u64 = 3;

/// The hook that holds each dedupe key of a tenant, and the hour it was committed in.
pub type Keys = BTreeMap<(usize, u8), (usize, u64)>;

/// The model of the node's state.
#[derive(Clone, Debug, Default)]
pub struct Books {
    pub applied: Rows,
    /// The rows that would survive a power cut.
    pub durable: Rows,
    /// Dedupe keys. Every change is synced, so a power cut does not affect them.
    pub keys: Keys,
    /// The tenant of every hook that was ever sent.
    pub tenants: Vec<usize>,
    pub hour: u64,
}

/// A row is dead-lettered after this many attempts.
pub const MAX_ATTEMPTS: u32 = 3;

impl Books {
    /// Returns the attempts in flight.
    pub fn asked(&self) -> Vec<(usize, u16)> {
        let asked = self.applied.iter().filter(|(_, row)| self.is_asked(row));
        asked.map(|(key, _)| *key).collect()
    }

    pub fn is_asked(&self, row: &Row) -> bool {
        !row.is_dead && row.failed_in.is_none_or(|hour| hour < self.hour)
    }

    pub fn choose(&self, which: usize) -> Option<(usize, u16)> {
        let asked = self.asked();
        (!asked.is_empty()).then(|| asked[which % asked.len()])
    }

    fn commit(&mut self, tenant: usize, sinks: u16) {
        let row = Row { attempts: 0, is_dead: false, failed_in: None };
        self.applied.extend((0..sinks).map(|sink| ((self.tenants.len(), sink), row)));
        self.tenants.push(tenant);
    }

    fn commit_keyed(&mut self, tenant: usize, key: u8, hooks: usize) {
        for _ in 0..hooks {
            if self.keys.contains_key(&(tenant, key)) {
                // The hook was sent but not stored.
                self.tenants.push(tenant);
            } else {
                self.keys.insert((tenant, key), (self.tenants.len(), self.hour));
                self.commit(tenant, 1);
                self.is_synced();
            }
        }
    }

    /// Advances time and sweeps the expired keys.
    fn advance(&mut self) {
        self.hour += 2;
        let (before, hour) = (self.keys.len(), self.hour);
        self.keys.retain(|_, (_, since)| *since + KEY_HOURS > hour);
        if self.keys.len() < before {
            // The sweep is synced, which also makes all earlier writes durable.
            self.is_synced();
        }
    }

    fn failed(&mut self, which: usize, for_good: bool) {
        let (key, hour) = (self.choose(which).unwrap(), self.hour);
        let row = self.applied.get_mut(&key).unwrap();
        row.attempts += 1;
        row.is_dead = for_good || row.attempts == MAX_ATTEMPTS;
        row.failed_in = Some(hour);
    }

    /// Goes back to the durable rows. The attempts in flight are cancelled, and count as failed.
    fn lose_writes(&mut self) {
        let cancelled = self.asked();
        cancelled.iter().for_each(|_| self.failed(0, false));
        let outcomes = cancelled.into_iter().map(|key| (key, self.applied[&key]));
        self.durable.extend(outcomes);
        self.applied = self.durable.clone();
    }

    fn take(&mut self, step: &Step, loses_power: bool) {
        match step {
            Step::Commit { tenant, sinks, hooks } => {
                (0..*hooks).for_each(|_| self.commit(*tenant, *sinks));
                self.is_synced();
            }
            Step::CommitKeyed { tenant, key, hooks } => self.commit_keyed(*tenant, *key, *hooks),
            Step::FailSync { tenant, sinks: _ } | Step::FailSyncKeyed { tenant, key: _ } => {
                self.tenants.push(*tenant);
                // The store is reopened, and an open persists everything that it recovers.
                self.is_synced();
            }
            Step::LoseWrites { tenant, sinks: _ } => {
                self.tenants.push(*tenant);
                self.lose_writes();
            }
            Step::Deliver(which) => {
                let key = self.choose(*which).unwrap();
                self.applied.remove(&key);
                self.is_synced();
            }
            Step::Fail(which) | Step::Refuse(which) => {
                self.failed(*which, matches!(step, Step::Refuse(_)));
                self.is_synced();
            }
            Step::Advance => self.advance(),
            Step::CrashDispatch => {
                // Orphaned claims are made due again, with an fsync.
                if !self.asked().is_empty() {
                    self.is_synced();
                }
            }
            Step::CutPower if loses_power => self.applied = self.durable.clone(),
            Step::StopStart => {
                for key in self.asked() {
                    self.applied.remove(&key);
                }
                self.is_synced();
            }
            Step::Kill | Step::CutPower => self.is_synced(),
        }
    }

    fn is_synced(&mut self) {
        self.durable = self.applied.clone();
    }
}

/// The state machine for one kind of disk.
#[derive(Debug)]
pub struct Machine<D>(std::marker::PhantomData<D>);

impl<D: Disk> ReferenceStateMachine for Machine<D> {
    type State = Books;
    type Transition = Step;

    fn init_state() -> BoxedStrategy<Books> {
        Just(Books::default()).boxed()
    }

    fn transitions(_: &Books) -> BoxedStrategy<Step> {
        let (tenant, sinks, which) = (0..2_usize, 0..3_u16, 0..3_usize);
        let key = (tenant.clone(), 0..3_u8);
        prop_oneof![
            8 => (tenant.clone(), sinks.clone(), 1..3_usize)
                .prop_map(|(tenant, sinks, hooks)| Step::Commit { tenant, sinks, hooks }),
            6 => (key.clone(), 1..4_usize)
                .prop_map(|((tenant, key), hooks)| Step::CommitKeyed { tenant, key, hooks }),
            2 => key.prop_map(|(tenant, key)| Step::FailSyncKeyed { tenant, key }),
            2 => (tenant.clone(), sinks.clone())
                .prop_map(|(tenant, sinks)| Step::LoseWrites { tenant, sinks }),
            2 => (tenant, sinks).prop_map(|(tenant, sinks)| Step::FailSync { tenant, sinks }),
            6 => which.clone().prop_map(Step::Deliver),
            6 => which.clone().prop_map(Step::Fail),
            1 => which.prop_map(Step::Refuse),
            3 => Just(Step::Advance),
            1 => Just(Step::CrashDispatch),
            1 => Just(Step::Kill),
            3 => Just(Step::CutPower),
            1 => Just(Step::StopStart),
        ]
        .boxed()
    }

    fn apply(mut books: Books, step: &Step) -> Books {
        books.take(step, D::LOSES_POWER);
        books
    }

    fn preconditions(books: &Books, step: &Step) -> bool {
        match step {
            Step::Deliver(_) | Step::Fail(_) | Step::Refuse(_) => books.choose(0).is_some(),
            Step::LoseWrites { .. } => D::LOSES_POWER,
            // A duplicate needs no fsync.
            Step::FailSyncKeyed { tenant, key } => !books.keys.contains_key(&(*tenant, *key)),
            Step::Commit { .. }
            | Step::CommitKeyed { .. }
            | Step::FailSync { .. }
            | Step::Advance
            | Step::CrashDispatch
            | Step::Kill
            | Step::CutPower
            | Step::StopStart => true,
        }
    }
}

impl<D: Disk> StateMachineTest for Machine<D> {
    type SystemUnderTest = World<D>;
    type Reference = Self;

    fn init_test(_: &Books) -> World<D> {
        World::new()
    }

    fn apply(mut world: World<D>, books: &Books, step: Step) -> World<D> {
        world.take(&step, books);
        world
    }

    fn check_invariants(world: &World<D>, books: &Books) {
        world.is_as_in(books);
    }

    fn teardown(world: World<D>, _: Books) {
        world.leave();
    }
}
