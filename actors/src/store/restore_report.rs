//! The report of a store's last restore, as the API and the audit trail show it.
//!
//! The store keeps the digest of the report that it has audited. A change of the members or of their order therefore audits the last
//! restore of every store again.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::model::backup::{BackupId, TargetName};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreReport {
    pub backup_id: Option<String>,
    #[schemars(extend("format" = "date-time"))]
    pub backup_at: Option<String>,
    #[schemars(with = "Option<TargetName>")]
    pub target: Option<String>,
    #[schemars(extend("format" = "date-time"))]
    pub restored_at: Option<String>,
    /// The hooks that the backup lacked and the archive had.
    pub hooks_from_archive: u64,
    /// The hooks that the backup lacked and the intake log had.
    pub hooks_from_log: u64,
    /// The deliveries that may be missing, because their hooks have no record of their sinks and the present filters left them out.
    pub unsure_deliveries: u64,
    pub archive: RestoreArchiveState,
    /// The segments that could not be read.
    pub unread_segments: u64,
    /// The first few of them.
    pub unread_keys: Vec<String>,
    pub log: RestoreLogState,
    /// The window for which providers must resend; null if no hook was lost.
    pub resend: Option<RestoreWindow>,
    /// The windows of earlier restores.
    pub earlier: Vec<RestoreWindow>,
    /// The windows of this restore and earlier ones in which hooks are missing only if the old node ran without its intake log.
    pub unconfirmed: Vec<RestoreWindow>,
    pub advice: String,
    /// The latest backup, if the restore found it corrupt. It equals `backup_id` if an intact copy was found.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub corrupt_backup_id: Option<BackupId>,
}

/// The search of the archive for the hooks that the backup lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestoreArchiveState {
    None,
    Pending,
    Read,
}

/// The replay of the intake log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RestoreLogState {
    None,
    Pending,
    Replayed,
    Gap,
}

/// A period in which acknowledged hooks may have been lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestoreWindow {
    #[schemars(extend("format" = "date-time"))]
    pub from: String,
    #[schemars(extend("format" = "date-time"))]
    pub to: String,
    pub from_ms: u64,
    pub to_ms: u64,
}
