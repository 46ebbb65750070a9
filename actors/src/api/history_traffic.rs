//! The operation that counts the hooks of history.

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ErrorCode::{HistoryDisabled, StoreUnavailable, TooManyScans};
use super::history::HookCriteria;
use super::{ApiError, Json, Method, Operation, Route};
use crate::history::traffic::{
    CountedUnit, TrafficFigures, TrafficGrouping, TrafficRow, parse_time_zone,
};
use crate::history::{CoveredNodes, HistoryQuery, Unreadable};
use crate::model::input::format_instant;

/// Count the hooks of a search by outcome, with the latency of their handler.
///
/// It selects as `GET /v1/history` does, without `filter` and `text`, and reads only this node's history. A hook counts in the period
/// of its arrival, with the outcome that it has now. A result with more than 40,000 rows is rejected. The request waits for up to 20
/// seconds while two other counts, exports or searches in payloads run.
#[derive(JsonSchema)]
pub struct GetHistoryTraffic;

impl Operation for GetHistoryTraffic {
    const ROUTE: Route = Route::new(Method::Get, "/v1/history/traffic")
        .scope("history:read")
        .errors(&[HistoryDisabled, StoreUnavailable, TooManyScans]);

    type Path = ();
    type Query = TrafficQuery;
    type Body = ();
    type Response = Json<HistoryTraffic>;
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = without_payload_criteria)]
pub struct TrafficQuery {
    #[serde(flatten)]
    pub criteria: HookCriteria,
    /// The fields that make a row, separated by commas: any of `hour`, `day`, `source`, `type`, `tenant`, `sink` and `status`.
    #[schemars(pattern(r"\S"), extend("examples" = ["day,type"]))]
    pub by: Option<String>,
    /// The zone of the hours and the days: a name such as `Europe/Berlin`, or an offset such as `+05:30`. UTC by default.
    #[schemars(pattern(r"\S"), extend("examples" = ["Europe/Berlin"]))]
    pub time_zone: Option<String>,
}

/// History has no bodies. The node rejects a parameter that the schema lacks.
fn without_payload_criteria(schema: &mut Schema) {
    if let Some(Value::Object(parameters)) = schema.get_mut("properties") {
        parameters.retain(|name, _| !matches!(name.as_str(), "filter" | "text"));
    }
}

impl TrafficQuery {
    pub fn time_zone(&self) -> &str {
        self.time_zone.as_deref().unwrap_or("UTC")
    }

    /// # Errors
    /// `invalid_filter`.
    pub fn grouping(&self) -> Result<TrafficGrouping, ApiError> {
        let fields = self.by.iter().flat_map(|list| list.split(',')).map(str::parse);
        let fields = fields.collect::<Result<_, String>>();
        let time_zone = parse_time_zone(self.time_zone());
        Ok(TrafficGrouping {
            fields: fields.map_err(|why| ApiError::invalid_because("by", why))?,
            time_zone: time_zone.map_err(|why| ApiError::invalid_because("time_zone", why))?,
        })
    }

    /// # Errors
    /// `invalid_filter`. A count of an empty range would look like a time without hooks.
    pub fn selection(&self, now_ms: u64) -> Result<HistoryQuery, ApiError> {
        let query = self.criteria.resolve(now_ms)?;
        let Some(since_ms) = query.since_ms else { return Ok(query) };

        let since = format_instant(since_ms);
        if since_ms > now_ms {
            let why = format!("the range is empty: since ({since}) is in the future");
            return Err(ApiError::invalid_because("since", why));
        }
        if query.until_ms == Some(since_ms) {
            let why = format!("the range is empty: since and until are both {since}");
            return Err(ApiError::invalid_because("until", why));
        }
        Ok(query)
    }
}

/// Times are Unix milliseconds.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct HistoryTraffic {
    /// The start of the selected range, if it has one.
    pub since: Option<u64>,
    /// Its end, if it has one.
    pub until: Option<u64>,
    /// The node's time at the start of the request.
    pub counted_at: u64,
    pub time_zone: String,
    pub unit: CountedUnit,
    /// The oldest period first, and within it the largest group. A period or a group without hooks has no row.
    pub rows: Vec<TrafficRow>,
    /// All selected hooks, whatever the unit of the rows.
    pub total: TrafficFigures,
    /// `since` is earlier than `oldest_at`, or history is empty.
    pub begins_before_history: bool,
    /// The start of history: it has every later hook, except in the ranges of `missing`.
    pub oldest_at: Option<u64>,
    /// Ranges of receive times that could not be read, and whose hooks may be uncounted.
    pub unreadable: Vec<Unreadable>,
    /// The gaps of history within the range, oldest first.
    pub missing: Vec<Unreadable>,
    /// With `intake.peers`: the other nodes. None of their hooks is counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fleet: Option<CoveredNodes>,
}
