//! The reasons that a node cannot be built from its configuration, or does not start.

use std::io;
use std::path::PathBuf;

use ankusa_actors::intake::recovery::RecoveryError;
use ankusa_actors::model::failure::SALVAGE_ADVICE;
use ankusa_actors::ports::{BlobScope, KvError};
use ractor::ActorProcessingErr;

use super::boot::keys::KekProviderError;
use super::boot::refusal::ReplacementUnconfirmed;
use super::boot::restore::RestoreError;
use super::open::OpenError;
use super::sockets::BindError;
use crate::blob::spec_error::BlobSpecError;
use crate::config::{ConfigError, ConfigErrors};
use crate::front::http::tls::TlsError;

/// A part of the configuration that cannot be built. Each message begins with its key.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Configs(#[from] ConfigErrors),
    #[error("secrets.kek_provider: {0}")]
    KekProvider(#[from] KekProviderError),
    /// `problem` begins with the rest of the key.
    #[error("{key}.{problem}")]
    Source { key: String, problem: String },
    #[error("{key}.{source}")]
    ObjectStore { key: String, source: BlobSpecError },
    #[error("there is no store of {}", .0.as_str())]
    NoObjectStore(BlobScope),
    #[error("{section}.{source}")]
    Tls { section: &'static str, source: TlsError },
    /// The Kafka client has rejected its settings.
    #[error("{0}")]
    IntakeLog(String),
}

/// The failure of a step of the boot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BootError {
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error("node.data_dir: cannot create {path}: {source}")]
    InstanceDir { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error(transparent)]
    EarlyListener(io::Error),
    #[error(transparent)]
    Open(#[from] OpenError),

    /// An object store is unsafe, or another node uses this one's keys. The message is that of the check.
    #[error("{0}")]
    MustNotRun(String),
    #[error(transparent)]
    Unconfirmed(#[from] ReplacementUnconfirmed),
    #[error(
        "node_collision: the node that holds {key} also writes to this topic as {node:?}; give each node its own \
         intake.node_id. If that node has moved to this storage.key_prefix, delete the object"
    )]
    NameInLog { key: String, node: String },
    /// A first boot has found a stopping node only after its restore.
    #[error(
        "node_collision: the previous node is still stopping, so the backup that this node has restored is outdated. Start \
         this node again; it then waits for that stop"
    )]
    StillStopping,

    #[error("store_restore_failed: {path}: {source}")]
    Restore { path: PathBuf, source: Box<RestoreError> },
    #[error("intake_recovery_failed: {0}")]
    Recovery(#[source] RecoveryError),
    #[error("intake_recovery_failed: {0}. {SALVAGE_ADVICE}")]
    CorruptInRecovery(#[source] KvError),
    #[error(transparent)]
    Tree(ActorProcessingErr),
}
