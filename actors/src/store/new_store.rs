//! The row `m:new_store`: where a store that started empty found no backup, and the evidence of an earlier store.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::StoreHandle;
use super::gaps::note_predecessor;
use super::restore_record::RestoreRecord;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::input::format_instant;
use crate::model::keys::meta::META_NEW_STORE;
use crate::model::units::DAY_MS;
use crate::ports::{KvError, Lane};

const VERSION: u32 = 1;

/// The time for which the status calls the store new.
const SHOWN_FOR_MS: u64 = 7 * DAY_MS;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NewStore {
    v: u32,
    pub(crate) created_at_ms: u64,
    /// The places that had no backup.
    searched: Vec<String>,
    /// The first few prefixes next to the node's that another node has used.
    pub(crate) other_prefixes: Vec<String>,
    /// Some prefixes could not be listed or read.
    pub(crate) is_partial: bool,
    /// A sentence without its full stop.
    pub(crate) evidence: Option<String>,
}

/// A start that found neither a store nor a backup.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NewStoreReport {
    /// The time of that start.
    pub created_at: String,
    /// The places that had no backup.
    pub searched: Vec<String>,
    /// The evidence of an earlier store, which raises `store_replaced`.
    pub evidence: Option<String>,
    /// The text that `ankusa ctl status` shows.
    pub message: String,
}

impl NewStore {
    pub(crate) fn new(created_at_ms: u64, searched: Vec<String>) -> Self {
        Self { v: VERSION, created_at_ms, searched, ..Self::default() }
    }

    /// The row only explains, so one that cannot be decoded counts as absent.
    fn decode(row: &[u8]) -> Option<Self> {
        serde_json::from_slice(row).ok().filter(|row: &Self| row.v == VERSION)
    }

    pub(crate) fn read(store: &StoreHandle) -> Result<Option<Self>, KvError> {
        Ok(store.get(Cf::Default, META_NEW_STORE)?.and_then(|row| Self::decode(&row)))
    }

    /// Stores the row. Evidence also raises the item of a predecessor, whose fsync covers the row.
    pub(crate) async fn save(&self, store: &StoreHandle) -> Result<(), KvError> {
        let mut batch = Batch::default();
        // Strings and integers always serialize.
        batch.put(Cf::Default, META_NEW_STORE, &serde_json::to_vec(self).unwrap_or_default());
        store.apply(batch, Lane::Background).await?;
        let Some(advice) = self.advice() else { return Ok(()) };
        warn!("{advice}");
        note_predecessor(store, self.created_at_ms).await
    }

    /// Records that the intake log had records of `node` before this store published any.
    pub(crate) async fn found_in_log(store: &StoreHandle, node: &str) -> Result<(), KvError> {
        let Some(mut new) = Self::read(store)? else { return Ok(()) };
        new.evidence.get_or_insert(format!("The intake log has earlier hooks of node {node}"));
        new.save(store).await
    }

    fn not_found(&self) -> String {
        let places = self.searched.join(" or in ");
        let places = if places.is_empty() { "the backup store" } else { &places };
        format!("no backup was found in {places}")
    }

    /// Returns the evidence and the way to the earlier store's backups; `None` without evidence.
    pub(crate) fn advice(&self) -> Option<String> {
        Some(format!(
            "{}, but {}. If that is a separate node with the same id, run `ankusa ctl attention dismiss store_replaced`. Otherwise stop \
             the node, run `ankusa drain`, move the contents of the data \
             directory away, correct storage.key_prefix or the backup store, and start the node.",
            self.evidence.as_ref()?,
            self.not_found()
        ))
    }

    /// Returns the member `new_store` of the status; `None` once the store is old or has been restored.
    pub(crate) fn report(store: &StoreHandle, now_ms: u64) -> Option<NewStoreReport> {
        let is_restored = RestoreRecord::read(store).ok()?.backup_id.is_some();
        let new = Self::read(store).ok().flatten()?;
        if is_restored { None } else { new.describe(now_ms) }
    }

    fn describe(&self, now_ms: u64) -> Option<NewStoreReport> {
        if now_ms.saturating_sub(self.created_at_ms) >= SHOWN_FOR_MS {
            return None;
        }

        let created_at = format_instant(self.created_at_ms);
        let mut message = format!("This store is new since {created_at}: {}.", self.not_found());
        if !self.other_prefixes.is_empty() {
            message += &format!(" Other prefixes in use include {:?}.", self.other_prefixes);
        }
        if self.is_partial {
            message += " The node could not check every other prefix.";
        }
        Some(NewStoreReport {
            created_at,
            searched: self.searched.clone(),
            evidence: self.evidence.clone(),
            message,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../../../tests/golden/new_store.json");

    #[test]
    fn the_row_keeps_its_format_and_is_shown_for_a_week() {
        let new = NewStore::decode(GOLDEN.as_bytes()).unwrap();
        assert_eq!(serde_json::to_string(&new).unwrap(), GOLDEN.trim_end());
        assert!(NewStore::decode(br#"{"v":2}"#).is_none());
        let after = |days: u64| new.describe(new.created_at_ms + days * DAY_MS);
        assert!(after(6).unwrap().message.contains("could not check every other prefix"));
        assert_eq!(after(7), None);
    }
}
