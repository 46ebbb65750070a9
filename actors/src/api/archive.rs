//! The operations on the archive. Its jobs can read or write all of it, so only the control socket serves them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{NotCurrent, OnlyCopy, RoleNotEnabled, StoreUnavailable};
use super::job_end::JOB_STATUSES;
use super::{JobEnd, Json, Lines, Listener, Method, Operation, Route, TimeText};
use crate::archive::{
    ArchiveTrim, BadObject, FlushReport, PruneReport, ReconcileReport, VerifyReport,
};

const fn job(path: &'static str) -> Route {
    Route::new(Method::Post, path)
        .on(Listener::ControlSocket)
        .statuses(JOB_STATUSES)
        .errors(&[RoleNotEnabled])
}

/// Get the unarchived backlog, the last segment and the last error.
///
/// The node sends no request to the object store.
#[derive(JsonSchema)]
pub struct GetArchive;

impl Operation for GetArchive {
    const ROUTE: Route =
        Route::new(Method::Get, "/v1/archive").scope("archive:read").errors(&[StoreUnavailable]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<ArchiveStatus>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveStatus {
    /// Whether the node writes the archive, which needs the role `storage`.
    pub enabled: bool,
    /// The node's name in the archive. Null without an object store.
    pub node: Option<String>,
    pub key_prefix: Option<String>,
    /// The hooks that wait to be archived.
    pub pending: i64,
    pub oldest_unarchived_age_ms: Option<u64>,
    pub last_segment: Option<LastSegment>,
    /// Consecutive failed attempts to write a segment.
    pub failures: u32,
    pub last_error: Option<String>,
    /// Set while the archive lacks hooks that it has deleted because disk space was short.
    pub trimmed: Option<ArchiveTrim>,
}

/// The last segment that this process has written.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LastSegment {
    pub key: String,
    pub hooks: u64,
    pub bytes: u64,
    pub ago_ms: u64,
}

/// Archive the waiting hooks now.
#[derive(JsonSchema)]
pub struct FlushArchive;

impl Operation for FlushArchive {
    const ROUTE: Route = job("/v1/archive/flush");

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Lines<ArchiveFlushLine>;
}

/// The segments that a flush has written so far.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveFlushLine {
    #[serde(flatten)]
    pub totals: FlushReport,
    #[serde(flatten)]
    pub end: JobEnd,
}

/// Permanently delete old segments.
#[derive(JsonSchema)]
pub struct PruneArchive;

impl Operation for PruneArchive {
    const ROUTE: Route = job("/v1/archive/prune").errors(&[RoleNotEnabled, NotCurrent, OnlyCopy]);

    type Path = ();
    type Query = PruneQuery;
    type Body = ();
    type Response = Lines<ArchivePruneLine>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PruneQuery {
    /// Delete the segments that have only hooks at or before this time.
    pub until: TimeText,
    /// Only count, and change nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// The segments that a prune has deleted so far, or that a dry run has counted.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchivePruneLine {
    #[serde(flatten)]
    pub totals: PruneReport,
    #[serde(flatten)]
    pub end: JobEnd,
}

/// Add the object store's segments to the catalogue.
#[derive(JsonSchema)]
pub struct ReconcileArchive;

impl Operation for ReconcileArchive {
    const ROUTE: Route = job("/v1/archive/reconcile");

    type Path = ();
    type Query = ReconcileQuery;
    type Body = ();
    type Response = Lines<ArchiveReconcileLine>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReconcileQuery {
    /// Read this node's segments instead of the node's own.
    pub node: Option<String>,
    /// Read the segments of every node. Excludes `node`.
    #[serde(default)]
    pub all: bool,
}

/// The segments that a reconcile has read so far.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveReconcileLine {
    #[serde(flatten)]
    pub totals: ReconcileReport,
    /// An object of each of the first missing segments. Only in the last line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bad: Option<Vec<BadObject>>,
    #[serde(flatten)]
    pub end: JobEnd,
}

/// Verify the archive's segments.
#[derive(JsonSchema)]
pub struct VerifyArchive;

impl Operation for VerifyArchive {
    const ROUTE: Route = job("/v1/archive/verify");

    type Path = ();
    type Query = VerifyArchiveQuery;
    type Body = ();
    type Response = Lines<ArchiveVerifyLine>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct VerifyArchiveQuery {
    /// Verify only this UTC day, such as 2026-12-25.
    pub day: Option<String>,
}

/// The segments that a verification has read so far.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveVerifyLine {
    #[serde(flatten)]
    pub totals: VerifyReport,
    /// The objects that have failed. Only in the last line.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bad: Option<Vec<BadObject>>,
    #[serde(flatten)]
    pub end: JobEnd,
}
