//! The interface for reading and changing sources.

use std::sync::Arc;

use tokio::sync::watch;

use super::secrets::Encryption;
use super::{SharedSetup, SourceStoreMsg};
use crate::audit::AuditHandle;
use crate::model::source::SourceSpec;
use crate::model::stored_source::SourceName;
use crate::ports::KvError;
use crate::sources::{SourceTable, StoredSource};
use crate::supervision::Slot;

/// A requested change. `expected` is the revision that the caller last saw.
#[derive(Debug)]
pub enum SourceChange {
    Create { name: SourceName, spec: Box<SourceSpec> },
    Replace { name: SourceName, spec: Box<SourceSpec>, expected: Option<u64> },
    Delete { name: SourceName, expected: Option<u64> },
}

/// The reason that a change failed, or that its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceStoreError {
    #[error("source_store_read_only")]
    ReadOnly,
    #[error("source_exists")]
    Exists,
    #[error("source_not_found")]
    NotFound,
    /// The source has changed since the expected revision.
    #[error("revision_mismatch")]
    RevisionMismatch { revision: u64 },
    #[error("too_many_sources")]
    TooMany { max_sources: usize },
    /// Its sinks or its verifier cannot be built.
    #[error("invalid_source")]
    Invalid(String),
    /// The change may have been applied. Repeat the request to find out.
    #[error("store_unavailable")]
    Unavailable(String),
}

impl From<KvError> for SourceStoreError {
    fn from(error: KvError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

pub(super) fn ended() -> SourceStoreError {
    SourceStoreError::Unavailable("the source store is not running".to_owned())
}

/// Cheap to clone; survives restarts.
#[derive(Clone)]
pub struct SourceStoreHandle {
    slot: Slot<SourceStoreMsg>,
    table: SourceTable,
    pub(crate) takes_changes: bool,
    pub(super) audit: Option<AuditHandle>,
    /// `None` if secrets are stored in plaintext.
    pub(super) encryption: Option<Arc<Encryption>>,
    pub(super) allow_undecryptable: bool,
    /// `None` if the sources are in the local store.
    pub(super) shared: Option<SharedSetup>,
    /// Whether the last attempt to read the shared sources failed.
    pub(super) is_down: watch::Sender<bool>,
}

impl SourceStoreHandle {
    pub fn new(table: SourceTable, takes_changes: bool) -> Self {
        Self {
            slot: Slot::default(),
            table,
            takes_changes,
            audit: None,
            encryption: None,
            allow_undecryptable: false,
            shared: None,
            is_down: watch::Sender::default(),
        }
    }

    pub(crate) fn is_down(&self) -> bool {
        *self.is_down.borrow()
    }

    /// Returns a handle whose changes are recorded in `audit`, in the name of its caller.
    #[must_use]
    pub(crate) fn on_behalf_of(&self, audit: &AuditHandle) -> Self {
        Self { audit: Some(audit.clone()), ..self.clone() }
    }

    pub(crate) fn slot(&self) -> &Slot<SourceStoreMsg> {
        &self.slot
    }

    /// The published sources.
    pub fn table(&self) -> &SourceTable {
        &self.table
    }

    /// Whether the API may manage sources in addition to the configured ones.
    pub fn takes_changes(&self) -> bool {
        self.takes_changes
    }

    /// Applies a change. On success it is durable and visible to every reader. Returns the resulting source, or the
    /// deleted one; `None` if the deleted source was unreadable.
    ///
    /// # Errors
    /// After [`SourceStoreError::Unavailable`] the change may have been applied.
    pub async fn change(
        &self,
        change: SourceChange,
    ) -> Result<Option<Arc<StoredSource>>, SourceStoreError> {
        if !self.takes_changes {
            return Err(SourceStoreError::ReadOnly);
        }
        let change = Box::new(change);
        let message = |reply| match self.audit.clone() {
            Some(audit) => SourceStoreMsg::AuditedChange(change, audit, reply),
            None => SourceStoreMsg::Change(change, reply),
        };
        self.slot.call(message).await.ok_or_else(ended)?
    }

    /// Checks the conditions of a change against the stored sources, and changes nothing. Returns the source's current revision,
    /// or `None` if the change would create it.
    ///
    /// # Errors
    /// Those of [`Self::change`], except that the definition is not validated.
    pub async fn check(&self, change: SourceChange) -> Result<Option<u64>, SourceStoreError> {
        if !self.takes_changes {
            return Err(SourceStoreError::ReadOnly);
        }
        let message = |reply| SourceStoreMsg::Check(Box::new(change), reply);
        self.slot.call(message).await.ok_or_else(ended)?
    }
}
