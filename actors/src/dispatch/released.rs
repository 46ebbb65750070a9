//! Released items that the node itself does not use. They remain for programs that were written against a release.

use super::operator::expedite::rows_by_sink;
use crate::model::ids::TenantOrd;
use crate::ports::KvError;
use crate::store::StoreHandle;

/// Rows of a source that are not finished.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    /// Rows waiting for a first attempt or a retry, including lane members.
    pub pending: u64,
    /// Claimed by dispatch.
    pub inflight: u64,
}

/// Counts a source's rows in a tenant's queue. Reads the tenant's entire queue.
///
/// # Errors
/// The store cannot be read.
pub async fn waiting_of(
    store: &StoreHandle,
    tenant: TenantOrd,
    source_id: &str,
) -> Result<Waiting, KvError> {
    let [pending, inflight] = rows_by_sink(store, tenant, source_id).await?;
    Ok(Waiting { pending: pending.values().sum(), inflight: inflight.values().sum() })
}
