//! Adds the hooks that another store of this node has quarantined. They got 202, so the quarantine's limits do not apply.

use std::collections::BTreeMap;

use ractor::ActorRef;
use tracing::warn;

use super::{QuarantineMsg, QuarantineState};
use crate::edge::quarantine_usage::QuarantineUsage;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::intake::QuarantinedRecord;
use crate::model::keys::QuarantinePart;
use crate::ports::{KvError, Lane};
use crate::queue::is_erased;

impl QuarantineState {
    pub(super) async fn adopt(
        &mut self,
        hooks: Vec<QuarantinedRecord>,
        myself: &ActorRef<QuarantineMsg>,
    ) -> Result<(), KvError> {
        self.finish_count().await?;

        // A hook may be in `hooks` twice, or in the quarantine already. It must add to the size only once.
        let hooks: BTreeMap<_, _> = hooks.into_iter().map(|hook| (hook.key(), hook)).collect();
        let summaries = hooks.keys().map(|key| key.of(QuarantinePart::Summary)).collect();
        let found = self.args.store.multi_get(Cf::Quarantine, summaries).await?;

        let mut batch = Batch::default();
        let mut added = QuarantineUsage::default();
        for ((key, hook), found) in hooks.into_iter().zip(found) {
            if found.is_none() && !is_erased(&self.args.store, &hook.envelope)? {
                let (summary, _) = hook.summary();
                key.put(&summary, hook.value, &mut batch);
                added.add_summary(&summary);
            }
        }

        if let Err(error) = self.writer.apply_synced(batch, Lane::Commit).await {
            warn!(%error, "cannot add hooks to the quarantine; recounting after the store reopens");
            self.recount_after_reopen(myself);
            return Err(error);
        }
        self.args.handle.add_to_size(&added);
        Ok(())
    }
}
