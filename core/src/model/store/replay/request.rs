//! The bodies of the requests that create and change a job. An unknown field is an error, and `null` is the same as no field.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::JobKind;

pub(super) const MAX_RATE: u64 = 100_000;

// The selection is rewritten with every step of the job.
pub(super) const MAX_TEXT_BYTES: usize = 1_024;
pub(super) const MAX_SINKS: usize = 64;
pub(super) const MAX_IDS: usize = 1_000;

/// A field of a request that is unknown, missing or invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {message}")]
pub struct InvalidField {
    pub field: String,
    pub message: String,
}

impl InvalidField {
    pub fn new(field: &str, message: impl Into<String>) -> Self {
        Self { field: field.to_owned(), message: message.into() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "must be a non-negative integer or a string")]
#[schemars(inline)]
pub enum NumberOrText {
    Number(u64),
    Text(String),
}

/// The request for a job. Each field names the kinds that have it, and `resend` has all those of `search`. A time is Unix
/// milliseconds, or a string such as `2026-12-25T10:00:00Z` or `2h`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ReplaySpec")]
pub struct JobRequest {
    pub kind: JobKind,
    /// `dlq`, `archive`, `quarantine`, `search`: only this source.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub source_id: Option<String>,
    /// `dlq`, `quarantine`: only this hook.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub id: Option<String>,
    /// `dlq`: dead-lettered at or after this time. `quarantine`, `search`: received at or after it. `lifecycle`: committed at or
    /// after it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<NumberOrText>,
    /// `dlq`, `quarantine`, `lifecycle`, `search`: the inclusive end of that range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<NumberOrText>,
    /// `archive`, required: received at or after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<NumberOrText>,
    /// `archive`, required: received up to this time, which is after `from`. With `now` or a time in the future, the job ends at the
    /// newest hook that existed when it was created. Without the role `storage` it must be at least `storage.roll_ms` +
    /// `storage.interval_ms` ago.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<NumberOrText>,
    /// `quarantine`: release without verification, as flagged. Requires `source_id` or `id`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub force: Option<bool>,
    /// `quarantine`: the most by which the host's clock was wrong when the hooks arrived, in either direction. Signatures are still
    /// checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock_error_ms: Option<u64>,
    /// Hooks per second. A new job's default is 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_RATE))]
    pub rate: Option<u64>,
    /// The delivery lag above which the job waits: from 100 to 600000 milliseconds, or a duration such as `5s`. A new job's default
    /// is 2000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_lag_ms: Option<NumberOrText>,
    /// `dlq`, `archive`: sink ids, which require `source_id`, or indexes into the current sinks. A list with an id is stored as ids,
    /// so the job follows named sinks to other positions.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_SINKS))]
    pub sinks: Option<Vec<NumberOrText>>,
    /// `archive`, `search`: only the hooks that this sink's filter selects, as an object or as YAML text. At most 8 KiB. It also
    /// requires `payloads:read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("type" = ["object", "string", "null"]))]
    pub filter: Option<Value>,
    /// `lifecycle`: only the events of this tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(pattern("^[A-Za-z0-9_-]{1,64}$"))]
    pub tenant: Option<String>,
    /// `search`: like the parameter of `GET /v1/history`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub tenant_id: Option<String>,
    /// `search`: like the parameter of `GET /v1/history`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub event_type: Option<String>,
    /// `search`: like the parameter of `GET /v1/history`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub key: Option<String>,
    /// `search`: like the parameter of `GET /v1/history`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub outcome: Option<String>,
    /// `search`: like the parameter of `GET /v1/history`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub sink: Option<String>,
    /// `search`: like the parameter of `GET /v1/history`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub status: Option<String>,
    /// `search`: like the parameter of `GET /v1/history`. It also requires `payloads:read`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub text: Option<String>,
    /// `search`: only the matches with these hook ids.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_IDS))]
    pub ids: Option<Vec<String>>,
    /// `search`: the id of the sink, in each hook's own source, that gets the hooks. Default: `sink`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = MAX_TEXT_BYTES))]
    pub to_sink: Option<String>,
    /// `search`: the `searched_at` of the first page of the search that the caller has confirmed. A hook whose delivery to the sink
    /// has succeeded or was purged since then is skipped. Default: the job's creation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub searched_at: Option<u64>,
    /// `search`: only the matches that were meant for `to_sink`, and that it has never received. Deliveries whose outcome is
    /// `purged` or `unknown` are left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undelivered_only: Option<bool>,
    /// `resend`: `sink` only selects the hooks. `to_sink` gets copies, and takes over the dead letters of `sink` only if that sink
    /// has been removed or is `*`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_dead_letters: Option<bool>,
    /// `resend`: send the deliveries that the node has skipped because a newer backup shows them as done, each to its own sink.
    /// Only `source_id`, `sink`, `since` and `until` can narrow them. Dismissed ones are sent only with `sink`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub skipped: Option<bool>,
}

/// A change to a running or paused job.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ReplayPatch")]
pub struct JobChange {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<RequestedState>,
    /// Hooks per second. A new job's default is 1000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = MAX_RATE))]
    pub rate: Option<u64>,
    /// The delivery lag above which the job waits: from 100 to 600000 milliseconds, or a duration such as `5s`. A new job's default
    /// is 2000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_lag_ms: Option<NumberOrText>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "RequestedReplayState")]
pub enum RequestedState {
    Running,
    Paused,
    Cancelled,
}

impl JobRequest {
    /// # Errors
    /// The first field that is unknown or has the wrong type.
    pub fn read(body: &Value) -> Result<Self, InvalidField> {
        read_fields(body, Some("kind"))
    }
}

impl JobChange {
    /// # Errors
    /// The first field that is unknown or has the wrong type.
    pub fn read(body: &Value) -> Result<Self, InvalidField> {
        read_fields(body, None)
    }
}

/// Serde's error does not name its field, so this reads each field alone, with only the `required` one.
fn read_fields<T: DeserializeOwned>(
    body: &Value,
    required: Option<&str>,
) -> Result<T, InvalidField> {
    let fields =
        body.as_object().ok_or_else(|| InvalidField::new("body", "must be a JSON object"))?;

    for name in required.into_iter().chain(fields.keys().map(String::as_str)) {
        let given =
            required.into_iter().chain([name]).filter_map(|name| fields.get_key_value(name));
        let alone: Map<_, _> = given.map(|(name, value)| (name.clone(), value.clone())).collect();
        T::deserialize(alone).map_err(|error| InvalidField::new(name, error.to_string()))?;
    }
    T::deserialize(fields).map_err(|error| InvalidField::new("body", error.to_string()))
}
