//! Rate limits and the quarantine over the admin API.

use ankusa_actors::api::ApiError;
use ankusa_actors::history::HookPlace;
use ankusa_actors::model::quarantine::HeldFilter;
use ankusa_actors::model::rate_limit::TenantLimit;
use axum::Json;
use axum::body::{Body, HttpBody};
use axum::extract::{Path, RawQuery, State};
use axum::http::HeaderMap;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde_json::Value;

use super::names;
use super::query::{Fields, InvalidFilter, not_empty};
use super::queue::{Answer, tenant};
use super::request::{MAX_BODY_BYTES, read_body};
use super::router::{Api, failed};
use super::table::{DELETE, GET, PUT, Table};

/// Default and maximum number of quarantined hooks in a listing.
const LIST_LIMIT: usize = 100;
const LIST_MAX: usize = 1_000;

/// Default and maximum number of quarantined hooks that one call deletes.
const PURGE_LIMIT: usize = 1_000;
const PURGE_MAX: usize = 10_000;

pub(super) fn routes() -> Table<Api> {
    let limit = "/v1/tenants/{tenant}/rate-limit";
    Table::new()
        .row(GET, "/v1/quarantine", quarantine, "quarantine:read", &[200, 400, 409, 503])
        .row(DELETE, "/v1/quarantine", purge, "quarantine:write", &[200, 400, 409, 503])
        .row(GET, "/v1/rate-limits", rate_limits, "rate_limits:read", &[200, 400, 409])
        .row(GET, limit, rate_limit, "rate_limits:read", &[200, 400, 409])
        .row(PUT, limit, set_rate_limit, "rate_limits:write", &[200, 400, 409, 503])
        .row(DELETE, limit, delete_rate_limit, "rate_limits:write", &[204, 400, 404, 409, 503])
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

async fn rate_limits(State(api): State<Api>, RawQuery(query): RawQuery) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(api.admin.rate_limits().map_err(failed)?))
}

async fn rate_limit(
    State(api): State<Api>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    Ok(Json(api.admin.rate_limit(&tenant(name)?).map_err(failed)?))
}

async fn set_rate_limit(
    State(api): State<Api>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
    body: Body,
) -> Answer {
    Fields::read(query.as_deref(), &[])?;
    let tenant = tenant(name)?;

    let invalid = |why: String| failed(ApiError::InvalidRateLimit { message: why });
    let unread = |_| invalid(format!("body is incomplete or larger than {MAX_BODY_BYTES} bytes"));
    let body = read_body(body).await.map_err(unread)?;
    let limit = read(&body).map_err(invalid)?;

    Ok(Json(api.admin.set_rate_limit(&tenant, limit).await.map_err(failed)?))
}

fn read(body: &[u8]) -> Result<TenantLimit, String> {
    let mut fields = crate::config::json_object(body).ok_or("body must be a JSON object")?;
    crate::config::DefinitionKind::TenantLimit.normalize(&mut fields);
    serde_json::from_value(Value::Object(fields)).map_err(|error| error.to_string())
}

async fn delete_rate_limit(
    State(api): State<Api>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
) -> Result<Response, Response> {
    Fields::read(query.as_deref(), &[])?;
    api.admin.delete_rate_limit(&tenant(name)?).await.map_err(failed)?;
    Ok(StatusCode::NO_CONTENT.into_response())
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
            assert_eq!(read(body), Err(message.to_owned()));
        }
        let unknown = read(br#"{"rte": 1}"#);
        assert!(unknown.is_err_and(|message| message.starts_with("unknown field `rte`")));
    }
}
