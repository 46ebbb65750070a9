//! Deletes quarantined hooks.

use ractor::ActorRef;
use serde_json::json;
use tracing::warn;

use super::{QuarantineMsg, QuarantineState};
use crate::audit::AuditHandle;
use crate::edge::quarantine_purge::RETENTION;
use crate::edge::quarantine_usage::{PenSize, QuarantineUsage};
use crate::model::audit::Entry;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::QuarantinePart;
use crate::model::quarantine::HeldKey;
use crate::ports::{KvError, Lane};
use crate::store::losses::{Loss, LossKey, Losses, UNVERIFIED};
use crate::store::undelivered::{HookSet, IMPLAUSIBLE, of_quarantined, resent_group};

/// The trail of a deletion, and its entry before the counts are known.
pub(crate) type Recorded = (AuditHandle, Entry);

impl QuarantineState {
    /// Durably deletes these hooks, and returns the number and size of those that existed.
    pub(super) async fn remove(
        &mut self,
        keys: Vec<HeldKey>,
        recorded: Option<Recorded>,
        myself: &ActorRef<QuarantineMsg>,
    ) -> Result<PenSize, KvError> {
        self.finish_count().await?;
        let is_expiry = recorded.as_ref().is_some_and(|(_, entry)| entry.action() == RETENTION);
        let summaries = keys.iter().map(|key| key.of(QuarantinePart::Summary)).collect();
        let found = self.args.store.multi_get(Cf::Quarantine, summaries).await?;

        let mut batch = Batch::default();
        let mut usage = QuarantineUsage::default();
        let mut times = Vec::new();
        let mut losses = Losses::default();
        for (key, summary) in keys.iter().zip(&found) {
            let Some(summary) = summary else { continue };
            if is_expiry {
                self.add_loss(key, summary, &mut losses)?;
            }
            key.delete(&mut batch);
            times.push(key.received_at_ms);
            usage.add_summary(summary);
        }
        let gone = usage.total;
        if gone.entries == 0 {
            return Ok(gone);
        }

        let detail = json!({
            "deleted": gone.entries,
            "bytes": gone.bytes,
            "oldest_received_at": times.iter().min(),
            "newest_received_at": times.iter().max(),
        });
        let (audit, entry) = recorded.unzip();
        losses.write(&self.args.store, &mut batch)?;
        let entries = Vec::from_iter(entry.map(|entry| entry.detail(detail)));

        let written = self.writer.commit_or_sync(audit.as_ref(), batch, entries, Lane::Commit);
        if let Err(error) = written.await {
            warn!(%error, "cannot delete quarantined hooks; recounting after the store reopens");
            self.recount_after_reopen(myself);
            return Err(error);
        }
        self.args.handle.take_from_size(&usage);
        Ok(gone)
    }

    /// Counts an expired hook as lost, unless an operator has dismissed it or its event has been kept.
    fn add_loss(&self, key: &HeldKey, summary: &[u8], losses: &mut Losses) -> Result<(), KvError> {
        let (group, mark) = of_quarantined(key, summary);
        // Only a loss that has a source counts as an undelivered hook.
        let source_id = if group.name == IMPLAUSIBLE { "" } else { &group.source_id };
        let is_in =
            |group| HookSet::read(&self.args.store, group).map(|hooks| hooks.contains(mark));
        let resent = resent_group(&group.source_id);
        if !is_in(&group)? && !is_in(&resent)? {
            losses.add(LossKey::new(source_id, UNVERIFIED, ""), Loss::at(key.received_at_ms));
        }
        Ok(())
    }
}
