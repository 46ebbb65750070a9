//! A running node: the supervision tree, and the handles that code outside the tree uses.

#[cfg(feature = "sim")]
mod builder;
mod old_store;
mod other_prefixes;
mod preparation;
mod recovery;
mod refusal;
mod wind_down;

use std::time::Duration;

use ractor::concurrency::JoinHandle;
use ractor::{Actor, ActorProcessingErr, ActorRef, SpawnErr};
use tokio::sync::{oneshot, watch};

use crate::model::backup::random_token;
use crate::model::failure::SALVAGE_ADVICE;
use crate::sources::SourceSetup;
use crate::supervision::{Supervisor, SupervisorArgs, SupervisorMsg};
use crate::tree::{Addresses, MakeFront, Tree};

pub use crate::handles::Handles;
pub use crate::purpose::Purpose;
pub use crate::restore::choice::{
    NotRestored, OpenLog, Restore, RestoreVolume, Restored, check_restored,
};
pub use crate::settings::{Mode, NodeOptions, NodeSettings, Ports, Roles};
#[cfg(feature = "sim")]
pub use builder::NodeBuilder;
pub use old_store::{ComparisonError, ComparisonStep, OldStore};
pub(crate) use other_prefixes::has_own_backup;
pub use preparation::{PrepareError, PrepareOptions, StoreOrigin, prepare_store};
pub use recovery::recover;
pub use refusal::NameRefusal;

/// A running node. Stop it with [`Node::stop`]; if dropped, it keeps running until the runtime ends.
pub struct Node {
    root: ActorRef<SupervisorMsg>,
    task: JoinHandle<()>,
    stopping: watch::Sender<bool>,
    addresses: Addresses,
    handles: Handles,
    stop_limit: Duration,
    attempt_timeout: Duration,
    longest_attempt: Duration,
}

/// Checks the root supervisor of a node, for a watchdog.
pub struct Liveness(ActorRef<SupervisorMsg>);

impl Liveness {
    /// Returns true once the root supervisor has handled a message, or false if it has stopped. Waits while it hangs.
    pub async fn responds(&self) -> bool {
        let (reply, replied) = oneshot::channel();
        self.0.cast(SupervisorMsg::Ping(reply)).is_ok() && replied.await.is_ok()
    }
}

impl Node {
    /// Starts the supervision tree. The first boot is not retried: it fails with the reason if the store cannot be opened
    /// or read, or a port is in use.
    pub async fn start(
        ports: Ports,
        settings: NodeSettings,
        sources: impl Into<SourceSetup>,
        front: MakeFront,
    ) -> Result<Self, ActorProcessingErr> {
        Self::start_with(ports, settings, NodeOptions::default(), sources, front).await
    }

    /// Like [`Node::start`], with options. Their purpose selects the actors.
    pub async fn start_with(
        ports: Ports,
        settings: NodeSettings,
        mut options: NodeOptions,
        sources: impl Into<SourceSetup>,
        front: MakeFront,
    ) -> Result<Self, ActorProcessingErr> {
        // Running actors use the log only to publish. A purpose that only reads it does so in a recovery.
        if !options.purpose.writes_log() {
            options.intake = None;
        }
        Self::spawn(ports, settings, options, sources.into(), front, Tree::for_purpose).await
    }

    /// Starts the tree that `root` builds: the complete node, or a part of it for a step of the boot.
    pub(crate) async fn spawn(
        ports: Ports,
        settings: NodeSettings,
        options: NodeOptions,
        sources: SourceSetup,
        front: MakeFront,
        root: fn(&Tree) -> SupervisorArgs,
    ) -> Result<Self, ActorProcessingErr> {
        let (stopping, stopping_seen) = watch::channel(false);
        let addresses = Addresses::new(&ports, &settings, &options, &sources, stopping_seen);

        let backup_writer = options.backup.as_ref().map(|_| random_token(ports.entropy.bits()));
        let attempt_timeout = Duration::from_millis(settings.dispatch.attempt_timeout_ms);
        let longest_attempt = options.longest_attempt(&settings);
        let tree = Tree {
            backup_writer: backup_writer.unwrap_or_default(),
            ports,
            settings,
            options,
            sources,
            addresses: addresses.clone(),
            front,
        };

        let handles = tree.handles();
        let root = root(&tree);
        let stop_limit = root.stop_limit();
        let spawned = Actor::spawn(None, Supervisor, root).await;
        let (root, task) = spawned.map_err(|error| match error {
            // The store has opened, and an actor has then read a corrupt block.
            SpawnErr::StartupFailed(why) if addresses.store.corruption().is_some() => {
                format!("{why}. {SALVAGE_ADVICE}").into()
            }
            SpawnErr::StartupFailed(why) => why,
            SpawnErr::ActorAlreadyStarted | SpawnErr::ActorAlreadyRegistered(_) => {
                ActorProcessingErr::from(error)
            }
        })?;

        let to_crash = root.clone();
        addresses.board.announce_root(move || to_crash.cast(SupervisorMsg::Crash).is_ok());
        Ok(Self {
            root,
            task,
            stopping,
            addresses,
            handles,
            stop_limit,
            attempt_timeout,
            longest_attempt,
        })
    }

    pub fn handles(&self) -> &Handles {
        &self.handles
    }

    pub const fn addresses(&self) -> &Addresses {
        &self.addresses
    }

    pub fn liveness(&self) -> Liveness {
        Liveness(self.root.clone())
    }

    /// Returns a limit for [`Node::stop`] that allows every child its full stop timeout.
    pub const fn stop_limit(&self) -> Duration {
        self.stop_limit
    }

    /// Announces a stop without stopping any actor: `/ready` reports draining from now on.
    pub fn announce_stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Stops the tree in reverse start order, and returns whether it stopped within `limit`. Clients that are still waiting
    /// then have their connections closed without a response.
    pub async fn stop(mut self, limit: Duration) -> bool {
        self.announce_stop();
        let stopped =
            self.task.is_finished() || self.root.stop_and_wait(None, Some(limit)).await.is_ok();
        if !stopped {
            self.root.kill();
        }
        self.ended().await;
        stopped
    }

    /// Stops the tree, and allows every child its full stop timeout.
    pub async fn close(self) {
        let limit = self.stop_limit;
        self.stop(limit).await;
    }

    /// Returns when the root supervisor has failed. The process should then exit and be restarted.
    pub async fn gave_up(&mut self) {
        self.ended().await;
    }

    async fn ended(&mut self) {
        if !self.task.is_finished() {
            let _ = (&mut self.task).await;
        }
        self.addresses.ledger.close();
    }
}
