//! The deliveries that another copy of this store has made, which Dispatch therefore skips.
//!
//! A [comparison](crate::restore::comparison) with a newer backup stores a *proof* for each: the successful attempt from that
//! backup's history. A proof outlives its use, because the intake log and the archive can supply a hook later, and again.
//!
//! Two copies assign the same seqs to different hooks, so a proof identifies its delivery only by:
//!
//! * The hook's id.
//! * The sink's id. A sink without a name is only a position, so the other sinks of its source must be the same too.
//! * The replay that has sent the hook again, if any. A first delivery and a deliberate repeat never prove each other.
//!
//! A delivery that history cannot identify has no proof, and is made. So is one that went to another address.

use serde::{Deserialize, Serialize};

use super::StoreHandle;
use super::damage::or_empty;
use crate::model::backup::BackupId;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::history::{self, Attempt, HistoryKey, Part, Record, Summary};
use crate::model::ids::HookId;
use crate::model::keys::meta::{META_COMPARED, META_DELIVERED};
use crate::model::keys::{DeliveryKey, ReplayKey};
use crate::model::replay::{JobKind, ReplayJob};
use crate::ports::{KvError, Moment};

const VERSION: u32 = 1;

/// The row `m:compared`. Dispatch reads proofs only while it exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ComparisonRecord {
    v: u32,
    /// `None` until every proof of the backup is stored.
    pub(crate) backup: Option<BackupId>,
    pub(crate) at_ms: u64,
    /// The deliveries that were skipped since.
    pub(crate) skipped: u64,
    /// Whether the [list](super::skipped) has the skips. Release 0.6.0 has no list, and drops this field when it skips.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) lists_skips: bool,
}

impl ComparisonRecord {
    pub(crate) const fn new(backup: Option<BackupId>, at_ms: u64) -> Self {
        Self { v: VERSION, backup, at_ms, skipped: 0, lists_skips: true }
    }

    pub(crate) const fn listing_skips(self) -> Self {
        Self { lists_skips: true, ..self }
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        serde_json::from_slice(row).ok().filter(|row: &Self| row.v == VERSION)
    }

    /// A row that is corrupt counts as absent, so that it stops no delivery.
    pub(crate) fn read(store: &StoreHandle) -> Result<Option<Self>, KvError> {
        Ok(or_empty(store.get(Cf::Default, META_COMPARED))?.and_then(|row| Self::decode(&row)))
    }

    pub(crate) fn write(self, batch: &mut Batch) {
        // Strings and integers always serialize.
        batch.put(Cf::Default, META_COMPARED, &serde_json::to_vec(&self).unwrap_or_default());
    }

    /// Counts the deliveries that `batch` skips.
    pub(crate) fn add_skipped(
        store: &StoreHandle,
        deliveries: u64,
        batch: &mut Batch,
    ) -> Result<(), KvError> {
        if deliveries > 0
            && let Some(record) = Self::read(store)?
        {
            Self { skipped: record.skipped.saturating_add(deliveries), ..record }.write(batch);
        }
        Ok(())
    }
}

/// The evidence that another copy has made a delivery.
pub(crate) struct Proof {
    pub(crate) key: Vec<u8>,
    /// That copy's attempt, for the history of this store.
    pub(crate) attempt: Record,
}

/// A delivery, as one copy of the store knows it.
pub(crate) struct LocalDelivery {
    pub(crate) hook: HookId,
    pub(crate) row: DeliveryKey,
    pub(crate) sink_id: String,
}

impl LocalDelivery {
    pub(crate) fn proof(&self, store: &dyn Moment) -> Result<Option<Proof>, KvError> {
        let Some(key) = self.proof_key(store, |_| true)? else { return Ok(None) };
        let value = or_empty(store.get(Cf::Default, &key))?;
        let attempt = value.as_deref().and_then(Attempt::decode);
        let attempt = attempt.map(|attempt| Record::attempt(self.hook, self.row.sink, &attempt));
        Ok(attempt.map(|attempt| Proof { key, attempt }))
    }

