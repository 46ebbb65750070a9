//! Admin routes for the queue's counters.

use ankusa_actors::api::queue::{GetQueue, GetTenantQueue, ListTenants};

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Api;
use super::table::Table;

pub(super) fn routes() -> Table<Api> {
    Table::new().add(queue).add(tenants).add(tenant_queue)
}

async fn queue(api: Api, _: ApiRequest<GetQueue>) -> Handled<GetQueue> {
    Ok(Reply::json(api.admin.queue().await?))
}

async fn tenants(api: Api, request: ApiRequest<ListTenants>) -> Handled<ListTenants> {
    let page = request.query;
    Ok(Reply::json(api.admin.tenants(page.cursor()?, page.limit()).await?))
}

async fn tenant_queue(api: Api, request: ApiRequest<GetTenantQueue>) -> Handled<GetTenantQueue> {
    Ok(Reply::json(api.admin.tenant_queue(request.path.tenant()?).await?))
}
