//! The purposes for which a store is opened. [`Purpose::rules`] is the one table of what each may do.
//!
//! The node's *own* store is the one in its instance directory. Any other is a *copy*, such as a downloaded backup.

/// The reason that a store is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Purpose {
    /// Runs the node.
    #[default]
    Serve,
    /// Replays the intake log into a stopped node's store.
    Recover,
    /// Counts the records that [`Self::Recover`] would replay. It changes no row of the node's own store.
    PreviewRecovery,
    /// Delivers the backlog of a stopped node or of one of its backups.
    Drain,
    /// Delivers the backlog of another node. It can also add claim packs, and segments under the rescuer's prefix.
    Rescue,
    /// Checks that a node would start on a backup. The archive cannot fail a start, so it is left out.
    Rehearse,
    /// Downloads a backup, and opens it to check or compare its rows.
    Download,
    /// Upgrades a stopped node's store.
    Migrate,
    /// Recounts a stopped node's store, or rewraps its secrets.
    Maintain,
    /// Reads a stopped node's store, and changes no file.
    Inspect,
}

/// The permissions of a [`Purpose`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PurposeRules {
    pub if_missing: IfMissing,
    pub if_old: IfOld,
    /// The files of the store. RocksDB's ordinary open writes some, even if no row changes.
    pub store: Access,
    pub log: Access,
    pub backups: Access,
    pub archive: Access,
    /// The node's notes about jumps of the wall clock.
    pub clock_notes: Access,
    pub volume: VolumeCheck,
    pub actors: ActorSet,
}

/// The handling of a store that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    /// Restores it, or begins an empty one.
    Create,
    /// Creates a copy, and fails for the node's own store.
    CreateCopy,
    /// Fails, unless the files of an Elixir 0.3 node take its place.
    UseLegacy,
    Fail,
}

/// The handling of a store that needs a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfOld {
    /// Migrates it. The node's own store also imports the files of an Elixir 0.3 node.
    Upgrade,
    /// Migrates a copy, and fails for the node's own store.
    UpgradeCopy,
    /// Opens it as it is.
    Keep,
    /// Fails, unless its rows are usable without the migration.
    Reject,
}

/// The use of a store, a log or a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Unused,
    Read,
    Write,
}

/// The handling of a volume that is too small for a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeCheck {
    /// Fails for a new store, and warns for an existing one.
    Enforce,
    Warn,
    /// Does not examine the volume, or the object stores that share it.
    Skip,
}

/// The actors that [`Node::start_with`](crate::node::Node::start_with) starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ActorSet {
    All,
    /// Those that deliver and archive a backlog. None accepts a hook, reports the node's health or deletes a shared object.
    Delivery,
    /// Those whose start can fail on the contents of the store.
    BootChecks,
    /// The Store and the source store.
    StoreOnly,
    NoActors,
}

impl Purpose {
    #[rustfmt::skip]
    pub const fn rules(self) -> PurposeRules {
        use Access::{Read, Unused, Write};
        use ActorSet::{All, BootChecks, Delivery, NoActors, StoreOnly};
        use IfMissing::{Create, CreateCopy, Fail, UseLegacy};
        use IfOld::{Keep, Reject, Upgrade, UpgradeCopy};
        use VolumeCheck::{Enforce, Skip, Warn};

        let                          (if_missing, if_old,      store, log,    backups, archive, clock_notes, volume,  actors) = match self {
            Self::Serve           => (Create,     Upgrade,     Write, Write,  Write,   Write,   Write,       Enforce, All),
            Self::Recover         => (Create,     Upgrade,     Write, Write,  Read,    Read,    Write,       Warn,    StoreOnly),
            Self::PreviewRecovery => (CreateCopy, UpgradeCopy, Write, Read,   Read,    Read,    Write,       Warn,    StoreOnly),
            Self::Drain           => (Fail,       Upgrade,     Write, Read,   Read,    Write,   Write,       Warn,    Delivery),
            Self::Rescue          => (CreateCopy, UpgradeCopy, Write, Read,   Read,    Read,    Unused,      Skip,    Delivery),
            Self::Rehearse        => (Fail,       UpgradeCopy, Write, Read,   Read,    Unused,  Unused,      Warn,    BootChecks),
            Self::Download        => (Create,     Keep,        Write, Read,   Read,    Unused,  Unused,      Skip,    NoActors),
            Self::Migrate         => (UseLegacy,  Upgrade,     Write, Unused, Unused,  Unused,  Unused,      Skip,    NoActors),
            Self::Maintain        => (Fail,       Reject,      Write, Unused, Unused,  Unused,  Unused,      Skip,    NoActors),
            Self::Inspect         => (UseLegacy,  Keep,        Read,  Read,   Unused,  Unused,  Unused,      Skip,    NoActors),
        };
        PurposeRules { if_missing, if_old, store, log, backups, archive, clock_notes, volume, actors }
    }

    /// Whether the store is only emptied, so that no node serves from it afterwards.
    pub fn only_delivers(self) -> bool {
        self.rules().actors == ActorSet::Delivery
    }

    pub fn writes_backups(self) -> bool {
        self.rules().backups == Access::Write
    }

    pub fn writes_log(self) -> bool {
        self.rules().log == Access::Write
    }
}
