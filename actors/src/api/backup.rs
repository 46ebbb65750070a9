//! The operations on backups. Only the control socket serves those that transfer entire backups.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::BackupDisabled;
use super::job_end::JOB_STATUSES;
use super::{JobEnd, Json, Lines, Listener, Method, Operation, Route};
use crate::backup::{
    BackupList, BackupVerifications, DiscardedBackup, Progress, RunReport, TargetName,
};
use crate::model::backup::BackupId;
use crate::model::units::{DAY_MS, millis};
use crate::store::{NewStoreReport, RestoreReport};

/// The longest time for which a backup can be kept.
pub const MAX_KEEP_MS: u64 = 1_000 * DAY_MS;

const fn job(path: &'static str) -> Route {
    Route::new(Method::Post, path)
        .on(Listener::ControlSocket)
        .statuses(JOB_STATUSES)
        .errors(&[BackupDisabled])
}

/// Get the last backup, and the failures and verifications since the node started.
///
/// The node sends no request to the object stores.
#[derive(JsonSchema)]
pub struct GetBackup;

impl Operation for GetBackup {
    const ROUTE: Route = Route::new(Method::Get, "/v1/backup").scope("backup:read");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<BackupOverview>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct BackupOverview {
    pub enabled: bool,
    pub targets: Vec<TargetName>,
    /// Age of the data in the last backup, also across restarts.
    pub age_ms: Option<u64>,
    /// Null without `backup.max_age_ms`.
    pub fresh: Option<bool>,
    /// True once this process has published to the backup store that a restore reads, or taken it over. False if a backup store
    /// belongs to another store or copy. Otherwise null.
    pub current: Option<bool>,
    /// The remedies, while `current` is false.
    pub advice: Option<String>,
    /// The backups that this store does not descend from, as of its last backup.
    pub diverged: u64,
    pub running: bool,
    pub last: Option<BackupRun>,
    /// Consecutive failed runs.
    pub failures: u32,
    pub last_error: Option<String>,
    /// The report of the last restore. Null if the store was never restored and its intake log has no gap.
    pub restore: Option<RestoreReport>,
    /// Set for seven days after a start that found neither a store nor a backup.
    pub new_store: Option<NewStoreReport>,
    /// The last verification of each target.
    pub verified: BTreeMap<&'static str, LastVerification>,
}

/// The main fields of `GET /v1/backup`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupSummary {
    pub age_ms: u64,
    pub current: Option<bool>,
    pub advice: Option<String>,
    pub diverged: u64,
    pub failures: u32,
}

/// A backup that has been taken.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupRun {
    pub id: BackupId,
    pub files: usize,
    /// The size of the backup.
    pub bytes: u64,
    /// The bytes sent, to all targets together.
    pub uploaded_bytes: u64,
    pub took_ms: u64,
}

impl From<RunReport> for BackupRun {
    fn from(RunReport { id, files, bytes, uploaded_bytes, took, .. }: RunReport) -> Self {
        Self { id, files, bytes, uploaded_bytes, took_ms: millis(took) }
    }
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct LastVerification {
    pub ago_ms: u64,
    /// The backup that has passed. Null after a failure, and if it has passed before the node started.
    pub id: Option<BackupId>,
    pub error: Option<String>,
}

/// List the backups in each backup store.
///
/// Reads the object stores.
#[derive(JsonSchema)]
pub struct ListBackups;

impl Operation for ListBackups {
    const ROUTE: Route =
        Route::new(Method::Get, "/v1/backup/list").scope("backup:read").errors(&[BackupDisabled]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<BackupList>;
}

/// Take a backup now.
#[derive(JsonSchema)]
pub struct BackUpNow;

impl Operation for BackUpNow {
    const ROUTE: Route = job("/v1/backup/now");

    type Path = ();
    type Query = BackUpNowQuery;
    type Body = ();
    type Response = Lines<BackupRunLine>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackUpNowQuery {
    /// Keep the backup for at least this long.
    #[schemars(range(min = 1, max = MAX_KEEP_MS))]
    pub keep_ms: Option<u64>,
}

/// Make this store the current one, and back it up.
#[derive(JsonSchema)]
pub struct TakeOverBackups;

impl Operation for TakeOverBackups {
    const ROUTE: Route = job("/v1/backup/take-over");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Lines<BackupRunLine>;
}

/// The progress of an upload. The line with `done` also describes the backup.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupRunLine {
    #[serde(flatten)]
    pub progress: Progress,
    #[serde(flatten)]
    pub run: Option<BackupRun>,
    #[serde(flatten)]
    pub end: JobEnd,
}

/// Permanently delete diverged backups.
#[derive(JsonSchema)]
pub struct DiscardBackups;

impl Operation for DiscardBackups {
    const ROUTE: Route = job("/v1/backup/discard");

    type Path = ();
    type Query = DiscardBackupsQuery;
    type Body = ();
    type Response = Lines<BackupDiscardLine>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct DiscardBackupsQuery {
    /// `all`, or backup ids with commas between them.
    pub ids: String,
}

/// The progress of the backups that precede and follow the deletion.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupDiscardLine {
    #[serde(flatten)]
    pub progress: Progress,
    /// Only in the line with `done`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub discarded: Option<Vec<DiscardedBackup>>,
    #[serde(flatten)]
    pub end: JobEnd,
}

/// Verify the latest backup in each backup store.
#[derive(JsonSchema)]
pub struct VerifyBackups;

impl Operation for VerifyBackups {
    const ROUTE: Route = job("/v1/backup/verify");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Lines<BackupVerifyLine>;
}

/// The progress of a verification. The line with `done` also has `targets`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupVerifyLine {
    #[serde(flatten)]
    pub progress: Progress,
    #[serde(flatten)]
    pub results: Option<BackupVerifications>,
    #[serde(flatten)]
    pub end: JobEnd,
}
