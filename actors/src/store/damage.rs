//! Reads past corrupt rows, so that damage costs only the hooks that it touched.
//!
//! A corrupt row reads as an empty value. That decodes as neither a hook nor a delivery, so every reader sets it aside like
//! any other undecodable row. All other errors remain errors, because a retry may succeed.

use std::ops::Range;

use super::StoreHandle;
use super::gaps::{Cause, Period};
use super::losses::{DAMAGED, Loss, LossKey};
use crate::model::backup::lineage::Lineage;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::failure::FailureClass;
use crate::model::ids::Seq;
use crate::model::keys::HookKey;
use crate::model::keys::meta::{META_LINEAGE, META_SALVAGED};
use crate::ports::{Kv, KvError, Moment};

/// The allowance for hooks that are committed in another order than they were received.
const SKEW_MS: u64 = 60_000;

/// The start of the name of a salvage's loss.
pub(crate) const SALVAGE: &str = "salvage-";

type Values = Vec<Option<Vec<u8>>>;

pub(crate) fn is_corruption<T>(result: &Result<T, KvError>) -> bool {
    result.as_ref().is_err_and(|error| error.class == FailureClass::Corruption)
}

/// Turns the result of reading one corrupt row into an empty value.
pub(crate) fn or_empty(read: Result<Option<Vec<u8>>, KvError>) -> Result<Option<Vec<u8>>, KvError> {
    if is_corruption(&read) { Ok(Some(Vec::new())) } else { read }
}

pub(crate) fn read_each(store: &dyn Moment, cf: Cf, keys: &[Vec<u8>]) -> Result<Values, KvError> {
    let values = store.multi_get(cf, keys);
    if is_corruption(&values) {
        keys.iter().map(|key| or_empty(store.get(cf, key))).collect()
    } else {
        values
    }
}

impl StoreHandle {
    /// Publishes the corruption that a read has met.
    pub(super) fn note_corruption<T>(&self, read: Result<T, KvError>) -> Result<T, KvError> {
        if let Err(error) = &read
            && error.class == FailureClass::Corruption
        {
            self.set_corruption(Some(error.detail.clone()));
        }
        read
    }

    pub(crate) fn set_corruption(&self, detail: Option<String>) {
        self.db.corruption.send_replace(detail);
    }

    /// Returns the corruption that was met since the last call. Only for a drain, which takes no backup and shows no health.
    pub fn take_corruption(&self) -> Option<String> {
        self.db.corruption.send_replace(None)
    }

    /// The last corruption that this process has met, unless a later scrub found none.
    pub(crate) fn corruption(&self) -> Option<String> {
        self.db.corruption.borrow().clone()
    }

    /// `keys` is called again after corruption, so that an intact read copies none.
    pub(crate) async fn read_each(
        &self,
        cf: Cf,
        keys: impl Fn() -> Vec<Vec<u8>>,
    ) -> Result<Values, KvError> {
        let values = self.multi_get(cf, keys()).await;
        if !is_corruption(&values) || crate::canary::DAMAGE_STOPS.is_on() {
            return values;
        }
        let keys = keys();
        self.read_live(move |store| read_each(store, cf, &keys)).await
    }

    pub(crate) async fn read_hook(&self, seq: Seq) -> Result<Option<Vec<u8>>, KvError> {
        let mut values = self.read_each(Cf::Hooks, || vec![HookKey(seq).encode().to_vec()]).await?;
        Ok(values.pop().flatten())
    }

    /// Returns a time before the receipt of a corrupt hook, from an earlier hook; 0 if none is readable.
    pub(crate) async fn received_after_ms(&self, seq: Seq) -> Result<u64, KvError> {
        // The step back doubles each time, so that a long range of corrupt or deleted hooks needs few reads.
        for earlier in (0..u64::BITS).map_while(|power| seq.0.checked_sub(1 << power)) {
            if let Some(Ok(hook)) =
                self.read_hook(Seq(earlier)).await?.as_deref().map(Envelope::decode)
            {
                return Ok(hook.received_at_ms.saturating_sub(SKEW_MS));
            }
        }
        Ok(0)
    }
}

/// Returns the rows that record the loss of a salvage, and keep the earlier backups. `store` is the new store.
///
/// # Errors
/// The new store cannot be read.
pub fn salvage_loss(
    store: &dyn Kv,
    hooks: u64,
    period_ms: Range<u64>,
    now_ms: u64,
) -> Result<Batch, KvError> {
    let mut batch = Batch::default();
    let loss = Loss { hooks, first_ms: period_ms.start, last_ms: period_ms.end.min(now_ms) };
    loss.put(&LossKey::new("", DAMAGED, &format!("{SALVAGE}{now_ms}")), &mut batch);

    let lineage = store.get(Cf::Default, META_LINEAGE)?.as_deref().and_then(Lineage::decode);
    if let Some(newest) = lineage.and_then(|lineage| lineage.ancestors.newest()) {
        batch.put(Cf::Default, META_SALVAGED, newest.to_string().as_bytes());
    }
    Ok(batch)
}

/// Adds the row that records a period whose history a salvage has lost. `store` is the new store.
///
/// # Errors
/// The new store cannot be read.
pub fn salvage_history_gap(
    store: &dyn Kv,
    from_ms: u64,
    to_ms: u64,
    batch: &mut Batch,
) -> Result<(), KvError> {
    let stored = store.get(Cf::Default, &Cause::HistoryDamaged.key())?.unwrap_or_default();
    let mut periods: Vec<Period> = serde_json::from_slice(&stored).unwrap_or_default();
    periods.push(Period { from_ms, to_ms: Some(to_ms), seqs: None });
    Cause::HistoryDamaged.write(periods, batch);
    Ok(())
}
