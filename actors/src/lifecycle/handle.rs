//! The handle to the Publisher: its status, and requests to send events again.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::{mpsc, watch};

use super::{LifecycleSink, PublisherMsg};
use crate::model::audit::AuditRow;
use crate::model::ids::HookId;
use crate::model::replay::SkipReason;
use crate::supervision::Slot;

/// The Publisher's status. It survives restarts of the actor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LifecycleStatus {
    /// The last audit seq that has been passed; `None` until the cursor has been read.
    pub cursor: Option<u64>,
    /// The id of the current incarnation; `None` if the store was never restored.
    pub incarnation: Option<String>,
    /// The time of the change whose event is in flight, in Unix milliseconds. Replays do not count.
    pub oldest_ms: Option<u64>,
    /// The reason that the outbox cannot be read or the cursor cannot be stored.
    pub error: Option<String>,
    /// By the sink's id.
    pub sinks: BTreeMap<String, LifecycleSinkStatus>,
}

/// The results of one sink since the process started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
pub struct LifecycleSinkStatus {
    pub delivered: u64,
    pub dropped: u64,
    /// Failed attempts since the last success.
    pub consecutive_failures: u64,
    /// The reason for the latest of them.
    pub last_error: Option<String>,
}

/// The result of sending one event again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resent {
    /// The numbers of sinks that accepted it and that gave up.
    Sent {
        delivered: u64,
        dead: u64,
    },
    Skipped(SkipReason),
}

/// A replay job's request to send the events of these rows again.
pub(crate) struct Resend {
    pub(super) replay_id: HookId,
    pub(super) rows: VecDeque<AuditRow>,
    pub(super) results: mpsc::UnboundedSender<Resent>,
}

/// Cheap to clone; survives restarts.
#[derive(Clone, Default)]
pub struct LifecycleHandle {
    slot: Slot<PublisherMsg>,
    pub(super) status: Arc<watch::Sender<LifecycleStatus>>,
    /// The sinks of the boot, as a reload has built them again under other `egress` rules.
    pub(crate) rebuilt: watch::Sender<Option<Vec<LifecycleSink>>>,
}

impl LifecycleHandle {
    pub(crate) fn slot(&self) -> &Slot<PublisherMsg> {
        &self.slot
    }

    pub fn status(&self) -> LifecycleStatus {
        self.status.borrow().clone()
    }

    /// Queues the events of `rows` behind the live ones, and returns their results, in order. Dropping the receiver
    /// cancels the events that have not started. It closes early if the Publisher is not running or restarts.
    pub(crate) fn resend(
        &self,
        replay_id: HookId,
        rows: VecDeque<AuditRow>,
    ) -> mpsc::UnboundedReceiver<Resent> {
        let (results, receiver) = mpsc::unbounded_channel();
        self.slot.cast(PublisherMsg::Resend(Resend { replay_id, rows, results }));
        receiver
    }
}
