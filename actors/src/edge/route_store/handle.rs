//! The interface for reading and changing routes.

use std::sync::Arc;

use super::RouteStoreMsg;
use crate::audit::AuditHandle;
use crate::edge::guard::RouteTable;
use crate::model::route::{Invalid, IpRules, Route, RoutePatch, RouteSpec};
use crate::ports::KvError;
use crate::supervision::Slot;

/// A requested change.
#[derive(Debug)]
pub enum RouteChange {
    /// Create a route. An id is generated if none is given.
    Create {
        id: Option<String>,
        spec: Box<RouteSpec>,
    },
    /// Create or replace the route with this id.
    Put {
        id: String,
        spec: Box<RouteSpec>,
    },
    Patch {
        id: String,
        patch: RoutePatch,
    },
    Delete {
        id: String,
    },
    /// Replace the global rules.
    Rules(IpRules),
}

/// The reason that a change failed, or that its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteStoreError {
    #[error("not_found")]
    NotFound,
    /// The id is in use, or another enabled route has the same path and one of the same methods.
    #[error("duplicate_route")]
    Duplicate { conflicting_id: String },
    #[error("too_many_routes")]
    TooMany { max_routes: usize },
    #[error("invalid_route")]
    Invalid(Invalid),
    /// The route exists, but its row cannot be read. Put or delete it.
    #[error("corrupt_value")]
    Unreadable { id: String, reason: String },
    /// The change may have been applied. Repeat the request to find out.
    #[error("store_unavailable")]
    Unavailable(String),
}

impl From<KvError> for RouteStoreError {
    fn from(error: KvError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

/// Cheap to clone; survives restarts.
#[derive(Clone, Default)]
pub struct RouteStoreHandle {
    slot: Slot<RouteStoreMsg>,
    table: RouteTable,
    pub(super) audit: Option<AuditHandle>,
}

impl RouteStoreHandle {
    /// Returns a handle whose changes are recorded in `audit`, in the name of its caller.
    #[must_use]
    pub(crate) fn on_behalf_of(&self, audit: &AuditHandle) -> Self {
        Self { audit: Some(audit.clone()), ..self.clone() }
    }

    pub(crate) fn slot(&self) -> &Slot<RouteStoreMsg> {
        &self.slot
    }

    /// The published routes.
    pub fn table(&self) -> &RouteTable {
        &self.table
    }

    /// Applies a change. On success it is durable and visible to every reader. Returns the resulting route, or `None` for
    /// a delete or a change of the rules.
    ///
    /// # Errors
    /// After [`RouteStoreError::Unavailable`] the change may have been applied.
    pub async fn change(&self, change: RouteChange) -> Result<Option<Arc<Route>>, RouteStoreError> {
        let ended = || RouteStoreError::Unavailable("the route store is not running".to_owned());
        let change = Box::new(change);
        let message = |reply| match self.audit.clone() {
            Some(audit) => RouteStoreMsg::AuditedChange(change, audit, reply),
            None => RouteStoreMsg::Change(change, reply),
        };
        self.slot.call(message).await.ok_or_else(ended)?
    }
}
