//! The specification of a supervisor's child: how to start it, stop it and crash it.

use std::future::{Future, pending, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use ractor::concurrency::JoinHandle;
use ractor::{Actor, ActorCell, Message, SpawnErr};
use tokio::runtime::Handle;

use super::{Slot, Supervisor, SupervisorArgs, SupervisorMsg};

/// The way a child is stopped, and the timeout after which it is killed.
#[derive(Clone, Copy, Debug)]
pub enum Shutdown {
    /// Finish the current message, and drop the rest of the mailbox.
    Stop(Duration),
    /// Work through the mailbox first.
    Drain(Duration),
}

impl Shutdown {
    pub(super) const fn limit(self) -> Duration {
        let (Self::Stop(limit) | Self::Drain(limit)) = self;
        limit
    }
}

/// A message that makes its actor panic. Sent by `ctl crash` and the drills.
pub trait Crash {
    fn crash() -> Self;
}

/// Handles a worker's [`Crash`] message with an ordinary panic in its handler.
#[expect(clippy::panic, reason = "this is what it is for")]
pub fn told_to_crash() -> ! {
    panic!("told to crash")
}

/// The error with which a child requests its own restart, and that of the children which its supervisor's strategy selects. It
/// is no crash, and uses none of the restart budget, so the child must limit the rate itself.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct RestartRequest(pub(crate) &'static str);

pub(super) struct RunningChild {
    pub(super) cell: ActorCell,
    pub(super) task: JoinHandle<()>,
}

type StartFuture = Pin<Box<dyn Future<Output = Result<RunningChild, SpawnErr>> + Send>>;
type KillSignal = Pin<Box<dyn Future<Output = ()> + Send>>;
type CrashFn = Arc<dyn Fn() -> bool + Send + Sync>;

/// A child of a supervisor.
pub struct ChildSpec {
    pub(super) id: Arc<str>,
    pub(super) shutdown: Shutdown,
    /// Empty for a worker.
    pub(super) strategy: &'static str,
    pub(super) start: Box<dyn Fn(ActorCell) -> StartFuture + Send + Sync>,
    pub(super) crash: CrashFn,
    /// Returns a future that completes when a stop must no longer wait for this child.
    pub(super) kill_signal: Box<dyn Fn() -> KillSignal + Send + Sync>,
}

impl ChildSpec {
    /// A child that `make` builds at every start, and that is published in `slot`.
    pub fn new<A>(
        id: &str,
        shutdown: Shutdown,
        slot: &Slot<A::Msg>,
        make: impl Fn() -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self
    where
        A: Actor,
        A::Msg: Crash,
    {
        Self::build(id, shutdown, "", slot, make)
    }

    /// A supervisor as a child. `make` lists its children at every start.
    pub fn supervisor(
        id: &str,
        shutdown: Shutdown,
        make: impl Fn() -> SupervisorArgs + Send + Sync + 'static,
    ) -> Self {
        let strategy = make().strategy.as_str();
        Self::build(id, shutdown, strategy, &Slot::<SupervisorMsg>::default(), move || {
            (Supervisor, make())
        })
    }

    /// A supervisor as a child, with the stop limit that its own children need.
    pub(crate) fn subtree(
        id: &str,
        make: impl Fn() -> SupervisorArgs + Send + Sync + 'static,
    ) -> Self {
        Self::supervisor(id, Shutdown::Stop(make().stop_limit()), make)
    }

    /// Runs the child, and every task it spawns, on `runtime`; with `None`, on its supervisor's.
    #[must_use]
    pub(crate) fn on(self, runtime: Option<Handle>) -> Self {
        let Some(runtime) = runtime else { return self };
        let start = move |supervisor| -> StartFuture {
            let mut starting = (self.start)(supervisor);
            let runtime = runtime.clone();
            // Enter the runtime instead of spawning on it, so that the start is cancelled with the waiting supervisor.
            Box::pin(poll_fn(move |context| {
                let _entered = runtime.enter();
                starting.as_mut().poll(context)
            }))
        };
        Self { start: Box::new(start), ..self }
    }

    /// Awaits `prepare` before each start of the child.
    #[must_use]
    pub fn after<F>(self, prepare: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let start = move |supervisor| -> StartFuture {
            let preparing = prepare();
            let starting = (self.start)(supervisor);
            Box::pin(async move {
                preparing.await;
                starting.await
            })
        };
        Self { start: Box::new(start), ..self }
    }

    /// Makes a stop kill the child, instead of waiting for it, once the future from `signal` is complete.
    #[must_use]
    pub(crate) fn killed_when<F>(self, signal: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Self { kill_signal: Box::new(move || Box::pin(signal())), ..self }
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    fn build<A>(
        id: &str,
        shutdown: Shutdown,
        strategy: &'static str,
        slot: &Slot<A::Msg>,
        make: impl Fn() -> (A, A::Arguments) + Send + Sync + 'static,
    ) -> Self
    where
        A: Actor,
        A::Msg: Crash,
    {
        let id = Arc::<str>::from(id);
        #[cfg(feature = "sim")]
        let make = super::freeze::freezable(make, Arc::clone(&id));

        let start_slot = slot.clone();
        let start = move |supervisor: ActorCell| -> StartFuture {
            let (actor, args) = make();
            let slot = start_slot.clone();
            Box::pin(async move {
                let (actor, task) = Actor::spawn_linked(None, actor, args, supervisor).await?;
                let cell = actor.get_cell();
                slot.publish(actor);
                Ok(RunningChild { cell, task })
            })
        };

        let crash = crash_fn(slot.clone());
        let kill_signal = Box::new(|| -> KillSignal { Box::pin(pending()) });
        Self { id, shutdown, strategy, start: Box::new(start), crash, kill_signal }
    }
}

fn crash_fn<M: Message + Crash>(slot: Slot<M>) -> CrashFn {
    Arc::new(move || slot.get().is_some_and(|actor| actor.cast(M::crash()).is_ok()))
}
