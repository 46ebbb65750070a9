//! Compares a store with a newer backup, and stores the [proofs](crate::store::delivered) of that backup's deliveries.
//!
//! Only a successful attempt in the backup's history is a proof. A hook that the backup lacks may exist nowhere but in this
//! store, and a row that it lacks may have been purged or lost.
//!
//! Dispatch must not be running. Every step can be repeated, and any part of the proofs is safe to use.

use std::ops::Range;

use tracing::warn;

use crate::dispatch::addresses::SinkAddresses;
use crate::dispatch::rows::due::DueRow;
use crate::dispatch::rows::sink_ref::stored_sink_id;
use crate::dispatch::rows::stored::{next_page_start, read_hook};
use crate::model::backup::BackupId;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::delivery::{DeliveryRow, RowState};
use crate::model::failure::FailureClass;
use crate::model::history::{self, Attempt, HistoryKey, Part, Summary};
use crate::model::ids::HookId;
use crate::model::keys::meta::{
    META_ADDRESSES, META_COMPARED, META_DELIVERED, META_NEWEST, rows_under,
};
use crate::model::keys::{DeadKey, DeadValue, DeliveryKey, DueKey};
use crate::model::ops::Ops;
use crate::model::sink_binding::RowSink;
use crate::model::value_version::ValueVersion;
use crate::ports::{Kv, KvError, Lane, Moment, Pair};
use crate::sources::Sources;
use crate::store::damage::or_empty;
use crate::store::delivered::{ComparisonRecord, LocalDelivery};
use crate::store::newest::{SeriesPosition, source_of_series};
use crate::store::{Demand, StoreHandle, scan, undisturbed};

/// The rows that are read at a time.
const PAGE_ROWS: usize = 1_024;

#[derive(Clone, Copy)]
pub(crate) struct BackupComparison<'a> {
    pub(crate) store: &'a StoreHandle,
    pub(crate) configured: &'a Sources,
    pub(crate) now_ms: u64,
    pub(crate) version: ValueVersion,
}

impl BackupComparison<'_> {
    /// Returns the number of deliveries that only `backup` shows as done.
    pub(crate) async fn run(self, backup: &dyn Kv, id: BackupId) -> Result<usize, KvError> {
        // The record comes first: without it, Dispatch would deliver a dead letter that is revived below.
        self.record(None).await?;

        let addresses = self.addresses(backup)?;
        let mut proofs = 0;
        let Range { start, end } = HistoryKey::all();
        let mut next = Some(start);
        while let Some(start) = next {
            let page = backup.scan(scan(history::FAMILY, start..end.clone(), PAGE_ROWS)).await?;
            next = next_page_start(&page);
            proofs += self.store_proofs(backup, page.pairs, addresses.clone()).await?;
        }

        if proofs > 0 {
            self.make_proven_rows_due().await?;
        }
        self.adopt_newest_hooks(backup, &addresses).await?;
        self.record(Some(id)).await?;
        Ok(proofs)
    }

    /// Returns the times from which `backup` has delivered to the addresses that this node has.
    fn addresses(self, backup: &dyn Kv) -> Result<SinkAddresses, KvError> {
        let stored = SinkAddresses::decode(backup.get(Cf::Default, META_ADDRESSES)?.as_deref());
        let addresses = stored.followed_by(self.configured, u64::MAX);
        for sink in addresses.moved_after(self.now_ms) {
            warn!(
                sink,
                "the latest backup has delivered to another address; this sink's deliveries may repeat"
            );
        }
        Ok(addresses)
    }

    async fn record(self, backup: Option<BackupId>) -> Result<(), KvError> {
        let mut batch = Batch::default();
        ComparisonRecord::new(backup, self.now_ms).write(&mut batch);
        self.store.apply_synced(batch, Lane::Background).await
    }

    /// Stores the proofs among these rows of the backup's history, and returns their number.
    async fn store_proofs(
        self,
        backup: &dyn Kv,
        mut rows: Vec<Pair>,
        addresses: SinkAddresses,
    ) -> Result<usize, KvError> {
        // Most of the history precedes the point at which the copies diverged, and needs no proofs.
        rows.retain(|row| success(row).is_some());
        let keys = || rows.iter().map(|(key, _)| key.clone()).collect();
        let mut own_values = self.store.read_each(history::FAMILY, keys).await?.into_iter();
        rows.retain(|(_, value)| own_values.next().flatten().as_ref() != Some(value));
        if rows.is_empty() {
            return Ok(0);
        }

        let batch = undisturbed(backup, move |backup| proofs_of(backup, &rows, &addresses)).await?;
        if !self.store.has_space_for(Demand::Hooks(batch.bytes() as u64)).await {
            let detail = "the volume has no space for the backup's list of deliveries".to_owned();
            return Err(KvError { class: FailureClass::NoSpace, op: "apply", detail });
        }
        let proofs = batch.len();
        self.store.apply(batch, Lane::Background).await?;
        Ok(proofs)
    }

    /// Copies the newest hook of each series that `backup` has finished, so that an older hook of this store cannot undo it.
    async fn adopt_newest_hooks(
        self,
        backup: &dyn Kv,
        addresses: &SinkAddresses,
    ) -> Result<(), KvError> {
        let Range { start, end } = rows_under(META_NEWEST);
        let mut next = Some(start);
        while let Some(start) = next {
            let page = backup.scan(scan(Cf::Default, start..end.clone(), PAGE_ROWS)).await?;
            next = next_page_start(&page);

            let mut batch = Batch::default();
            for (key, value) in &page.pairs {
                if let Some(newest) = SeriesPosition::decode(value)
                    && is_for_same_worker(backup, key, &newest, addresses)?
                    && backup.get(Cf::Deliveries, &newest.row().encode())?.is_none()
                    && SeriesPosition::read(self.store, key)?
                        .is_none_or(|own| own.at_ms < newest.at_ms)
                {
                    newest.without_row().write(key, &mut batch);
                }
            }
            self.store.apply(batch, Lane::Background).await?;
        }
        Ok(())
    }

    /// Dispatch skips a row when it claims it. One that is dead, or waits for a retry or a consumer, would look undelivered
    /// until then.
    async fn make_proven_rows_due(self) -> Result<(), KvError> {
        let Self { store, now_ms, version, .. } = self;
        update_each(store, Cf::Index, DueKey::all(), move |store, (key, value), ops| {
            if let Some(due) = DueRow::decode(key, value)
                && due.key.at_ms > now_ms
                && proven_row(store, due.key.row())?.is_some()
            {
                ops.move_due(&due.key, due.value, now_ms);
            }
            Ok(())
        })
        .await?;

        update_each(store, Cf::Index, DeadKey::all(), move |store, (key, value), ops| {
            if let Some(dead) = DeadKey::decode(key)
                && let Some(tenant) = DeadValue::decode(value).and_then(|value| value.tenant)
                && let Some(row) = proven_row(store, dead.row())?
            {
                let row =
                    DeliveryRow { state: RowState::Pending, attempts: 0, at_ms: now_ms, ..row };
                ops.revive(&dead, tenant, &row, version);
            }
            Ok(())
        })
        .await
    }
}

