//! The operation that tries a source's filters and templates on a stored hook.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::ErrorCode::{
    ArchiveCorrupt, ArchiveUnavailable, BodyReadFailed, CorruptValue, Gone, HookNotFound,
    InvalidId, InvalidSource, PayloadTooLarge, StoreUnavailable,
};
use super::hooks::HookLookup;
use super::{HookPath, Json, Method, Operation, Route};
use crate::model::ids::HookId;

/// Try a source's filters and templates on a stored hook.
///
/// Changes nothing, sends nothing and expands no reference. The body is a source, which need not exist and can have up to 100 sinks.
/// The node reads only the keys that affect the selection or a template, so secrets can be redacted or absent. Sinks are numbered as in
/// the request, including any that is `null`. A disabled sink is not selected, and an unknown sink type or key gives a warning. A
/// redacted header template is replaced by that of the hook's source if the sink still has its URL, and otherwise gives a warning.
#[derive(JsonSchema)]
pub struct TryFilters;

impl Operation for TryFilters {
    // The reason for a failed test quotes the payload.
    const ROUTE: Route = Route::new(Method::Post, "/v1/hooks/{id}/try-filters")
        .scope("payloads:read")
        .statuses(&[(200, "The result of the filters.")])
        .errors(&[
            InvalidSource,
            BodyReadFailed,
            PayloadTooLarge,
            InvalidId,
            HookNotFound,
            Gone,
            CorruptValue,
            ArchiveCorrupt,
            StoreUnavailable,
            ArchiveUnavailable,
        ]);

    type Path = HookPath;
    type Query = HookLookup;
    type Body = Json<TrialSource>;
    type Response = Json<FilterTrial>;
}

/// A source with up to 100 sinks, whose secrets may be redacted. Only `event_type`, `unmatched`, `store_headers`, `forward_headers`,
/// and each sink's `type`, `name`, `enabled`, `filter`, `ordered` and `transform` are read. A null sink is skipped with a warning.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("properties" = {"sinks": {"type": ["array", "null"], "items": {"type": ["object", "null"]}, "maxItems": 100}}))]
pub struct TrialSource(pub Map<String, Value>);

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct FilterTrial {
    pub id: HookId,
    /// The source that received the hook.
    pub source_id: String,
    pub event_type: Option<String>,
    pub sinks: Vec<TriedSink>,
    /// Null if a durable sink is selected.
    pub unmatched: Option<UnmatchedFate>,
    /// Tests that are probably mistakes, and filters that this node would reject in a source.
    pub warnings: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TriedSink {
    #[serde(flatten)]
    pub trial: SinkTrial,
    /// Present for the first 20 HTTP sinks that have a `transform`. The template of a sink that is not selected is checked, but not
    /// rendered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub preview: Option<TemplatePreview>,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SinkTrial {
    pub index: usize,
    pub name: Option<String>,
    #[serde(rename = "type")]
    pub kind: String,
    pub selected: bool,
    /// The filter cannot parse the body, so the delivery becomes a dead letter.
    pub undecided: bool,
    /// The first test that failed or could not be decided, with the hook's value.
    pub reason: Option<String>,
}

impl SinkTrial {
    /// Returns the result, for a person.
    pub const fn result(&self) -> &'static str {
        if self.undecided {
            "undecided, so it gets a dead letter"
        } else if self.selected {
            "selected"
        } else {
            "not selected"
        }
    }
}

/// The result of one sink's `transform`.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TemplatePreview {
    pub content_type: Option<String>,
    /// The names of the rendered headers, without their values, which can be secrets.
    pub headers: Vec<String>,
    /// The rendered body. With an error, the result that is not valid JSON.
    pub body: Option<String>,
    /// Whether `body` has only the first 64 KiB.
    pub truncated: bool,
    /// The reason that the template is invalid, or that the dead letter would have.
    pub error: Option<String>,
}

/// The fate of a hook for which no durable sink is selected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum UnmatchedFate {
    Archived,
    Discarded,
    /// The source has `unmatched: discard`, but a path does not fit the hook.
    Kept,
}

impl fmt::Display for UnmatchedFate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}
