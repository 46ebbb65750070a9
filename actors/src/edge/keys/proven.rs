//! The stored URLs of proven certificates: those that have verified a hook. No budget limits their fetches.
//!
//! A lost row only makes a fetch depend on the budget, so these writes do not cause a backup.

use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::meta::META_CERTIFICATES;
use crate::ports::{KvError, Lane};
use crate::store::StoreHandle;

const MAX_URLS: usize = 8;

fn key(source_id: &str) -> Vec<u8> {
    [META_CERTIFICATES, source_id.as_bytes()].concat()
}

/// Returns the URLs of a source. A corrupt row has none.
pub(super) fn read(store: &StoreHandle, source_id: &str) -> Result<Vec<String>, KvError> {
    let row = store.get(Cf::Default, &key(source_id))?.unwrap_or_default();
    Ok(serde_json::from_slice(&row).unwrap_or_default())
}

/// Makes `url` the newest URL of a source. Calls must not overlap.
pub(super) async fn add(store: &StoreHandle, source_id: &str, url: String) -> Result<(), KvError> {
    let mut urls = read(store, source_id)?;
    if urls.first() == Some(&url) {
        return Ok(());
    }
    urls.retain(|known| *known != url);
    urls.insert(0, url);
    urls.truncate(MAX_URLS);
    let mut batch = Batch::default();
    // Strings always serialize.
    batch.put(Cf::Default, &key(source_id), &serde_json::to_vec(&urls).unwrap_or_default());
    store.apply(batch, Lane::Background).await
}