/// Deletes every proof, and then the record.
pub(crate) async fn delete_proofs(store: &StoreHandle) -> Result<(), KvError> {
    update_each(store, Cf::Default, rows_under(META_DELIVERED), |_, (key, _), ops| {
        ops.batch_mut().delete(Cf::Default, key);
        Ok(())
    })
    .await?;

    let mut batch = Batch::default();
    batch.delete(Cf::Default, META_COMPARED);
    store.apply(batch, Lane::Background).await
}

/// Whether the newest hook of the series `key` was meant for the address that its sink has on this node.
fn is_for_same_worker(
    backup: &dyn Kv,
    key: &[u8],
    newest: &SeriesPosition,
    addresses: &SinkAddresses,
) -> Result<bool, KvError> {
    let (Some(source_id), Some(id)) = (source_of_series(key), HookId::parse(&newest.id)) else {
        return Ok(false);
    };

    // The record has only the sink's position, which the files may not share. History has its id, but expires earlier.
    let DeliveryKey { seq, sink } = newest.row();
    let summary_key = HistoryKey { id, seq, part: Part::Summary }.encode();
    let value = or_empty(backup.get(history::FAMILY, &summary_key))?;
    let sinks = value.as_deref().and_then(Summary::decode).map(|summary| summary.sinks);
    Ok(match sinks.iter().flatten().find(|known| known.index == sink) {
        Some(known) => addresses.is_latest_at(source_id, &known.id, newest.at_ms),
        None => addresses.are_all_latest_at(source_id, newest.at_ms),
    })
}

/// Decodes a row of history, if it is a successful attempt.
fn success((key, value): &Pair) -> Option<(LocalDelivery, Attempt<'_>)> {
    let HistoryKey { id, seq, part: Part::Attempt { sink, .. } } = HistoryKey::decode(key)? else {
        return None;
    };
    let attempt = Attempt::decode(value)?;
    if attempt.error.is_some() && !crate::canary::SKIPS_UNDELIVERED.is_on() {
        return None;
    }
    let sink_id = attempt.sink_id.to_owned();
    Some((LocalDelivery { hook: id, row: DeliveryKey { seq, sink }, sink_id }, attempt))
}

fn proofs_of(
    backup: &dyn Moment,
    rows: &[Pair],
    addresses: &SinkAddresses,
) -> Result<Batch, KvError> {
    let mut batch = Batch::default();
    for (delivery, attempt) in rows.iter().filter_map(success) {
        let is_same_worker =
            |source_id: &str| addresses.is_latest_at(source_id, &delivery.sink_id, attempt.at_ms);
        if let Some(key) = delivery.proof_key(backup, is_same_worker)? {
            // An erase keeps the proofs, so they must not contain the worker's response.
            batch.put(Cf::Default, &key, &Attempt { response: None, ..attempt }.encode());
        }
    }
    Ok(batch)
}

/// Returns a delivery row, if it has a proof.
fn proven_row(store: &dyn Moment, key: DeliveryKey) -> Result<Option<DeliveryRow>, KvError> {
    let value = or_empty(store.get(Cf::Deliveries, &key.encode()))?;
    let Some(Ok(row)) = value.as_deref().map(DeliveryRow::decode) else { return Ok(None) };
    let Some(hook) = read_hook(store, key.seq)? else { return Ok(None) };

    let sink_id = stored_sink_id(RowSink::of(key.sink, &row));
    Ok(LocalDelivery { hook: hook.id, row: key, sink_id }.proof(store)?.map(|_| row))
}

/// Calls `update` for each row of a range, and writes its changes page by page.
async fn update_each(
    store: &StoreHandle,
    cf: Cf,
    keys: Range<Vec<u8>>,
    update: impl Fn(&dyn Moment, &Pair, &mut Ops) -> Result<(), KvError> + Copy + Send + 'static,
) -> Result<(), KvError> {
    let mut next = Some(keys.start);
    while let Some(start) = next {
        let page = store.scan(scan(cf, start..keys.end.clone(), PAGE_ROWS)).await?;
        next = next_page_start(&page);

        let changes = store.read_live(move |store| {
            let mut ops = Ops::default();
            page.pairs.iter().try_for_each(|row| update(store, row, &mut ops))?;
            Ok(ops.finish())
        });
        store.apply(changes.await?, Lane::Background).await?;
    }
    Ok(())
}
