//! The admin route that lists the audit trail.

use std::num::NonZeroU64;

use ankusa_actors::api::audit::{AuditQuery, ListAudit};
use ankusa_actors::model::audit::AuditFilter;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(list)
}

async fn list(api: Api, request: ApiRequest<ListAudit>) -> Handled<ListAudit> {
    let AuditQuery { time, actor, action, tenant, page } = request.query;
    let (since_ms, until_ms) = time.resolve(request.now_ms)?;
    let filter = AuditFilter { since_ms, until_ms, actor, action, tenant };

    let cursor = page.cursor()?.map(NonZeroU64::get);
    Ok(Reply::json(api.admin.audit(&filter, cursor, page.limit().max(1)).await?))
}