    /// Returns the key of its proof, which is the same in every copy. `None` if the history of `store` cannot identify it, or
    /// if the id of its source fails `counts`.
    pub(crate) fn proof_key(
        &self,
        store: &dyn Moment,
        counts: impl Fn(&str) -> bool,
    ) -> Result<Option<Vec<u8>>, KvError> {
        let key = HistoryKey { id: self.hook, seq: self.row.seq, part: Part::Summary };
        let value = or_empty(store.get(history::FAMILY, &key.encode()))?;
        let commit = value.as_deref().and_then(Summary::decode);
        let Some(mut commit) = commit.filter(|commit| counts(commit.source_id)) else {
            return Ok(None);
        };

        // A release from the quarantine is a hook's first delivery, whichever job makes it.
        if let Some(job) = commit.replay_id.and_then(HookId::parse)
            && is_release(store, job)?
        {
            commit.replay_id = None;
        }
        Ok(self.proof_key_in(&commit))
    }

    fn proof_key_in(&self, commit: &Summary<'_>) -> Option<Vec<u8>> {
        // A replay or a reload can give a row to another sink than the one of its commit.
        commit.sinks.iter().find(|sink| sink.index == self.row.sink && sink.id == self.sink_id)?;

        let mut parts =
            vec![self.hook.as_str(), commit.replay_id.unwrap_or_default(), &self.sink_id];
        // Only the id of a sink without a name contains a colon.
        if self.sink_id.contains(':') {
            parts.extend(commit.sinks.iter().map(|sink| &*sink.id));
        }
        Some([META_DELIVERED, parts.join("\0").as_bytes()].concat())
    }
}

fn is_release(store: &dyn Moment, job: HookId) -> Result<bool, KvError> {
    let value = or_empty(store.get(Cf::Default, &ReplayKey(job.as_str()).encode()))?;
    let job = value.and_then(|value| ReplayJob::decode(&value).ok());
    Ok(job.is_some_and(|job| job.kind == JobKind::Quarantine))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::history::SinkSummary;
    use crate::model::ids::Seq;

    const HOOK: &str = "018bcfe5-6800-7000-8000-000000000001";

    /// The key of a delivery to `sink_id`, whose row was committed for the first of `sinks`.
    fn key(sink_id: &str, sinks: &[&str], replay_id: Option<&str>) -> Option<String> {
        let sinks = (0..).zip(sinks).map(|(index, id)| SinkSummary {
            digest: None,
            index,
            id: (*id).into(),
            is_selected: true,
        });
        let commit = Summary {
            source_id: "demo",
            tenant: "default",
            event_type: None,
            dedupe_key: None,
            size: 0,
            verification: None,
            failure: None,
            replay_id,
            sinks: sinks.collect(),
            subpath: None,
        };
        let delivery = LocalDelivery {
            hook: HookId::parse(HOOK).unwrap(),
            row: DeliveryKey { seq: Seq(7), sink: 0 },
            sink_id: sink_id.to_owned(),
        };
        delivery.proof_key_in(&commit).map(|key| String::from_utf8(key).unwrap())
    }

    #[test]
    fn the_key_of_a_proof_is_stable_and_distinguishes_replays_and_positions() {
        let golden = |rest: &str| Some(format!("m:delivered:{HOOK}\0{rest}"));
        assert_eq!(key("worker", &["worker", "audit"], None), golden("\0worker"));
        assert_eq!(key("worker", &["worker"], Some("job")), golden("job\0worker"));
        assert_eq!(key("http:0", &["http:0", "audit"], None), golden("\0http:0\0http:0\0audit"));
    }

    #[test]
    fn a_row_that_has_moved_to_another_sink_has_no_proof() {
        assert_eq!(key("audit", &["worker", "audit"], None), None);
    }

    #[test]
    fn the_format_of_the_record_is_stable() {
        let golden = r#"{"v":1,"backup":"01H47BDB4P04HMASW9NF6YY000","at_ms":5,"skipped":0}"#;
        let listing = ComparisonRecord::new("01H47BDB4P04HMASW9NF6YY000".parse().ok(), 5);
        for (record, golden) in [
            (ComparisonRecord { lists_skips: false, ..listing }, golden.to_owned()),
            (listing, golden.replace('}', r#","lists_skips":true}"#)),
        ] {
            assert_eq!(serde_json::to_string(&record).unwrap(), golden);
            assert_eq!(ComparisonRecord::decode(golden.as_bytes()), Some(record));
        }
    }
}
