//! `DELETE /v1/tenants/{tenant}` and `GET /v1/tenants/{tenant}/erase`.

use serde_json::{Value, json};

use super::Admin;
use crate::api::ApiError;
use crate::erase::Erasing;
use crate::model::cf::Cf;
use crate::model::digest::hex;
use crate::model::erase::EraseKey;
use crate::model::ids::{DEFAULT_TENANT, is_name};
use crate::model::input::format_instant;
use crate::model::keys::read_u64;

/// The reason that an erase was not begun.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EraseError {
    #[error("invalid_tenant")]
    InvalidTenant,
    #[error("default_tenant")]
    DefaultTenant,
    /// The ids of the sources that the configuration gives the tenant, sorted.
    #[error("tenant_has_configured_sources")]
    ConfiguredSources(Vec<String>),
    #[error(transparent)]
    Admin(#[from] ApiError),
}

impl Admin {
    /// Begins to erase a tenant, known or not, and returns false if its erase was already in progress.
    ///
    /// # Errors
    /// See [`EraseError`]. After `store_unavailable` the erase may have begun.
    pub async fn erase_tenant(&self, tenant: &str) -> Result<bool, EraseError> {
        self.check_erase(tenant)?;
        let caller = self.audit.caller().clone();
        Ok(self.erases.begin(tenant, caller).await.map_err(ApiError::from)?)
    }

    /// Fails if [`Self::erase_tenant`] would reject the tenant now.
    pub fn check_erase(&self, tenant: &str) -> Result<(), EraseError> {
        if !is_name(tenant) {
            return Err(EraseError::InvalidTenant);
        }
        if tenant == DEFAULT_TENANT {
            return Err(EraseError::DefaultTenant);
        }

        let erasing = self.erases.erasing(tenant).map_err(ApiError::from)?;
        if erasing.is_none() {
            self.check_new_erase(tenant)?;
        }
        Ok(())
    }

    /// Fails if the tenant may have routes or sources that this node cannot delete.
    fn check_new_erase(&self, tenant: &str) -> Result<(), EraseError> {
        if self.settings.routes.is_some() {
            self.must_be_edge()?;
        }

        let set = self.sources.table().now();
        let own = set.sources.iter().filter(|source| source.tenant == tenant);
        // Only the id of an API-managed source contains a dot.
        let configured: Vec<String> =
            own.map(|source| source.id.clone()).filter(|id| !id.contains('.')).collect();
        if configured.is_empty() { Ok(()) } else { Err(EraseError::ConfiguredSources(configured)) }
    }

    /// The state of the tenant's latest erase; `None` if it has had none.
    ///
    /// # Errors
    /// The store or the tombstone cannot be read.
    pub fn erase_status(&self, tenant: &str) -> Result<Option<Value>, ApiError> {
        if let Some(Erasing { progress, error, .. }) = self.erases.erasing(tenant)? {
            return Ok(Some(json!({
                "tenant": tenant,
                "state": "erasing",
                "stage": progress.stage.as_str(),
                "started_at": format_instant(progress.started_at_ms),
                "counts": progress.counts,
                "last_error": error,
            })));
        }

        let key = EraseKey::Tombstone(tenant).encode();
        let Some(value) = self.store.get(Cf::Default, &key)? else { return Ok(None) };
        let at_ms = read_u64(&value).ok_or_else(|| ApiError::CorruptValue {
            family: Cf::Default.name().to_owned(),
            key: hex(&key),
            reason: "not a tombstone; erase the tenant again to replace it".to_owned(),
        })?;
        Ok(Some(json!({"tenant": tenant, "state": "erased", "erased_at": format_instant(at_ms)})))
    }
}
