//! The handle for requesting a recount.

use std::time::Duration;

use super::recounter::RecounterMsg;
use crate::model::failure::FailureClass;
use crate::ports::KvError;
use crate::store::Recounted;
use crate::supervision::Slot;

/// The result of a recount on a running node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecountReport {
    pub counted: Recounted,
    /// Wrong counters were found and corrected.
    pub repaired: bool,
    pub took: Duration,
}

/// Cheap to clone; survives restarts.
#[derive(Clone, Default)]
pub struct RecountHandle {
    slot: Slot<RecounterMsg>,
}

impl RecountHandle {
    pub(crate) fn slot(&self) -> &Slot<RecounterMsg> {
        &self.slot
    }

    /// Waits for earlier recounts, and then for a read of every row of the index.
    ///
    /// # Errors
    /// A store error, or `not_running` if the actor stopped first. A repair may still have been applied; count again to
    /// find out.
    pub async fn recount(&self, repair: bool) -> Result<RecountReport, KvError> {
        let ended = || KvError {
            class: FailureClass::NotRunning,
            op: "recount",
            detail: "the recounter is restarting".to_owned(),
        };
        self.slot.call(|reply| RecounterMsg::Recount { repair, reply }).await.ok_or_else(ended)?
    }
}
