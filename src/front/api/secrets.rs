//! The route that rewraps the stored secrets. It is served on the control socket only.

use ankusa_actors::api::sources::RewrapSecrets;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Control;
use super::table::Table;

pub(super) fn control_routes() -> Table<Control> {
    Table::new().add(rewrap)
}

async fn rewrap(control: Control, request: ApiRequest<RewrapSecrets>) -> Handled<RewrapSecrets> {
    let admin = &control.api.admin;
    Ok(Reply::json(admin.sources.rewrap(&admin.store, request.query.dry_run).await?))
}
