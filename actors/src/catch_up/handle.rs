//! The interface of catch-up: its setup, its status and an operator's runs.

use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::{oneshot, watch};

use super::{CatchUpMsg, CatchUpResult};
use crate::ports::GitHubApi;
use crate::supervision::Slot;

/// The inputs of catch-up.
#[derive(Clone)]
pub struct CatchUpSetup {
    pub(super) api: Arc<dyn GitHubApi>,
    pub(super) node: String,
}

impl CatchUpSetup {
    /// `node` is the node's name in the archive, which `catch_up.node_id` is compared with.
    pub fn new(api: Arc<dyn GitHubApi>, node: String) -> Self {
        Self { api, node }
    }
}

impl fmt::Debug for CatchUpSetup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CatchUpSetup").field("node", &self.node).finish_non_exhaustive()
    }
}

/// The activity of catch-up for one source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum CatchUpActivity {
    /// No listing has been completed since the start.
    #[default]
    Starting,
    Ok,
    /// GitHub rejects the credentials, or does not know the webhook.
    Denied,
    Failing,
    RateLimited,
    /// The source is disabled.
    Disabled,
    /// Another node polls.
    OtherNode,
}

/// The status of one source. Times are Unix milliseconds by GitHub's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct CatchUpStatus {
    pub source_id: String,
    pub state: CatchUpActivity,
    /// The start of the last complete listing.
    pub listed_at: Option<u64>,
    /// The hooks whose redelivery is pending or not yet confirmed.
    pub missing: u64,
    #[serde(skip)]
    pub(crate) last_missing_ms: u64,
    /// The missing hooks whose redelivery has also failed.
    pub failed_again: u64,
    /// The redeliveries that GitHub has accepted since the start.
    pub requested: u64,
    /// The hooks that were abandoned in the last day.
    pub abandoned: u64,
    #[serde(skip)]
    pub(crate) last_abandoned_ms: u64,
    /// The start of a period that could not be checked, for a day after it was found.
    pub gap_from_at: Option<u64>,
    /// The end of that period.
    pub gap_to_at: Option<u64>,
    pub error: Option<String>,
}

/// An operator's request for a listing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunOptions {
    /// Lists back to this time too, and gives the hooks since then new tries.
    pub since_ms: Option<u64>,
    /// A success since then counts only if its dedupe key exists.
    pub includes_accepted: bool,
    pub is_dry_run: bool,
}

/// The reason that a run failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RunError {
    #[error("no source with this id has catch_up")]
    NotConfigured,
    /// The state of the source forbids it.
    #[error("{0}")]
    Conflict(String),
    #[error("{0}")]
    GitHub(String),
    #[error("{0}")]
    Unavailable(String),
}

pub(crate) struct OperatorRun {
    pub(super) options: RunOptions,
    pub(super) reply: oneshot::Sender<Result<CatchUpResult, RunError>>,
}

#[derive(Clone, Default)]
pub(crate) struct CatchUpHandle {
    pub(crate) slot: Slot<CatchUpMsg>,
    pub(crate) status: watch::Sender<Arc<Vec<CatchUpStatus>>>,
}

impl CatchUpHandle {
    /// Lists the deliveries of a source now, and returns its missing hooks.
    pub(crate) async fn run(
        &self,
        source_id: &str,
        options: RunOptions,
    ) -> Result<CatchUpResult, RunError> {
        let (reply, replied) = oneshot::channel();
        self.slot.cast(CatchUpMsg::Run(source_id.to_owned(), OperatorRun { options, reply }));
        let interrupted = "catch-up is restarting, or the source was changed".to_owned();
        replied.await.unwrap_or(Err(RunError::Unavailable(interrupted)))
    }
}
