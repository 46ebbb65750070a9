//! Admin routes that list deliveries and sinks, and pause and resume sinks.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::deliveries::{
    DeliveriesQuery, ListDeliveries, ListSinks, PauseQuery, PauseSinks, PausedSinks, ResumeSinks,
    SinksQuery,
};
use ankusa_actors::dispatch::{DeliveryFilter, SinkSelection};
use ankusa_actors::history::{HookPlace, SelectedNames, UnknownName};

use super::names;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(sinks).add(pause).add(resume)
}

/// Adds the names of the known sources to the error for an unknown one.
pub(super) fn with_known_sources(api: &Api, source_id: &str, mut error: ApiError) -> ApiError {
    if let ApiError::SourceNotFound { message } = &mut error {
        let unknown = UnknownName::of_source(source_id, &api.admin.sources.table().now());
        *message = Some(names::describe(&unknown));
    }
    error
}

async fn list(api: Api, request: ApiRequest<ListDeliveries>) -> Handled<ListDeliveries> {
    let DeliveriesQuery { state, source_id, tenant_id, sink, page } = request.query;
    let tenant_id = tenant_id.map(|tenant| tenant.0);
    let cursor = page.cursor()?;

    if cursor.is_none() {
        let selected = SelectedNames {
            source_id: source_id.as_deref(),
            tenant_id: tenant_id.as_deref(),
            sink: sink.as_deref(),
            to_sink: None,
        };
        names::check_names(&api, &request.head.headers, selected, HookPlace::Queue).await?;
    }

    let filter = DeliveryFilter { state, source_id, tenant_id, sink_id: sink };
    Ok(Reply::json(api.admin.deliveries(filter, cursor, page.limit()).await?))
}

async fn sinks(api: Api, request: ApiRequest<ListSinks>) -> Handled<ListSinks> {
    let SinksQuery { source_id, tenant_id } = &request.query;
    let source_id = source_id.as_deref();
    let tenant_id = tenant_id.as_ref().map(|tenant| tenant.0.as_str());
    let of_tenant = SelectedNames { tenant_id, ..SelectedNames::default() };
    names::check_names(&api, &request.head.headers, of_tenant, HookPlace::Queue).await?;

    let explained = |error| with_known_sources(&api, source_id.unwrap_or_default(), error);
    Ok(Reply::json(api.admin.sinks(source_id, tenant_id).await.map_err(explained)?))
}

async fn pause(api: Api, request: ApiRequest<PauseSinks>) -> Handled<PauseSinks> {
    Ok(Reply::json(set_paused(&api, request.query, true).await?))
}

async fn resume(api: Api, request: ApiRequest<ResumeSinks>) -> Handled<ResumeSinks> {
    Ok(Reply::json(set_paused(&api, request.query, false).await?))
}

async fn set_paused(
    api: &Api,
    query: PauseQuery,
    is_paused: bool,
) -> Result<PausedSinks, ApiError> {
    let PauseQuery { source_id, sink } = query;
    let sinks = SinkSelection { source_id: source_id.clone(), sink_id: sink.unwrap_or_default() };
    let result = api.admin.set_paused(sinks, is_paused).await;
    result.map_err(|error| with_known_sources(api, &source_id, error))
}
