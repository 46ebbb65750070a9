//! Writes to the trail while its actor is not running.

use super::AuditArgs;
use super::trail::Trail;
use crate::model::audit::{Caller, Entry};
use crate::model::batch::Batch;
use crate::ports::KvError;

/// Begins a pending incarnation, as the actor does at its start, and then commits `change` with its audit row.
pub(crate) async fn commit_without_actor(
    args: AuditArgs,
    change: Option<(Batch, &Caller, Entry)>,
) -> Result<(), KvError> {
    let mut trail = Trail::new(args);
    let _lease = trail.load().await?;
    match change {
        Some((batch, caller, entry)) => trail.commit(batch, caller, &[entry]).await,
        None => Ok(()),
    }
}
