//! Reads the stored hooks, and builds the records that publish them again.

use bytes::Bytes;
use tracing::warn;

use super::IntakeSettings;
use crate::model::cf::Cf;
use crate::model::delivery::DeliveryRow;
use crate::model::ids::Seq;
use crate::model::intake::{LogRecord, Producer, RECORD_OVERHEAD_BYTES};
use crate::model::keys::{DeliveryKey, HookKey, META_NEXT_SEQ, is_sentinel, read_u64};
use crate::ports::{KvError, Scan};
use crate::store::damage::is_corruption;
use crate::store::{StoreHandle, scan};

/// The limits of one page of hooks, and so of one publish.
const PAGE_HOOKS: usize = 256;
const PAGE_BYTES: usize = 2 << 20;

/// The seqs that are read at a time after a scan has met a corrupt row.
const SEQS_PER_READ: u64 = 64;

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
        let page = self.store.scan(Scan { max_bytes: PAGE_BYTES, ..rows }).await;
        if is_corruption(&page) {
            return self.past_corruption(after).await.map(Some);
        }
        let page = page?;

        let mut hooks = Vec::new();
        for (key, value) in page.pairs {
            if !is_sentinel(Cf::Hooks, &key, &value)
                && let Some(HookKey(seq)) = HookKey::decode(&key)
            {
                hooks.push((seq, value.into()));
            }
        }
        self.after = if page.more { hooks.last().map(|(seq, _)| *seq) } else { None };
        Ok(Some(hooks))
    }

    /// Reads the next seqs one by one, up to the first intact hooks. Dispatch and the Compactor report the corrupt ones.
    async fn past_corruption(&mut self, mut after: Seq) -> Result<Vec<(Seq, Bytes)>, KvError> {
        let next_seq = self.store.get(Cf::Default, META_NEXT_SEQ)?.as_deref().and_then(read_u64);
        let mut hooks = Vec::new();
        while hooks.is_empty() && next_seq.is_some_and(|next_seq| after.0 < next_seq) {
            let seqs: Vec<Seq> = (1..=SEQS_PER_READ).map(|ahead| after.plus(ahead)).collect();
            let keys = || seqs.iter().map(|seq| HookKey(*seq).encode().to_vec()).collect();
            let values = self.store.read_each(Cf::Hooks, keys).await?;
            for (seq, value) in seqs.into_iter().zip(values) {
                // The value of a corrupt row is empty.
                if let Some(value) = value
                    && !value.is_empty()
                {
                    hooks.push((seq, value.into()));
                }
            }
            after = after.plus(SEQS_PER_READ);
        }

        self.after = if hooks.is_empty() { None } else { Some(after) };
        Ok(hooks)
    }
}

/// Returns the records of those `hooks` that can have one.
pub(super) async fn records(
    store: &StoreHandle,
    settings: &IntakeSettings,
    producer: &Producer,
    hooks: Vec<(Seq, Bytes)>,
) -> Result<Vec<LogRecord>, KvError> {
    let mut records = Vec::new();
    for (seq, value) in hooks {
        // A copy from the archive is not a new hook. Replaying it from the log would deliver it to every sink.
        let rows = store.scan(scan(Cf::Deliveries, DeliveryKey::of_hook(seq), 1)).await?.pairs;
        if rows.iter().any(|(_, row)| DeliveryRow::decode(row).is_ok_and(|row| row.is_of_copy)) {
            continue;
        }

        let record = if value.len() + RECORD_OVERHEAD_BYTES > settings.max_record_bytes {
            Err("it exceeds intake.max_record_bytes".to_owned())
        } else {
            producer.record(seq, value).map_err(|error| error.to_string())
        };
        match record {
            Ok(record) => records.push(record),
            Err(reason) => warn!(
                seq = seq.0,
                reason, "cannot publish a stored hook to the intake log; only backups protect it"
            ),
        }
    }
    Ok(records)
}
