//! Permanently deletes deliveries of a tenant.

use std::collections::BTreeSet;

use super::Admin;
use crate::api::ApiError;
use crate::api::bulk::{DeliveriesByState, PurgedDeliveries};
use crate::archive::{Fetched, HookLocation, LocalSearch};
use crate::bulk::{BulkChunk, StepBudget};
use crate::dispatch::{PurgeCursor, PurgeOptions, PurgeStep};
use crate::model::bulk::Selection;
use crate::model::ids::{HookId, Seq};

/// Rows after which a call responds, to keep each call short. The client continues with the cursor.
const CALL_ROWS: usize = 10_000;

/// It ends a call in which most of the scanned rows are kept.
const BUDGET: StepBudget = StepBudget::of_steps(64);

impl Admin {
    /// Deletes the selected rows of a tenant. Call again with `next_cursor`, which is null once no such row from before the purge
    /// began is left. Restarting without a cursor is always safe.
    ///
    /// # Errors
    /// `tenant_not_found`, `role_not_enabled`, or `invalid_filter` for a cursor from a purge of other states. After
    /// `dispatch_unavailable` or a store error, the rows deleted so far are gone, or will be.
    pub async fn purge(
        &self,
        selection: Selection,
        cursor: Option<PurgeCursor>,
        is_dry_run: bool,
    ) -> Result<PurgedDeliveries, ApiError> {
        self.must_dispatch()?;
        let tenant_id = selection.tenant_id.clone().ok_or(ApiError::InvalidTenant)?;
        let tenant = self.tenant(&tenant_id)?;
        self.check_purge(&selection, cursor.as_ref())?;

        let mut seqs = BTreeSet::new();
        for id in &selection.ids {
            seqs.extend(self.seqs_of(HookId::parse(id).ok_or(ApiError::invalid("id"))?).await?);
        }
        let options = PurgeOptions { tenant, seqs };
        let step = PurgeStep { selection, options, cursor, limit: CALL_ROWS, is_dry_run };
        let BulkChunk { counts, next, .. } =
            self.run_steps(step.clone(), BUDGET, |step| self.dispatch.purge(step)).await?;

        // A step that deletes rows commits its own audit row. This records a purge that found none.
        if step.cursor.is_none() && !is_dry_run && counts.changed() == 0 {
            self.audit.record(step.entry(&tenant_id, &counts)).await;
        }

        let states = &step.selection.states;
        Ok(PurgedDeliveries {
            tenant_id,
            purged: DeliveriesByState::from_fn(|state| {
                states.contains(&state).then(|| counts.deleted(state))
            }),
            left: self.counters(tenant).await?,
            next_cursor: next.map(|cursor| cursor.to_string()),
            dry_run: is_dry_run,
        })
    }

    fn check_purge(
        &self,
        selection: &Selection,
        cursor: Option<&PurgeCursor>,
    ) -> Result<(), ApiError> {
        if selection.states.is_empty() {
            return Err(ApiError::invalid("state"));
        }
        if cursor.is_some_and(|cursor| !selection.states.contains(&cursor.state())) {
            return Err(ApiError::invalid("cursor"));
        }
        // A purge deletes only rows up to the synced mark, so it would delete nothing until the Writer has restored that.
        if self.mark.get() < Seq::FIRST {
            return Err(ApiError::store_unavailable("the synced mark has not been restored yet"));
        }
        // Until the sources are loaded, the sinks of a source may look as if they were gone.
        if selection.source_id.is_some() || !selection.ids.is_empty() {
            self.sources()?;
        }
        Ok(())
    }

    /// Finds the seqs of a hook. A lookup by id finds only the original, so those of replayed copies come from history.
    async fn seqs_of(&self, id: HookId) -> Result<BTreeSet<Seq>, ApiError> {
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
        Ok(seqs)
    }
}
