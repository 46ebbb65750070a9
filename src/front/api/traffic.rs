//! The admin routes for the traffic of the last hour and the last week.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::traffic::{GetTraffic, GetTrafficHours, TrafficHours, TrafficIntervals};

use super::history::must_keep_history;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;
use crate::front::gauges::backlog;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(traffic).add(hours)
}

async fn traffic(api: Api, _: ApiRequest<GetTraffic>) -> Handled<GetTraffic> {
    let now_ms = api.admin.ingest.clock.now_ms();
    let backlog = api.admin.off_runtime(backlog).await;
    Ok(Reply::json(TrafficIntervals { intervals: api.metrics.traffic.intervals(backlog, now_ms) }))
}

async fn hours(api: Api, _: ApiRequest<GetTrafficHours>) -> Handled<GetTrafficHours> {
    must_keep_history(&api)?;
    let hours = api.metrics.traffic.hours(api.admin.ingest.clock.now_ms());
    let hours = hours.ok_or_else(|| ApiError::store_unavailable("the counts cannot be read"))?;
    Ok(Reply::json(TrafficHours { hours }))
}
