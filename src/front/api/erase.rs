//! Admin routes that erase a tenant.

use ankusa_actors::api::ApiError;
use ankusa_actors::api::tenants::{EraseBegun, EraseState, EraseTenant, GetErase};
use axum::http::StatusCode;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(begin).add(status)
}

async fn begin(api: Api, request: ApiRequest<EraseTenant>) -> Handled<EraseTenant> {
    let tenant = request.path.tenant()?.to_owned();
    if request.query.dry_run {
        api.admin.check_erase(&tenant)?;
        return Ok(Reply::json(EraseBegun { tenant, state: None, dry_run: true }));
    }
    if request.query.confirm.as_ref() != Some(&tenant) {
        let message = format!("an erase cannot be undone; add ?confirm={tenant} to proceed");
        return Err(ApiError::ConfirmMismatch { message });
    }

    let is_new = api.admin.erase_tenant(&tenant).await?;
    let begun = EraseBegun { tenant, state: Some(EraseState::Erasing), dry_run: false };
    Ok(Reply::json(begun).status(if is_new { StatusCode::ACCEPTED } else { StatusCode::OK }))
}

async fn status(api: Api, request: ApiRequest<GetErase>) -> Handled<GetErase> {
    let status = api.admin.erase_status(request.path.tenant()?)?;
    status.map(Reply::json).ok_or(ApiError::EraseNotFound)
}
