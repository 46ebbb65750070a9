//! The operation that streams hook events.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ErrorCode::TooManyReaders;
use super::{Lines, Method, Operation, Route};
use crate::model::ids::HookId;
use crate::ports::HookStep;

/// Stream hook events as they happen.
///
/// No line has a body or a header. An idle stream has an empty line every 10 seconds. The stream ends when the node begins to stop.
#[derive(JsonSchema)]
pub struct TailEvents;

impl Operation for TailEvents {
    const ROUTE: Route = Route::new(Method::Get, "/v1/tail")
        .scope("hooks:read")
        .statuses(&[(
            200,
            "One JSON object per line, until the node stops. Empty lines keep the connection open.",
        )])
        .errors(&[TooManyReaders]);

    type Path = ();
    type Query = TailQuery;
    type Body = ();
    type Response = Lines<TailEvent>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TailQuery {
    /// Only this source's events.
    pub source_id: Option<String>,
    /// Has no effect. Each line has its details.
    #[serde(default)]
    pub details: bool,
}

/// One line of the stream. Each but `dropped` has `at` and `source_id`, and the other members where they apply.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TailEvent {
    /// Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<u64>,
    pub event: TailEventKind,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<HookId>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sink: Option<String>,
    /// The number of the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_type: Option<String>,
    /// The provider's event id.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_id: Option<String>,
    /// The status of the response to the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
    /// The duration of the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// Only with `dropped`: the number of lost events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub events: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TailEventKind {
    /// The hook is durable.
    Accepted,
    Duplicate,
    Quarantined,
    Rejected,
    Delivered,
    /// An attempt has failed, and will be retried.
    Failed,
    /// An attempt has failed, and the delivery is now a dead letter.
    Dead,
    /// The reader was too slow, and has lost events.
    Dropped,
    /// An event of a later release.
    #[default]
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

impl From<HookStep> for TailEventKind {
    fn from(step: HookStep) -> Self {
        match step {
            HookStep::Accepted => Self::Accepted,
            HookStep::Duplicate => Self::Duplicate,
            HookStep::Quarantined => Self::Quarantined,
            HookStep::Rejected => Self::Rejected,
            HookStep::Delivered => Self::Delivered,
            HookStep::Failed => Self::Failed,
            HookStep::Dead => Self::Dead,
        }
    }
}

impl fmt::Display for TailEventKind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}
