//! Control socket routes that inspect and maintain the local store.

use ankusa_actors::admin::DumpCursor;
use ankusa_actors::api::ApiError;
use ankusa_actors::api::store::{
    BeginScrub, DumpStore, GetScrub, RecountStore, ReopenStore, ScrubBegun, StoreReopened,
};
use ankusa_actors::model::audit::Entry;
use axum::body::Body;
use futures_util::stream;

use super::reply::{Handled, Reply};
use super::request::ApiRequest;
use super::router::Control;
use super::table::Table;

pub(super) fn control_routes() -> Table<Control> {
    Table::new().add(dump).add(scrub).add(begin_scrub).add(recount).add(reopen)
}

/// The dump is never held in memory. An error aborts the connection, so that a truncated dump cannot be mistaken for a complete one.
async fn dump(Control { api, .. }: Control, _: ApiRequest<DumpStore>) -> Handled<DumpStore> {
    let pages = stream::try_unfold(Some(DumpCursor::default()), move |cursor| {
        let admin = api.admin.clone();
        async move {
            let Some(cursor) = cursor else { return Ok::<_, ApiError>(None) };
            let page = admin.dump(cursor).await?;
            Ok(Some((page.lines, page.next)))
        }
    });
    Ok(Reply::lines(Body::from_stream(pages)))
}

async fn scrub(Control { api, .. }: Control, _: ApiRequest<GetScrub>) -> Handled<GetScrub> {
    Ok(Reply::json(api.admin.scrub()))
}

async fn begin_scrub(
    Control { api, .. }: Control,
    _: ApiRequest<BeginScrub>,
) -> Handled<BeginScrub> {
    api.admin.begin_scrub()?;
    api.admin.audit.record(Entry::new("store.scrub", "store")).await;
    Ok(Reply::json(ScrubBegun { status: "scrubbing" }))
}

async fn recount(
    Control { api, .. }: Control,
    request: ApiRequest<RecountStore>,
) -> Handled<RecountStore> {
    let repair = request.query.repair;
    let recount = api.admin.recount(repair);
    let entry = Entry::new("counters.repair", "store");
    Ok(Reply::json(if repair {
        api.admin.audit.run(entry, recount).await?
    } else {
        recount.await?
    }))
}

async fn reopen(Control { api, .. }: Control, _: ApiRequest<ReopenStore>) -> Handled<ReopenStore> {
    let entry = Entry::new("store.reopen", "store");
    let reopened = api.admin.audit.run(entry, api.admin.store.reopen()).await;
    reopened.map_err(ApiError::store_unavailable)?;
    Ok(Reply::json(StoreReopened { status: "reopened" }))
}
