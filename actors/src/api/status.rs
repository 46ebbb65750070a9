//! The operations that return the node's status.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::backup::BackupSummary;
use super::store::ScrubStatus;
use super::{Json, Listener, Method, Operation, Route};
use crate::archive::{ArchiveMove, ArchiveTrim};
use crate::lifecycle::LifecycleSinkStatus;
use crate::store::{NewStoreReport, RestoreReport};

/// Get the node's status.
#[derive(JsonSchema)]
#[schemars(rename = "node")]
pub struct GetNode;

impl Operation for GetNode {
    const ROUTE: Route = Route::new(Method::Get, "/v1/node").scope("node:read");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<NodeStatus>;
}

/// Get the node's status.
///
/// The response is that of `GET /v1/node`.
#[derive(JsonSchema)]
pub struct GetStatus;

impl Operation for GetStatus {
    const ROUTE: Route = Route::new(Method::Get, "/v1/status").on(Listener::ControlSocket);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<NodeStatus>;
}

/// The node's part of `ankusa ctl status`. Values that need the store are null while it is closed.
#[derive(Debug, Serialize, JsonSchema)]
pub struct NodeStatus {
    pub instance: String,
    pub version: &'static str,
    pub roles: Vec<&'static str>,
    pub uptime_ms: u64,
    /// The node is stopping.
    pub draining: bool,
    pub store: StoreReport,
    pub opened: StoreOpening,
    pub scrub: ScrubStatus,
    pub next_seq: Option<u64>,
    /// Every hook up to this seq is on disk.
    pub synced_through: u64,
    /// The groups of hooks that are written, and wait for their fsync.
    pub unsynced_groups: usize,
    /// A write or an fsync has failed, and the unacknowledged hooks are being rolled back.
    pub fencing: bool,
    /// The hooks that wait for their commit.
    pub buffered_hooks: usize,
    pub queue: StatusCounters,
    /// Null without the role `dispatch`.
    pub dispatch: Option<DispatchReport>,
    /// Null if backups are disabled.
    pub backup: Option<BackupSummary>,
    /// Null without claim stores.
    pub claims: Option<ClaimsReport>,
    /// Null if lifecycle events are off.
    pub lifecycle: Option<LifecycleReport>,
    /// Null if the store was never restored and its intake log has no gap.
    pub restore: Option<RestoreReport>,
    /// Set for seven days after a start that found neither a store nor a backup.
    pub new_store: Option<NewStoreReport>,
    /// Present with `wal.type: dual`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub intake: Option<IntakeReport>,
    /// The deliveries that were skipped because a newer backup shows them as done. Present if the store was compared with one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped_deliveries: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive_move: Option<ArchiveMove>,
    /// Present if the archive has deleted hooks for disk space.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive_trimmed: Option<ArchiveTrim>,
    /// Present in direct mode.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub direct: Option<DirectReport>,
}

/// The state of the local store. Unknown values are null.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StoreReport {
    pub open: bool,
    /// It grows each time the store is opened.
    pub generation: u64,
    /// The store accepts new hooks.
    pub accepting: bool,
    /// The class of the present failure, such as `no_space`.
    pub failing: Option<String>,
    /// The class of the failure that keeps the node from writing hooks.
    pub writer_blocked: Option<String>,
    pub closed_for_ms: Option<u64>,
    /// The time until the next attempt to reopen the store.
    pub next_attempt_in_ms: Option<u64>,
    pub last_failure: Option<LastStoreFailure>,
    pub free_bytes: Option<u64>,
    pub wal_bytes: Option<u64>,
    /// The size of the reserve, which the node releases when the disk is full.
    pub reserve_bytes: Option<u64>,
    pub reserve_wanted_bytes: u64,
    /// Hooks are rejected below this free space.
    pub min_free_bytes: u64,
    /// They are accepted again from this free space.
    pub resume_free_bytes: u64,
    /// Present if the store has lost writes since the node started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lost_writes: Option<LostWritesReport>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LastStoreFailure {
    pub class: String,
    /// The operation that failed.
    pub op: String,
    pub ago_ms: u64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LostWritesReport {
    pub count: u64,
    /// The time since the last one.
    pub ago_ms: u64,
}

/// The state in which the node found its store.
#[derive(Debug, Serialize, JsonSchema)]
pub struct StoreOpening {
    pub closed_cleanly: bool,
    /// The result of the check of the counters, in words.
    pub recount: String,
    pub cut: Option<WalCut>,
}

