//! The operations that send hooks again.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ErrorCode::{
    self, ArchiveCorrupt, ArchiveUnavailable, CorruptValue, Gone, HookNotFound, InvalidId,
    NotRedeliverable, ReplayFinished, ReplayNotFound, RoleNotEnabled, StoreUnavailable,
    TooManyReplays,
};
use super::{Header, HookPath, Json, Method, Operation, Route};
use crate::history::{CoveredNodes, Unreadable};
use crate::model::bulk::Unit;
use crate::model::ids::HookId;
use crate::model::replay::{JobChange, JobCounts, JobKind, JobRequest, JobStatus, NumberOrText};
use crate::replay::{ResendPlan, ResendReport, StillWaiting};

/// The errors of an operation that finds one hook, and sends it.
const OF_ONE_HOOK: &[ErrorCode] = &[
    InvalidId,
    HookNotFound,
    RoleNotEnabled,
    NotRedeliverable,
    Gone,
    CorruptValue,
    ArchiveCorrupt,
    StoreUnavailable,
    ArchiveUnavailable,
];

/// Start a replay job.
///
/// The body is at most 64 KiB. If a running or paused job has the same kind and filter, the node returns that job and does not change
/// its pace. The request is therefore safe to repeat after a 503, if its start is an absolute time and its end is an absolute time or
/// `now`. At most 16 jobs can be running or paused. A `filter` also needs `payloads:read`.
#[derive(JsonSchema)]
pub struct CreateReplay;

impl Operation for CreateReplay {
    const ROUTE: Route = Route::new(Method::Post, "/v1/replays")
        .scope("replays:write")
        .statuses(&[
            (202, "The job was created."),
            (
                200,
                "A running or paused job already has this kind and filter. With `dry_run` and the kind `resend`: what the job would do.",
            ),
            (204, "With `dry_run`: the request is valid."),
        ])
        .errors(&[RoleNotEnabled, TooManyReplays, StoreUnavailable]);

    type Path = ();
    type Query = CreateReplayQuery;
    type Body = Json<JobRequest>;
    type Response = Json<ReplayOrPlan>;
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct CreateReplayQuery {
    /// Check the request, and create no job.
    #[serde(default)]
    pub dry_run: bool,
}

/// A job, or the result of a dry run of the kind `resend`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub enum ReplayOrPlan {
    Job(Box<Replay>),
    Plan(Box<ResendPlan>),
}

impl ReplayOrPlan {
    pub fn into_job(self) -> Option<Replay> {
        if let Self::Job(job) = self { Some(*job) } else { None }
    }

    pub fn into_plan(self) -> Option<ResendPlan> {
        if let Self::Plan(plan) = self { Some(*plan) } else { None }
    }
}

/// List replay jobs, newest first.
///
/// The node keeps the 100 jobs that finished last.
#[derive(JsonSchema)]
pub struct ListReplays;

impl Operation for ListReplays {
    const ROUTE: Route = Route::new(Method::Get, "/v1/replays")
        .scope("replays:read")
        .statuses(&[(200, "The jobs.")])
        .errors(&[RoleNotEnabled, StoreUnavailable]);

    type Path = ();
    type Query = ();
    type Body = ();
    type Response = Json<ReplayList>;
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplayList {
    pub replays: Vec<Replay>,
}

/// Get a replay job.
///
/// A job is `done` when it has queued its last hook, and `failed` if its stored position is invalid. `delivered` and `dead` keep
/// counting after `done`. All counts can be slightly low after a restart.
#[derive(JsonSchema)]
pub struct GetReplay;

impl Operation for GetReplay {
    const ROUTE: Route = Route::new(Method::Get, "/v1/replays/{id}")
        .scope("replays:read")
        .statuses(&[(200, "The job.")])
        .errors(&[ReplayNotFound, RoleNotEnabled, StoreUnavailable]);

    type Path = ReplayPath;
    type Query = ();
    type Body = ();
    type Response = Json<Replay>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplayPath {
    /// The job's id.
    pub id: String,
}

/// Pause, resume or cancel a replay job, or change its pace.
///
/// The change is durable before the response. Deliveries that are already queued are not recalled.
#[derive(JsonSchema)]
pub struct UpdateReplay;

impl Operation for UpdateReplay {
    const ROUTE: Route = Route::new(Method::Patch, "/v1/replays/{id}")
        .scope("replays:write")
        .statuses(&[(200, "The changed job.")])
        .errors(&[ReplayNotFound, RoleNotEnabled, ReplayFinished, StoreUnavailable]);

