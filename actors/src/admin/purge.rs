//! `POST /v1/tenants/{tenant}/purge`: permanently deletes rows of a tenant.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::Admin;
use crate::api::ApiError;
use crate::archive::{Fetched, HookLocation, LocalSearch};
use crate::dispatch::{
    DispatchError, PurgeCursor, PurgeStep, Purgeable, Purged, SelectedHook, SinkSelection,
};
use crate::model::ids::{HookId, Seq};

/// Rows after which a call responds, to keep each call short. The client continues with the cursor.
const CALL_ROWS: u64 = 10_000;

/// Chunks after which a call responds, if most of the rows that it scans are kept.
const CALL_CHUNKS: usize = 64;

impl From<DispatchError> for ApiError {
    fn from(error: DispatchError) -> Self {
        match error {
            DispatchError::NotRunning => Self::DispatchUnavailable,
            DispatchError::Store(error) => error.into(),
        }
    }
}

impl Admin {
    /// Deletes a tenant's rows in `states`, several chunks per call. Call again with `next_cursor`, which is null once no
    /// such row from before the purge began is left. Restarting without a cursor is always safe. The response waits for an
    /// fsync, so the deletions that it reports are durable.
    ///
    /// # Errors
    /// `tenant_not_found`, `role_not_enabled`, or `invalid_filter` for a cursor from a purge of other states. After
    /// `dispatch_unavailable` or a store error, the rows deleted so far are gone, or will be.
    pub async fn purge(
        &self,
        tenant_id: &str,
        states: &BTreeSet<Purgeable>,
        cursor: Option<PurgeCursor>,
    ) -> Result<Value, ApiError> {
        self.purge_sinks(tenant_id, states, None, cursor).await
    }

    /// Like [`Self::purge`], and only for the rows of `sinks`, if they are given.
    pub async fn purge_sinks(
        &self,
        tenant_id: &str,
        states: &BTreeSet<Purgeable>,
        sinks: Option<SinkSelection>,
        cursor: Option<PurgeCursor>,
    ) -> Result<Value, ApiError> {
        self.purge_selected(tenant_id, states, sinks, None, cursor).await
    }

    /// Like [`Self::purge_sinks`], and only for the rows of one hook, if `hook_id` is given.
    pub async fn purge_selected(
        &self,
        tenant_id: &str,
        states: &BTreeSet<Purgeable>,
        sinks: Option<SinkSelection>,
        hook_id: Option<HookId>,
        mut cursor: Option<PurgeCursor>,
    ) -> Result<Value, ApiError> {
        self.must_dispatch()?;
        let tenant = self.tenant(tenant_id)?;
        let first_state = *states.first().ok_or(ApiError::invalid("state"))?;
        if cursor.as_ref().is_some_and(|cursor| !states.contains(&cursor.state())) {
            return Err(ApiError::invalid("cursor"));
        }
        // A purge deletes only rows up to the synced mark, so it would delete nothing until the Writer has restored that.
        if self.mark.get() < Seq::FIRST {
            return Err(ApiError::store_unavailable("the synced mark has not been restored yet"));
        }

        let is_first_call = cursor.is_none();
        if sinks.is_some() || hook_id.is_some() {
            // Fail until the sources are loaded: before that, the sinks of a source may look as if they were gone.
            self.sources()?;
            let selective =
                cursor.get_or_insert_with(|| PurgeCursor::selective(tenant, first_state));
            selective.sinks.clone_from(&sinks);
            if let Some(id) = hook_id {
                selective.hook = Some(self.select_hook(id).await?);
            }
        }

        let mut step = PurgeStep { tenant, states: states.clone(), cursor };
        let mut purged = Purged::default();
        let generation = self.store.state().generation;
        for _ in 0..CALL_CHUNKS {
            let chunk = self.dispatch.purge(step.clone()).await?;
            purged.add(&chunk.purged);
            step.cursor = chunk.next;
            if step.cursor.is_none() || purged.total() >= CALL_ROWS {
                break;
            }
        }
        self.sync_since(generation).await?;

        // A chunk that deletes rows commits its own audit row. This records a purge that found none.
        if is_first_call && purged.total() == 0 {
            self.audit.record(purged.entry(tenant_id, states, sinks.as_ref(), hook_id)).await;
        }

        let by_state: Map<String, Value> = states
            .iter()
            .map(|state| (state.as_str().to_owned(), json!(purged.of(*state))))
            .collect();
        Ok(json!({
            "tenant_id": tenant_id,
            "purged": by_state,
            "left": self.counters(tenant).await?,
            "next_cursor": step.cursor.map(|cursor| cursor.to_string()),
        }))
    }

    /// Finds the seqs of a hook. A lookup by id finds only the original, so those of replayed copies come from history.
    async fn select_hook(&self, id: HookId) -> Result<SelectedHook, ApiError> {
        let deliveries = self.history_of(id).await?.into_iter().flat_map(|entry| entry.deliveries);
        let mut seqs: BTreeSet<Seq> = deliveries.map(|delivery| Seq(delivery.seq)).collect();

        match self.archive.fetch(id, LocalSearch::Nearby).await {
            Ok(Fetched::Found(hook)) if matches!(hook.location, HookLocation::Local) => {
                seqs.extend(hook.seq);
            }
            Err(error) if seqs.is_empty() => {
                return Err(ApiError::store_unavailable(error));
            }
            Ok(_) | Err(_) => {}
        }
        Ok(SelectedHook { id, seqs })
    }
}
