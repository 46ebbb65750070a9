//! Rate limits over the admin API.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::limits::{DeleteRateLimit, GetRateLimit, ListRateLimits, SetRateLimit};
use ankusa_actors::model::rate_limit::TenantLimit;
use serde_json::Value;

use super::reply::{Handled, Reply};
use super::request::{ApiRequest, MAX_BODY_BYTES, read_body};
use super::router::Api;
use super::table::Table;
use crate::config::{DefinitionKind, json_object};

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list).add(show).add(set).add(delete)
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
