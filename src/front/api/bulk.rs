//! Admin routes that retry and purge deliveries.

use ankusa_actors::api::bulk::{PurgeDeliveries, PurgeQuery, RetryDeliveries, RetryQuery};
use ankusa_actors::api::{ApiError, parse_field};
use ankusa_actors::dispatch::RetryOptions;
use ankusa_actors::history::{HookPlace, SelectedNames};
use ankusa_actors::model::bulk::Selection;
use ankusa_actors::model::ids::HookId;

use super::deliveries::with_known_sources;
use super::names::check_names;
use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(retry).add(purge)
}

pub(super) fn names_of(selection: &Selection) -> SelectedNames<'_> {
    SelectedNames {
        source_id: selection.source_id.as_deref(),
        tenant_id: selection.tenant_id.as_deref(),
        sink: selection.sinks.first().map(String::as_str),
        to_sink: None,
    }
}

async fn retry(api: Api, request: ApiRequest<RetryDeliveries>) -> Handled<RetryDeliveries> {
    let RetryQuery { source_id, sink, id, step } = request.query;
    let selection = Selection { source_id, sinks: Vec::from_iter(sink), ..Selection::default() };
    let mut step = step.step(selection, RetryOptions::default())?;

    // An id limits the retry to one hook, and implies its source.
    if let Some(id) = id {
        let id = HookId::parse_typed(&id).ok_or_else(|| ApiError::invalid("id"))?;
        let (seq, source_id) = api.admin.retried_hook(id, &step.selection).await?;
        step.options.hook = Some(seq);
        step.selection.source_id = Some(source_id);
    }

    let source_id = step.selection.source_id.clone().unwrap_or_default();
    let retried = api.admin.retry(step).await;
    Ok(Reply::json(retried.map_err(|error| with_known_sources(&api, &source_id, error))?))
}

async fn purge(api: Api, request: ApiRequest<PurgeDeliveries>) -> Handled<PurgeDeliveries> {
    let tenant = request.path.tenant()?;
    let PurgeQuery { state, source_id, sink, id, step } = request.query;
    let cursor = parse_field("cursor", step.cursor.as_deref())?;
    if sink.is_some() && source_id.is_none() {
        return Err(ApiError::invalid_because("sink", "needs source_id"));
    }

    let selection = Selection {
        ids: Vec::from_iter(id.map(|id| id.to_string())),
        tenant_id: Some(tenant.to_owned()),
        source_id,
        sinks: Vec::from_iter(sink),
        states: state.0.into_iter().collect(),
        ..Selection::default()
    };
    if cursor.is_none() {
        // An unknown tenant has its own error.
        let names = SelectedNames { tenant_id: None, ..names_of(&selection) };
        check_names(&api, &request.head.headers, names, HookPlace::Queue).await?;
    }
    Ok(Reply::json(api.admin.purge(selection, cursor, step.dry_run).await?))
}
