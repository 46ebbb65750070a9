//! Keeps the trail within its limits.

use ractor::ActorRef;
use tracing::{info, warn};

use super::read::TrailPage;
use super::{AuditMsg, AuditState, read};
use crate::model::audit::Usage;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::{AuditEntityKey, AuditKey};
use crate::model::units::DAY_MS;
use crate::ports::{AuditEvent, Direction, Event, KvError};

/// Rows deleted per batch.
const BATCH_ROWS: usize = 1_000;

/// The reason that a batch of pruning ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PruneEnd {
    Enough,
    More,
    /// The lifecycle publisher has not passed the oldest row.
    Blocked,
}

/// The deletions of one batch of pruning, and the trail after them.
struct PruneBatch {
    batch: Batch,
    rows: u64,
    usage: Usage,
    oldest_seq: u64,
}

impl PruneBatch {
    /// Deletes a row of `row_bytes`, and its entity.
    fn delete(&mut self, key: AuditKey, row_bytes: usize, entity: Option<Vec<u8>>) {
        let mut bytes = row_bytes;
        self.batch.delete(Cf::Audit, &key.encode());
        if let Some(entity) = entity {
            self.batch.delete(Cf::Audit, &entity_key(key.audit_seq));
            bytes += entity.len();
        }

        self.rows += 1;
        self.usage.rows = self.usage.rows.saturating_sub(1);
        self.usage.bytes = self.usage.bytes.saturating_sub(bytes as u64);
        self.oldest_seq = key.audit_seq;
    }
}

impl AuditState {
    /// Whether there is room for another requested change. Rows that can be pruned never cause a refusal.
    pub(super) async fn admit(&mut self, myself: &ActorRef<AuditMsg>) -> bool {
        // While the store is down, the change fails for that reason instead.
        let Ok(_lease) = self.load_and_flush().await else { return true };

        let mut is_blocked = false;
        if self.exceeds_caps(self.trail.usage) {
            let pruned = self.prune_batch().await.unwrap_or(PruneEnd::Enough);
            if pruned == PruneEnd::More {
                self.prune_later(myself);
            }
            is_blocked = pruned == PruneEnd::Blocked && self.exceeds_caps(self.trail.usage);
        }

        let args = &self.trail.args;
        let backlog = args.handle.backlog().unwrap_or(0);
        let admits = !is_blocked && backlog < args.config.outbox_max_backlog;
        if !admits {
            warn!(backlog, "refused a change: the lifecycle sinks have not taken the earlier ones");
            args.events.emit(&Event::Audit(AuditEvent::Refused));
        }
        admits
    }

    pub(super) fn prune_later(&mut self, myself: &ActorRef<AuditMsg>) {
        if !self.is_pruning {
            self.is_pruning = myself.cast(AuditMsg::Prune).is_ok();
        }
    }

    /// Prunes one batch, and continues behind the messages that arrived meanwhile.
    pub(super) async fn prune(&mut self, myself: &ActorRef<AuditMsg>) {
        self.is_pruning = false;
        match self.prune_batch().await {
            Ok(PruneEnd::More) => self.prune_later(myself),
            Ok(PruneEnd::Enough | PruneEnd::Blocked) => {}
            Err(error) => warn!(%error, "cannot prune the audit trail; the next sweep retries"),
        }
    }

    fn exceeds_caps(&self, usage: Usage) -> bool {
        let config = &self.trail.args.config;
        usage.rows > config.max_rows || usage.bytes > config.max_bytes
    }

    /// Deletes the oldest rows, with their entities, while they have expired or the trail exceeds a cap.
    async fn prune_batch(&mut self) -> Result<PruneEnd, KvError> {
        let _lease = self.load_and_flush().await?;
        if self.trail.usage.rows == 0 {
            return Ok(PruneEnd::Enough);
        }

        let args = &self.trail.args;
        let days = args.lifetimes.borrow().audit_days;
        let kept_since_ms = args.clock.retention_ms().saturating_sub(days.saturating_mul(DAY_MS));
        let published_seq = args.handle.cursor()?.unwrap_or(u64::MAX);

        let seqs = self.trail.oldest_seq..=u64::MAX;
        let TrailPage { rows, more } =
            read::page(self.trail.store(), seqs, Direction::Forward, BATCH_ROWS).await?;
        let keys = rows.iter().map(|(key, _)| entity_key(key.audit_seq)).collect();
        let entities = self.trail.store().multi_get(Cf::Audit, keys).await?;

        let mut pruned = PruneBatch {
            batch: Batch::default(),
            rows: 0,
            usage: self.trail.usage,
            oldest_seq: self.trail.oldest_seq,
        };
        let mut end = PruneEnd::More;
        for ((key, value), entity) in rows.iter().zip(entities) {
            if key.at_ms >= kept_since_ms && !self.exceeds_caps(pruned.usage) {
                end = PruneEnd::Enough;
                break;
            }
            if key.audit_seq > published_seq {
                end = PruneEnd::Blocked;
                break;
            }
            pruned.delete(*key, value.len(), entity);
        }
        if end == PruneEnd::More && !more {
            // No row is left, whatever was counted: a salvage can drop rows.
            pruned.usage = Usage::default();
            end = PruneEnd::Enough;
        }

        let is_blocked = end == PruneEnd::Blocked;
        args.handle.status.send_modify(|status| status.is_blocked_by_cursor = is_blocked);
        if pruned.usage != self.trail.usage {
            self.write_pruned(pruned).await?;
        }
        Ok(end)
    }

    async fn write_pruned(&mut self, pruned: PruneBatch) -> Result<(), KvError> {
        let PruneBatch { batch, rows, usage, oldest_seq } = pruned;
        self.trail.usage = usage;
        self.trail.oldest_seq = oldest_seq;
        self.trail.write(batch).await?;
        info!(rows, through_seq = oldest_seq, "pruned the audit trail");
        self.trail.args.events.emit(&Event::Audit(AuditEvent::Pruned { rows }));
        Ok(())
    }

    pub(super) async fn delete_entities(&mut self, seqs: &[u64]) -> Result<u64, KvError> {
        let _lease = self.load_and_flush().await?;
        let keys: Vec<_> = seqs.iter().copied().map(entity_key).collect();
        let entities = self.trail.store().multi_get(Cf::Audit, keys.clone()).await?;

        let usage = &mut self.trail.usage;
        let mut batch = Batch::default();
        for (key, entity) in keys.iter().zip(entities) {
            if let Some(entity) = entity {
                batch.delete(Cf::Audit, key);
                usage.bytes = usage.bytes.saturating_sub(entity.len() as u64);
            }
        }

        let deleted = batch.len() as u64;
        if deleted > 0 {
            self.trail.write(batch).await?;
        }
        Ok(deleted)
    }
}

fn entity_key(audit_seq: u64) -> Vec<u8> {
    AuditEntityKey { audit_seq }.encode().to_vec()
}
