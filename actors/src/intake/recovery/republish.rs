//! Publishes the stored hooks that the log may lack: those above the watermark that the replay did not read.

use bytes::Bytes;
use tracing::warn;

use super::{Position, Recovery, RecoveryError};
use crate::intake::read_producer;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::Seq;
use crate::model::intake::{LogRecord, Producer, RECORD_OVERHEAD_BYTES};
use crate::model::keys::{DeliveryKey, HookKey, is_sentinel};
use crate::model::ops::Ops;
use crate::ports::{KvError, Scan};
use crate::store::{StoreHandle, scan};

/// The limits of one page of hooks, and so of one publish.
const PAGE_HOOKS: usize = 256;
const PAGE_BYTES: usize = 2 << 20;

/// Reads the stored hooks in seq order.
pub(super) struct StoredHooks<'a> {
    store: &'a StoreHandle,
    /// `None` after the last page.
    after: Option<Seq>,
}

impl<'a> StoredHooks<'a> {
    pub(super) const fn above(store: &'a StoreHandle, seq: Seq) -> Self {
        Self { store, after: Some(seq) }
    }

    pub(super) async fn next(&mut self) -> Result<Option<Vec<(Seq, Bytes)>>, KvError> {
        let Some(after) = self.after else { return Ok(None) };
        let rows = scan(Cf::Hooks, HookKey::after(after), PAGE_HOOKS);
        let page = self.store.scan(Scan { max_bytes: PAGE_BYTES, ..rows }).await?;
        let hooks =
            page.pairs.into_iter().filter(|(key, value)| !is_sentinel(Cf::Hooks, key, value));
        let hooks: Vec<_> = hooks
            .filter_map(|(key, value)| Some((HookKey::decode(&key)?.0, value.into())))
            .collect();
        self.after = hooks.last().filter(|_| page.more).map(|(seq, _)| *seq);
        Ok(Some(hooks))
    }
}

impl Recovery<'_> {
    pub(super) async fn republish(&self, at: &mut Position) -> Result<(), RecoveryError> {
        let producer = read_producer(self.store, &self.intake.settings.node_id)?;
        let mut hooks = StoredHooks::above(self.store, at.marks.watermark);
        while let Some(page) = hooks.next().await? {
            let Some(&(last, _)) = page.last() else { break };
            let mut records = Vec::new();
            for (seq, value) in page.into_iter().filter(|(seq, _)| !at.confirmed.contains(seq)) {
                records.extend(self.record(&producer, seq, value).await?);
            }
            if !records.is_empty() && !self.request.dry_run {
                let partition = at.partition;
                let position =
                    self.retry(|| self.intake.log.publish(partition, records.clone())).await?;
                at.marks.offset = at.marks.offset.max(Some(position));
                at.marks.watermark = last;
                self.write(self.finish(Ops::default(), at)).await?;
            }
            self.progress
                .send_modify(|progress| progress.summary.republished += records.len() as u64);
        }
        Ok(())
    }

    /// Returns `None` for a hook that has no record or cannot have one.
    async fn record(
        &self,
        producer: &Producer,
        seq: Seq,
        value: Bytes,
    ) -> Result<Option<LogRecord>, KvError> {
        // A copy from the archive is not a new hook. Replaying it from the log would deliver it to every sink.
        let rows = self.store.scan(scan(Cf::Deliveries, DeliveryKey::of_hook(seq), 1)).await?.pairs;
        if rows.iter().any(|(_, row)| DeliveryRow::decode(row).is_ok_and(|row| row.is_of_copy())) {
            return Ok(None);
        }
        let record = if value.len() + RECORD_OVERHEAD_BYTES > self.intake.settings.max_record_bytes
        {
            Err("it exceeds intake.max_record_bytes".to_owned())
        } else {
            producer.record(seq, value).map_err(|error| error.to_string())
        };
        let skip = |reason: &String| {
            warn!(
                seq = seq.0,
                reason, "cannot publish a stored hook to the intake log; only backups protect it"
            );
        };
        Ok(record.inspect_err(skip).ok())
    }
}
