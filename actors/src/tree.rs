//! The supervision tree: every child with its start order, restart strategy and shutdown. No other code starts an actor.
//!
//! `docs/internals/architecture.md` has a diagram, which a test compares with a running node. Children stop in reverse start order. A
//! supervisor's stop limit is derived from its children's.

mod addresses;
mod catch_up;
mod core;
mod front;
mod handles;
mod services;

use std::sync::Arc;
use std::time::Duration;

pub use self::addresses::Addresses;
use crate::archive::Archive;
use crate::handles::Handles;
use crate::purpose::ActorSet;
use crate::settings::{NodeOptions, NodeSettings, Ports};
use crate::sources::SourceSetup;
use crate::supervision::{ChildSpec, Exhausted, Intensity, Strategy, SupervisorArgs};

/// The delay before retrying a child whose restart failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The children of `front` that the adapters provide, in start order.
pub struct Front {
    /// Started before the batchers, stopped after them: the control socket and the admin port.
    pub before: Vec<ChildSpec>,
    /// Started last, stopped first: the ingest listeners.
    pub after: Vec<ChildSpec>,
}

/// Builds the adapters' children. Called at every start of `front`.
pub type MakeFront = Arc<dyn Fn(&Handles) -> Front + Send + Sync>;

/// For a tree without listeners.
pub fn no_front() -> MakeFront {
    Arc::new(|_: &Handles| Front { before: Vec::new(), after: Vec::new() })
}

/// The inputs from which every child is built.
#[derive(Clone)]
pub(crate) struct Tree {
    pub(crate) ports: Ports,
    pub(crate) settings: NodeSettings,
    pub(crate) options: NodeOptions,
    /// The nonce that identifies this process in its backups.
    pub(crate) backup_writer: String,
    pub(crate) sources: SourceSetup,
    pub(crate) addresses: Addresses,
    pub(crate) front: MakeFront,
}

impl Tree {
    pub(crate) fn for_purpose(&self) -> SupervisorArgs {
        match self.options.purpose.rules().actors {
            ActorSet::All | ActorSet::Delivery => self.node(),
            ActorSet::BootChecks => self.rehearsal(),
            ActorSet::StoreOnly => self.store_and_sources(),
            ActorSet::NoActors => self.without_restarts(Vec::new()),
        }
    }

    /// The root. If it exceeds its restart limit, the process exits 70 and its manager restarts it.
    pub(crate) fn node(&self) -> SupervisorArgs {
        let mut children = Vec::new();
        if self.addresses.roles.has_store() {
            children.push(self.subtree("core", Self::core));
        }
        children.push(self.subtree("front", Self::front));

        self.supervisor(
            "node",
            Strategy::OneForOne,
            Intensity { restarts: 3, within: Duration::from_secs(60) },
            Exhausted::Fail,
            children,
        )
    }

    /// The tree that prepares a restored store.
    pub(crate) fn preparation(&self) -> SupervisorArgs {
        let mut children = vec![self.store()];
        children.extend(self.source_store());
        children.extend(self.compactor());
        self.without_restarts(children)
    }

    /// The tree that runs during a recovery from the intake log.
    pub(crate) fn store_and_sources(&self) -> SupervisorArgs {
        let mut children = vec![self.store()];
        children.extend(self.source_store());
        self.without_restarts(children)
    }

    /// The children that can fail a boot because of the store's contents.
    fn rehearsal(&self) -> SupervisorArgs {
        let mut children = vec![self.store(), self.syncer(), self.writer()];
        children.extend(self.source_store());
        children.extend(self.settings.roles.edge.then(|| self.rate_limiter()));
        children.extend(self.direct());
        self.without_restarts(children)
    }

    /// A supervisor as a child. `build` lists its children at each of its starts.
    fn subtree(&self, id: &str, build: fn(&Self) -> SupervisorArgs) -> ChildSpec {
        let tree = self.clone();
        ChildSpec::subtree(id, move || build(&tree))
    }

    fn without_restarts(&self, children: Vec<ChildSpec>) -> SupervisorArgs {
        let never = Intensity { restarts: 0, within: Duration::from_secs(60) };
        self.supervisor("node", Strategy::RestForOne, never, Exhausted::Fail, children)
    }

    fn supervisor(
        &self,
        id: &'static str,
        strategy: Strategy,
        intensity: Intensity,
        exhausted: Exhausted,
        children: Vec<ChildSpec>,
    ) -> SupervisorArgs {
        let board = self.addresses.board.clone();
        SupervisorArgs {
            id,
            board,
            strategy,
            intensity,
            exhausted,
            retry_delay: RETRY_DELAY,
            children,
        }
    }

    /// Whether the tree is that of a running node, and does more than deliver a backlog.
    fn is_serving(&self) -> bool {
        self.options.purpose.rules().actors == ActorSet::All
    }

    /// Whether backups are enabled, and this tree takes them.
    fn takes_backups(&self) -> bool {
        self.options.backup.is_some() && self.options.purpose.writes_backups()
    }

    /// Returns the archive, if this node writes to it.
    fn writable_archive(&self) -> Option<Archive> {
        self.addresses.archive.archive().filter(|_| self.settings.roles.storage).cloned()
    }
}
