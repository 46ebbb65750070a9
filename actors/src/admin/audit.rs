//! `GET /v1/audit`, and the caller in whose name changes are recorded.

use super::Admin;
use crate::api::ApiError;
use crate::api::audit::AuditPage;
use crate::model::audit::{AuditFilter, Caller};
use crate::model::network::Network;

impl Admin {
    /// Returns an `Admin` whose changes are recorded in the name of `caller`.
    #[must_use]
    pub fn on_behalf_of(&self, caller: Caller) -> Self {
        let audit = self.audit.on_behalf_of(caller);
        Self {
            sources: self.sources.on_behalf_of(&audit),
            routes: self.routes.on_behalf_of(&audit),
            limits: self.limits.on_behalf_of(&audit),
            quarantine: self.quarantine.on_behalf_of(&audit),
            dispatch: self.dispatch.on_behalf_of(&audit),
            replays: self.replays.on_behalf_of(&audit),
            audit,
            ..self.clone()
        }
    }

    /// The peers that may report a caller's address: `routes.trusted_proxies`.
    pub fn trusted_proxies(&self) -> &[Network] {
        self.settings.routes.as_ref().map(|routes| &*routes.trusted_proxies).unwrap_or_default()
    }

    /// Lists up to `limit` matching rows below the seq `cursor`, newest first. A page can be short or empty and still have
    /// a next cursor.
    ///
    /// # Errors
    /// The store or a row cannot be read.
    pub async fn audit(
        &self,
        filter: &AuditFilter,
        cursor: Option<u64>,
        limit: usize,
    ) -> Result<AuditPage, ApiError> {
        let page = self.audit.query(filter, cursor, limit).await?;
        Ok(AuditPage {
            entries: page.rows.into_iter().map(Into::into).collect(),
            next_cursor: page.next.map(|seq| seq.to_string()),
        })
    }
}
