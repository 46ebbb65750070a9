//! The operations that inspect and maintain the local store. Only the control socket serves them.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::{ScrubDisabled, StoreUnavailable};
use super::{Json, Lines, Listener, Method, Operation, Route};
use crate::edge::PenSize;

/// Stream every row of the store.
///
/// The rows are read in pages, so they are consistent only while nothing writes.
#[derive(JsonSchema)]
pub struct DumpStore;

impl Operation for DumpStore {
    const ROUTE: Route = Route::new(Method::Get, "/v1/dump")
        .on(Listener::ControlSocket)
        .statuses(&[(200, "JSON lines. The last line has `end`. An error aborts the connection.")]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Lines<DumpLine>;
}

/// One row, or the end of the dump.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DumpLine {
    #[serde(flatten)]
    pub row: Option<DumpRow>,
    #[serde(flatten)]
    pub end: Option<DumpEnd>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct DumpRow {
    /// The row's column family.
    pub cf: &'static str,
    /// The row's key, in hex.
    pub key: String,
    /// The row's value, in hex.
    pub value: String,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct DumpEnd {
    /// True in the last line.
    pub end: bool,
    /// The number of earlier lines.
    pub rows: u64,
    /// Every hook up to this seq is durable.
    pub synced_through: u64,
    /// The seq of the next hook.
    pub next_seq: u64,
}

/// Get the progress and the findings of the scrub.
#[derive(JsonSchema)]
pub struct GetScrub;

impl Operation for GetScrub {
    const ROUTE: Route = Route::new(Method::Get, "/v1/scrub").on(Listener::ControlSocket);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<ScrubStatus>;
}

/// The current scrub, and the totals of the last one.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScrubStatus {
    /// The column family that is being read. Null between scrubs.
    pub reading: Option<String>,
    /// The rows that this scrub has read.
    pub rows: u64,
    /// The uncompressed size of these rows.
    pub bytes: u64,
    /// The store's size on disk at the start of the scrub.
    pub disk_bytes: u64,
    /// The corrupt files that the current scrub has found, or else the last one.
    pub findings: Vec<ScrubFinding>,
    pub last: Option<ScrubTotals>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScrubFinding {
    /// The column family.
    pub family: String,
    /// Empty if RocksDB names no file.
    pub file: String,
    pub detail: String,
}

/// A completed scrub.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ScrubTotals {
    pub took_ms: u64,
    pub rows: u64,
    pub bytes: u64,
    /// The number of corrupt files.
    pub findings: usize,
}

/// Start a scrub, unless one is in progress.
#[derive(JsonSchema)]
pub struct BeginScrub;

impl Operation for BeginScrub {
    const ROUTE: Route = Route::new(Method::Post, "/v1/scrub")
        .on(Listener::ControlSocket)
        .statuses(&[(200, "A scrub is in progress.")])
        .errors(&[ScrubDisabled]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<ScrubBegun>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct ScrubBegun {
    #[schemars(extend("enum" = ["scrubbing"]))]
    pub status: &'static str,
}

/// Compare the queue's counters with its rows.
///
/// After an error, a repair may still have been applied. Count again to find out.
#[derive(JsonSchema)]
#[schemars(rename = "recount")]
pub struct RecountStore;

impl Operation for RecountStore {
    const ROUTE: Route = Route::new(Method::Post, "/v1/recount")
        .on(Listener::ControlSocket)
        .errors(&[StoreUnavailable]);

    type Path = ();
    type Query = RecountQuery;
    type Body = ();
    type Response = Json<RecountResult>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecountQuery {
    /// Correct the wrong counters.
    #[serde(default)]
    pub repair: bool,
}

/// The result of a recount.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecountResult {
    #[serde(flatten)]
    pub counters: CounterCheck,
    pub took_ms: u64,
    /// The size of the quarantine, which every recount corrects. Null without the role `edge`.
    pub quarantine: Option<QuarantineRecount>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CounterCheck {
    /// The rows that were counted.
    pub rows: u64,
    /// The first 1000 wrong counters.
    pub miscounts: Vec<WrongCounter>,
    /// The number of all wrong counters.
    pub wrong_counters: usize,
    /// Whether the counters were durably corrected.
    pub repaired: bool,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct WrongCounter {
    /// Null for the node's totals.
    pub tenant_id: Option<String>,
    pub ordinal: u32,
    /// The counter's name.
    pub field: String,
    /// Null if the stored value is not a number.
    pub stored: Option<i64>,
    pub recounted: i64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct QuarantineRecount {
    pub stored: PenSize,
    pub recounted: PenSize,
}

/// Close and reopen the store.
#[derive(JsonSchema)]
pub struct ReopenStore;

impl Operation for ReopenStore {
    const ROUTE: Route = Route::new(Method::Post, "/v1/store/reopen")
        .on(Listener::ControlSocket)
        .statuses(&[(200, "The store is open again.")])
        .errors(&[StoreUnavailable]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<StoreReopened>;
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct StoreReopened {
    #[schemars(extend("enum" = ["reopened"]))]
    pub status: &'static str,
}