    type Path = ReplayPath;
    type Query = ();
    type Body = Json<JobChange>;
    type Response = Json<Replay>;
}

/// A replay job. Times are Unix milliseconds.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Replay {
    /// A UUIDv7, which the job's deliveries carry in `x-ankusa-replay-id`.
    pub id: String,
    pub kind: JobKind,
    pub state: JobStatus,
    pub filter: ReplayFilter,
    pub rate: u64,
    pub max_lag_ms: u64,
    pub created_at: u64,
    pub updated_at: u64,
    pub finished_at: Option<u64>,
    /// The unit of `moved`, `skipped` and `still_waiting`. `delivered` and `dead` count deliveries.
    #[serde(default)]
    pub unit: Unit,
    #[serde(flatten)]
    pub counts: JobCounts,
    /// The deliveries that it has queued, of which `delivered` and `dead` have ended. A hook has one for each of its sinks.
    #[serde(default)]
    pub queued_deliveries: u64,
    /// Only for the kinds `resend` and `search`: those that it has queued for a paused sink, and that still wait.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused_deliveries: Option<u64>,
    /// Only for the kind `resend`: the waiting deliveries that it has made due. No other count has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retried: Option<u64>,
    /// Only for the kind `resend`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub still_waiting: Option<StillWaiting>,
    /// The reason that a running job waits.
    pub waiting: Option<String>,
    /// The reason for a failure or an automatic pause, or the last corrupt segment.
    pub error: Option<String>,
    /// Only in the response to `POST /v1/replays`, if the archive lacks part of the job's range.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing: Vec<Unreadable>,
    /// The nodes whose hooks an archive job covers, in the same response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fleet: Option<CoveredNodes>,
}

/// Everything that a job selects by, under the names of the request's fields.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReplayFilter {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sinks: Option<Vec<NumberOrText>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sink: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ids: Option<Vec<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undelivered_only: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to_sink: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_dead_letters: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("type" = "object"))]
    pub filter: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_error_ms: Option<u64>,
}

/// Send a hook again: retry its waiting delivery now, else replay its dead letter, else send a copy.
///
/// A request body is rejected. The error is `not_redeliverable` if the hook is quarantined, or its source is gone or disabled.
#[derive(JsonSchema)]
pub struct ResendHook;

impl Operation for ResendHook {
    const ROUTE: Route = Route::new(Method::Post, "/v1/hooks/{id}/resend")
        .scope("replays:write")
        .statuses(&[
            (202, "The action that was taken for each sink."),
            (200, "With `dry_run`: the action that would be taken for each sink."),
        ])
        .errors(OF_ONE_HOOK);

    type Path = HookPath;
    type Query = ResendQuery;
    type Body = ();
    type Response = Json<ResendReport>;
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResendQuery {
    /// Only this sink. By default the sinks that lack the hook get it, or if none does, those that have it.
    pub sink: Option<String>,
    /// Send the hook to this sink, which also takes over a dead letter of `sink`. Without `sink`, it takes over only that of a removed
    /// sink or of `*`.
    pub to_sink: Option<String>,
    /// Send no copy to a sink that has the hook, or may have it.
    #[serde(default)]
    pub undelivered_only: bool,
    /// The `searched_at` of a dry run. A sink that has received the hook since then gets nothing, so the request is safe to repeat
    /// with history.
    pub searched_at: Option<u64>,
    /// Send nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// Send a stored or archived hook to the current sinks of its source again.
///
/// A request body is rejected. The error is `not_redeliverable` if the hook is quarantined, has no sink, or has more deliveries than
/// `known_deliveries`.
#[derive(JsonSchema)]
pub struct RedeliverHook;

impl Operation for RedeliverHook {
    const ROUTE: Route = Route::new(Method::Post, "/v1/hooks/{id}/redeliver")
        .scope("replays:write")
        .statuses(&[(202, "The deliveries are queued durably.")])
        .errors(OF_ONE_HOOK)
        .request_headers(&[Header {
            name: "Prefer",
            description: "With `skip-interactive`, the sink that replies gets no copy of an interactive hook, and a sink with \
                          `ordered.latest` does not roll back. Use it to send many hooks.",
        }]);

    type Path = HookPath;
    type Query = RedeliverQuery;
    type Body = ();
    type Response = Json<Redelivery>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct RedeliverQuery {
    /// Search every local hook, not only the 128 MiB nearest in time, and the segments of the id's day for 7 minutes instead of 10
    /// seconds.
    #[serde(default)]
    pub all_local: bool,
    /// Only this sink: its name, or its type and position, such as `http:0`.
    pub sink: Option<String>,
    /// The number of deliveries that you have seen in the hook's history. If history has more, or lacks the hook while the queue has
    /// it, the response is 409 with the reason `already_resent`.
    pub known_deliveries: Option<usize>,
}

/// A copy of a hook that is queued.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Redelivery {
    pub id: HookId,
    /// The copy's deliveries carry it in `x-ankusa-replay-id`.
    pub replay_id: String,
    /// The number of its deliveries.
    pub deliveries: u64,
}
