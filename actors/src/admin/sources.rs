//! Reads and changes the sources that are managed through the API.

use std::sync::Arc;

use tracing::warn;

use super::Admin;
use crate::api::ApiError;
use crate::api::sources::UnfinishedDeliveries;
use crate::dispatch::PullStep;
use crate::edge::{SourceChange, SourceStoreError};
use crate::model::ids::{DEFAULT_TENANT, TenantOrd};
use crate::model::sink_change::{SinkChange, SinkEffect, SinkSummary};
use crate::model::source::SourceSpec;
use crate::model::stored_source::SourceName;
use crate::sources::{SourceSet, StoredSource};

impl Admin {
    /// The current sources.
    ///
    /// # Errors
    /// The stored sources have not been loaded yet.
    pub fn sources(&self) -> Result<Arc<SourceSet>, ApiError> {
        let set = self.sources.table().now();
        if set.is_loading {
            let why = "runtime sources have not been loaded yet";
            return Err(ApiError::store_unavailable(why));
        }
        Ok(set)
    }

    /// Applies a change other than a deletion.
    ///
    /// # Errors
    /// The source store rejected the change or failed.
    pub async fn change_source(
        &self,
        change: SourceChange,
    ) -> Result<Option<Arc<StoredSource>>, ApiError> {
        Ok(self.sources.change(change).await?)
    }

    /// Replaces a source. Also returns and logs a warning for each sink whose pending rows do not simply follow it.
    ///
    /// # Errors
    /// The change of the sinks is ambiguous and not forced, the queue cannot be read, or the source store rejected the change or
    /// failed.
    pub async fn replace_source(
        &self,
        name: SourceName,
        spec: Box<SourceSpec>,
        expected: Option<u64>,
        force: bool,
    ) -> Result<(Option<Arc<StoredSource>>, Vec<String>), ApiError> {
        // Counted first, because the change lets Dispatch settle these rows.
        let warnings = self.replacement_warnings(&name, &spec, force).await?;

        let source = name.source_id();
        let replaced = self.change_source(SourceChange::Replace { name, spec, expected }).await?;
        for warning in &warnings {
            warn!(%source, "{warning}");
        }
        Ok((replaced, warnings))
    }

    /// Returns the warnings that [`Self::replace_source`] would return now, and changes nothing.
    ///
    /// # Errors
    /// The change of the sinks is ambiguous and not forced, or the queue cannot be read.
    pub async fn replacement_warnings(
        &self,
        name: &SourceName,
        spec: &SourceSpec,
        force: bool,
    ) -> Result<Vec<String>, ApiError> {
        let effects = self.effects_of_replacement(name, spec).await?;
        let ambiguous = effects.iter().filter(|effect| effect.is_ambiguous && !force);
        let reasons: Vec<_> = ambiguous.map(|effect| effect.text.clone()).collect();
        if !reasons.is_empty() {
            let message =
                format!("nothing was changed: {}; or force the change", reasons.join("; "));
            return Err(ApiError::RedirectsDeliveries { message });
        }
        Ok(effects.into_iter().map(|effect| effect.text).collect())
    }

    async fn effects_of_replacement(
        &self,
        name: &SourceName,
        spec: &SourceSpec,
    ) -> Result<Vec<SinkEffect>, ApiError> {
        let before = self.sources()?.stored.get(name).map(|old| SinkSummary::of_source(&old.spec));
        let before = before.unwrap_or_default();
        let after = SinkSummary::of_source(spec);
        let change = SinkChange::new(&before, &after);

        let source_id = name.source_id();
        let mut effects = self.effects_on_jobs(&source_id, &change);
        if change.possible_effects().is_empty() {
            return Ok(effects);
        }

        let mut rows = self.rows_of(self.tenants_of(name).await?, &source_id).await?;
        let peers_counted = self.add_rows_of_peers(name, &mut rows).await;
        effects.extend(rows.effects(&change));
        if let Err(why) = peers_counted {
            let text = format!("the pending deliveries of other nodes were not checked: {why}");
            effects.push(SinkEffect { text, is_ambiguous: false });
        }
        Ok(effects)
    }

    /// Deletes a source. With `deliveries`, its waiting rows are made due now, and are dead-lettered when
    /// claimed because the source is gone; claimed rows settle without help. If the call is interrupted, the remaining rows
    /// are dead-lettered when they become due.
    ///
    /// # Errors
    /// `source_has_deliveries` without `deliveries` if there are unfinished rows; the source is kept. If
    /// `dispatch_unavailable` occurs while the rows are being made due, the source is already deleted.
    pub async fn delete_source(
        &self,
        name: SourceName,
        expected: Option<u64>,
        deliveries: Option<UnfinishedDeliveries>,
    ) -> Result<(), ApiError> {
        let set = self.sources()?;
        if !set.stored.contains_key(&name) && !set.unreadable.contains_key(&name) {
            let read_only = !self.sources.takes_changes();
            let error =
                if read_only { SourceStoreError::ReadOnly } else { SourceStoreError::NotFound };
            return Err(error.into());
        }
        // A set that is held cannot be reused for the next change.
        drop(set);

        let source_id = name.source_id();
        let tenants = self.tenants_of(&name).await?;
        match deliveries {
            None => self.must_have_no_rows(&name, tenants.clone()).await?,
            Some(UnfinishedDeliveries::DeadLetter) => {
                self.must_dispatch()?;
                if !self.dispatch.slot().is_running() {
                    return Err(ApiError::DispatchUnavailable);
                }
            }
        }

        self.sources.change(SourceChange::Delete { name, expected }).await?;
        if deliveries.is_some() {
            for tenant in tenants {
                self.make_rows_due(tenant, &source_id).await?;
            }
        }
        Ok(())
    }

    /// Fails if the source has unfinished rows on any node, or if a node's rows are unknown.
    async fn must_have_no_rows(
        &self,
        name: &SourceName,
        tenants: Vec<TenantOrd>,
    ) -> Result<(), ApiError> {
        let mut rows = self.rows_of(tenants, &name.source_id()).await?;
        let peers_counted = self.add_rows_of_peers(name, &mut rows).await;

        // Rows that were found decide, even if the count is incomplete.
        let pending = rows.total_pending();
        let inflight = rows.total_inflight();
        if pending + inflight > 0 {
            return Err(ApiError::SourceHasDeliveries { pending, inflight });
        }
        if let Err(why) = peers_counted {
            let why = format!(
                "cannot check the deliveries of other nodes: {why}; retry, or delete with \
                 deliveries=dead_letter"
            );
            return Err(ApiError::store_unavailable(why));
        }
        Ok(())
    }

    /// Makes a tenant's waiting rows of a source due now.
    async fn make_rows_due(&self, tenant: TenantOrd, source_id: &str) -> Result<(), ApiError> {
        let mut step = PullStep { tenant, source_id: source_id.to_owned(), from: None };
        loop {
            step.from = self.dispatch.pull(step.clone()).await?;
            if step.from.is_none() {
                return Ok(());
            }
        }
    }

    /// The tenants whose queues can contain rows of a source: its owner, or for a shared source, every tenant with rows.
    pub(super) async fn tenants_of(&self, name: &SourceName) -> Result<Vec<TenantOrd>, ApiError> {
        if name.tenant == DEFAULT_TENANT {
            return self.tenants_with_rows().await;
        }
        match self.tenant(&name.tenant) {
            Ok(tenant) => Ok(vec![tenant]),
            Err(ApiError::TenantNotFound { .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}