/// The tail that was truncated from the WAL, because a power loss had torn it.
#[derive(Debug, Serialize, JsonSchema)]
pub struct WalCut {
    /// The truncated file. Later WAL files were removed.
    pub file: String,
    /// The file's new length.
    pub at_byte: u64,
    /// The bytes removed, including later files.
    pub bytes: u64,
    /// The intact records in the removed part. None of them was known to be durable.
    pub records: u64,
    pub why: String,
    /// The directory that has the files as they were before the truncation.
    pub kept_in: String,
}

/// The counters of the queue. Each is null if the store cannot be read.
#[derive(Debug, Serialize, JsonSchema)]
pub struct StatusCounters {
    /// Deliveries that wait for their first attempt.
    pub pending: Option<i64>,
    /// Deliveries that wait for a retry.
    pub scheduled: Option<i64>,
    pub inflight: Option<i64>,
    pub dead: Option<i64>,
    /// The stored bytes of all deliveries. A hook with three sinks counts three times.
    pub bytes: Option<i64>,
    /// Hooks that wait for the archive.
    pub archive_pending: Option<i64>,
    /// Dedupe keys.
    pub dedupe: Option<i64>,
    pub dead_bytes: Option<i64>,
    pub lanes: Option<i64>,
    /// Lanes whose first delivery waits for a retry.
    pub lanes_blocked: Option<i64>,
    /// Deliveries that wait in a lane. They are part of `pending`.
    pub lane_members: Option<i64>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct DispatchReport {
    /// Attempts in progress.
    pub running: usize,
    /// Deliveries in flight.
    pub claimed: usize,
    pub breakers_open: usize,
    pub backlogs_resting: usize,
    /// The longest delay that dispatch now adds to an ack.
    pub busy_delay_ms: u64,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ClaimsReport {
    /// Leases on packs.
    pub leases: Option<i64>,
    /// Uploads in progress.
    pub uploads: usize,
    /// The error of the latest upload.
    pub last_error: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct LifecycleReport {
    /// The last audit seq that has been passed. Null until it has been read.
    pub cursor: Option<u64>,
    /// The changes after it.
    pub backlog: Option<u64>,
    /// The age of the oldest change that has not reached every sink, or 0.
    pub lag_ms: u64,
    /// Null if the store was never restored.
    pub incarnation: Option<String>,
    /// The reason that the changes cannot be read, or that the cursor cannot be stored.
    pub error: Option<String>,
    /// By the sink's id.
    pub sinks: BTreeMap<String, LifecycleSinkStatus>,
}

/// The hooks that are being delivered in direct mode.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DirectReport {
    pub inflight: usize,
    pub inflight_bytes: usize,
}

/// The state of the intake log.
#[derive(Debug, Serialize, JsonSchema)]
pub struct IntakeReport {
    #[serde(rename = "type")]
    #[schemars(extend("enum" = ["bucket", "kafka"]))]
    pub kind: &'static str,
    pub node: String,
    /// The id of the Kafka cluster, or `bucket`. Null if the brokers do not report it.
    pub cluster_id: Option<String>,
    /// The id of the Kafka topic, or of the log in the bucket. Null if the brokers do not report it.
    pub topic_id: Option<String>,
    pub partition: Option<u32>,
    /// The store has received every record of this node id up to this log position. A recovery replays from the next one. Null
    /// while the log is empty.
    pub offset: Option<u64>,
    /// Every hook up to this seq is in the log, or needs no record. A boot republishes the stored hooks above it.
    pub watermark: u64,
    pub pending: IntakePending,
    pub state: IntakeLogState,
    pub gate: IntakeGateState,
    /// The reason that the log is not used although it may be reachable.
    #[schemars(extend("enum" = ["log_replaced", "recovering", "awaiting_backup", "replaying", null]))]
    pub hold: Option<&'static str>,
    /// New hooks are accepted without the log, because of `intake.when_down: accept`.
    pub is_bypassed: bool,
    /// The time since which acknowledged hooks may be only on this host, in Unix milliseconds.
    pub only_local_since_ms: Option<u64>,
    /// Whether the log still has the records that a restore of the latest backup needs.
    #[schemars(extend("enum" = ["ok", "at_risk", "passed"]))]
    pub retention: &'static str,
    /// Gaps in the log that this store has reported.
    pub gaps: u64,
    /// The time of the last gap, in Unix milliseconds.
    pub last_gap_at: Option<u64>,
    /// The last error, until the log works again.
    pub error: Option<String>,
}

/// The hooks that are not yet in both the store and the log.
#[derive(Debug, Serialize, JsonSchema)]
pub struct IntakePending {
    pub records: usize,
    pub bytes: usize,
    pub carried: usize,
    pub stuck: usize,
}

/// `down` while the log is unreachable.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IntakeLogState {
    Up,
    Down,
}

/// `open` while the node rejects hooks because of the intake log, otherwise `closed`.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum IntakeGateState {
    Open,
    Closed,
}
