//! Erase markers: one object per erase of a tenant, outside `backup/`, so that a store that is older than the erase learns
//! of it. They are never deleted.
//!
//! The key is `<key_prefix>erased/<tenant>.<erased_at in Unix milliseconds>`. The content is the signature of the key
//! without the prefix, and empty without a signing key.

use bytes::Bytes;
use tracing::error;

use super::Target;
use crate::model::erase::Erased;
use crate::model::ids::{DEFAULT_TENANT, is_name};
use crate::ports::{BlobError, BlobKey};

const DIRECTORY: &str = "erased/";

/// The most bytes of a marker that are read.
const MAX_BYTES: u64 = 128;

fn name(tenant: &str, at_ms: u64) -> String {
    format!("{DIRECTORY}{tenant}.{at_ms}")
}

fn parse(key: &str) -> Option<(&str, u64)> {
    let (tenant, at_ms) = key.split_once('.')?;
    let at_ms = at_ms.parse().ok().filter(|at_ms| *at_ms < Erased::EVERYTHING)?;
    (is_name(tenant) && tenant != DEFAULT_TENANT).then_some((tenant, at_ms))
}

impl Target {
    fn marker_key(&self, name: &str) -> Result<BlobKey, BlobError> {
        self.sibling("").blob_key(name)
    }

    pub(crate) async fn put_erase_marker(&self, tenant: &str, at_ms: u64) -> Result<(), BlobError> {
        let name = name(tenant, at_ms);
        let signature = Bytes::from(self.keys.sign(&name).unwrap_or_default());
        self.blob.put(&self.marker_key(&name)?, signature.into(), self.deadline()).await
    }

    /// Whether the marker exists and, if a signing key is set, has a valid signature.
    pub(crate) async fn has_erase_marker(
        &self,
        tenant: &str,
        at_ms: u64,
    ) -> Result<bool, BlobError> {
        let name = name(tenant, at_ms);
        let key = self.marker_key(&name)?;
        let signature = match self.blob.get_range(&key, 0, MAX_BYTES, self.deadline()).await {
            Err(BlobError::NotFound) => return Ok(false),
            read => read?,
        };
        let is_valid =
            self.keys.is_empty() || self.keys.verifies(&name, &String::from_utf8_lossy(&signature));
        if !is_valid {
            let target = self.name.as_str();
            error!(target, %key, "ignoring an erase marker that backup.signing_key did not sign");
        }
        Ok(is_valid)
    }

    /// Adds the markers to `found`, which keeps them after an error. Signatures are read only of erases that are not `known`.
    pub(crate) async fn read_erase_markers(
        &self,
        known: &Erased,
        found: &mut Erased,
    ) -> Result<(), BlobError> {
        let directory = self.sibling(DIRECTORY).root;
        for entry in self.blob.list(&directory, self.deadline()).await? {
            let Some((tenant, at_ms)) = entry.key.strip_prefix(&directory).and_then(parse) else {
                continue;
            };
            let is_known = entry.bytes > 0 && known.covers(tenant, at_ms);
            if self.keys.is_empty() || is_known || self.has_erase_marker(tenant, at_ms).await? {
                found.raise(tenant, at_ms);
            }
        }
        Ok(())
    }
}
