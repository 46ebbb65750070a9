//! Rate limits and the quarantine over the admin API.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::limits::{DeleteRateLimit, GetRateLimit, ListRateLimits, SetRateLimit};
use ankusa_actors::history::HookPlace;
use ankusa_actors::model::quarantine::HeldFilter;
use ankusa_actors::model::rate_limit::TenantLimit;
use axum::Json;
use axum::body::{Body, HttpBody};
use axum::extract::{RawQuery, State};
use axum::http::HeaderMap;
use axum::http::request::Parts;
use serde_json::Value;

use super::names;
use super::query::{Fields, InvalidFilter, not_empty};
use super::queue::Answer;
use super::reply::{Handled, Reply};
use super::request::{ApiRequest, MAX_BODY_BYTES, read_body};
use super::router::{Api, failed};
use super::table::{DELETE, GET, Table};
use crate::config::{DefinitionKind, json_object};

/// Default and maximum number of quarantined hooks in a listing.
const LIST_LIMIT: usize = 100;
const LIST_MAX: usize = 1_000;

/// Default and maximum number of quarantined hooks that one call deletes.
const PURGE_LIMIT: usize = 1_000;
const PURGE_MAX: usize = 10_000;

pub(super) fn routes() -> Table<Api> {
    Table::new()
        .row(GET, "/v1/quarantine", quarantine, "quarantine:read", &[200, 400, 409, 503])
        .row(DELETE, "/v1/quarantine", purge, "quarantine:write", &[200, 400, 409, 503])
        .add(list)
        .add(show)
        .add(set)
        .add(delete)
}

fn quarantine_filter(fields: &Fields) -> Result<HeldFilter, InvalidFilter> {
    let (since_ms, until_ms) = fields.time_range()?;
    Ok(HeldFilter {
        source_id: fields.text("source_id").map(str::to_owned),
        id: fields.text("id").map(str::to_owned),
        since_ms,
        until_ms,
    })
}

async fn quarantine(State(api): State<Api>, parts: Parts) -> Answer {
    let fields = Fields::read(parts.uri.query(), &["source_id", "key", "since", "until", "limit"])?;
    let filter = quarantine_filter(&fields)?;
    let limit = fields.limit(LIST_LIMIT, LIST_MAX)?;
    let key = fields.parsed("key", not_empty)?;
    names::check_query(&api, &parts.headers, &fields, HookPlace::Quarantine).await?;

    // An event id can come from the body, so showing or searching it needs a second scope.
    let listed = match api.authorizer.admit(&parts.uri, &parts.headers, "history:read") {
        Ok(_) => {
            let headers = api.authorizer.admit(&parts.uri, &parts.headers, "hooks:read");
            api.admin.search_quarantine(&filter, key, limit, headers.is_ok()).await
        }
        Err(_) if key.is_none() => api.admin.quarantine_matching(&filter, limit).await,
        Err(error) => return Err(failed(error)),
    };
    Ok(Json(listed.map_err(failed)?))
}

async fn purge(
    State(api): State<Api>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
    body: Body,
) -> Answer {
    let names = ["source_id", "id", "since", "until", "limit", "dry_run"];
    let fields = Fields::read(query.as_deref(), &names)?;
    let filter = quarantine_filter(&fields)?;

    // A filter in the body would be ignored, and every hook deleted.
    if filter == HeldFilter::default() && !body.is_end_stream() {
        return Err(InvalidFilter::of("body").into());
    }

    let limit = fields.limit(PURGE_LIMIT, PURGE_MAX)?.max(1);
    names::check_query(&api, &headers, &fields, HookPlace::Quarantine).await?;
    let purged = if fields.flag("dry_run")? {
        api.admin.preview_quarantine_purge(&filter, limit).await
    } else {
        api.admin.purge_quarantine(&filter, limit).await
    };
    Ok(Json(purged.map_err(failed)?))
}

async fn list(api: Api, _: ApiRequest<ListRateLimits>) -> Handled<ListRateLimits> {
    Ok(Reply::json(api.admin.rate_limits()?))
}

async fn show(api: Api, request: ApiRequest<GetRateLimit>) -> Handled<GetRateLimit> {
    Ok(Reply::json(api.admin.rate_limit(request.path.tenant()?)?))
}

async fn set(api: Api, request: ApiRequest<SetRateLimit>) -> Handled<SetRateLimit> {
    let tenant = request.path.tenant()?;
    let unread = |_| invalid(format!("body is incomplete or larger than {MAX_BODY_BYTES} bytes"));
    let limit = read(&read_body(request.body).await.map_err(unread)?)?;
    Ok(Reply::json(api.admin.set_rate_limit(tenant, limit).await?))
}

async fn delete(api: Api, request: ApiRequest<DeleteRateLimit>) -> Handled<DeleteRateLimit> {
    api.admin.delete_rate_limit(request.path.tenant()?).await?;
    Ok(Reply::no_content())
}

fn read(body: &[u8]) -> Result<TenantLimit, ApiError> {
    let mut fields = json_object(body).ok_or_else(|| invalid("body must be a JSON object"))?;
    DefinitionKind::TenantLimit.normalize(&mut fields);
    serde_json::from_value(Value::Object(fields)).map_err(invalid)
}

fn invalid(why: impl ToString) -> ApiError {
    ApiError::InvalidRateLimit { message: why.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_an_object_with_fields_that_are_known() {
        assert!(read(br#"{"rate": 1, "burst": 2}"#).is_ok());
        for (body, message) in [
            (&b"[]"[..], "body must be a JSON object"),
            (b"null", "body must be a JSON object"),
            (b"", "body must be a JSON object"),
            (
                br#"{"rate": "x"}"#,
                "invalid type: string \"x\", expected a number of at least 0.000001",
            ),
        ] {
            assert_eq!(read(body), Err(invalid(message)));
        }
        let unknown = read(br#"{"rte": 1}"#);
        assert!(matches!(unknown, Err(ApiError::InvalidRateLimit { message })
            if message.starts_with("unknown field `rte`")));
    }
}
