//! Released items that the node itself does not use. They remain for programs that were written against a release.

use tokio::sync::watch;

use super::{
    NodeOptions, NodeSettings, Ports, PrepareError, PrepareOptions, StoreOrigin, prepare_store_with,
};
use crate::archive::ReconcileReport;
use crate::model::ids::Seq;

/// Calls [`prepare_store_with`] with the default options.
///
/// # Errors
/// As [`prepare_store_with`].
pub async fn prepare_store(
    node: (Ports, NodeSettings, NodeOptions),
    origin: &StoreOrigin,
    report: &watch::Sender<ReconcileReport>,
    stop: impl Future<Output = ()>,
) -> Result<Seq, PrepareError> {
    prepare_store_with(node, origin, report, stop, PrepareOptions::default()).await
}
