//! The newest hook of each [series](crate::model::ordering::LaneRules::series), for the sinks with `latest`.
//!
//! Its record outlives the delivery, so that a replay or a recovery of an older hook cannot undo that delivery.

use serde::{Deserialize, Serialize};

use super::StoreHandle;
use super::damage::or_empty;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::DeliveryKey;
use crate::model::keys::meta::META_NEWEST;
use crate::ports::KvError;

const VERSION: u32 = 1;

/// Returns the key of a series' record.
pub(crate) fn series_key(source_id: &str, series: u128) -> Vec<u8> {
    [META_NEWEST, format!("{source_id}\0{series:032x}").as_bytes()].concat()
}

/// The position of a delivery in its series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeriesPosition {
    v: u32,
    /// The hook's id.
    pub(crate) id: String,
    /// The hook's arrival or, for a hook that an operator has named, its resend. Unix milliseconds.
    pub(crate) at_ms: u64,
    /// False for a replay, whose seq says nothing about the order of arrival.
    live: bool,
    /// 0 if the delivery was made by another copy of the store.
    seq: u64,
    sink: u16,
}

impl SeriesPosition {
    pub(crate) fn new(id: HookId, at_ms: u64, live: bool, row: DeliveryKey) -> Self {
        Self { v: VERSION, id: id.to_string(), at_ms, live, seq: row.seq.0, sink: row.sink }
    }

    pub(crate) const fn row(&self) -> DeliveryKey {
        DeliveryKey { seq: Seq(self.seq), sink: self.sink }
    }

    /// Two copies of a store assign the same seqs to different hooks.
    pub(crate) fn without_row(self) -> Self {
        Self { seq: 0, ..self }
    }

    /// Whether this delivery is the newer one. `now_ms` is the wall clock.
    pub(crate) fn is_after(&self, other: &Self, now_ms: u64) -> bool {
        // The clock has been set back. Comparing times would discard every new hook until it has caught up.
        if self.at_ms.max(other.at_ms) > now_ms {
            return self.seq > other.seq;
        }
        (self.at_ms, self.live, self.seq) > (other.at_ms, other.live, other.seq)
    }

    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        serde_json::from_slice(value).ok().filter(|record: &Self| record.v == VERSION)
    }

    /// Reads the record of a series. One that is corrupt counts as absent, so that it supersedes nothing.
    pub(crate) fn read(store: &StoreHandle, key: &[u8]) -> Result<Option<Self>, KvError> {
        Ok(or_empty(store.get(Cf::Default, key))?.and_then(|value| Self::decode(&value)))
    }

    pub(crate) fn write(&self, key: &[u8], batch: &mut Batch) {
        // Strings and integers always serialize.
        batch.put(Cf::Default, key, &serde_json::to_vec(self).unwrap_or_default());
    }
}

#[cfg(test)]
#[test]
fn the_format_is_stable() {
    const ID: &str = "018bcfe5-6800-7000-8000-000000000001";
    let row = DeliveryKey { seq: Seq(7), sink: 1 };
    let record = SeriesPosition::new(HookId::parse(ID).unwrap(), 5, true, row);

    let golden = format!(r#"{{"v":1,"id":"{ID}","at_ms":5,"live":true,"seq":7,"sink":1}}"#);
    assert_eq!(serde_json::to_string(&record).unwrap(), golden);
    assert_eq!(SeriesPosition::decode(golden.as_bytes()), Some(record));
    assert_eq!(series_key("s", 0xab), [&b"m:newest:s\0"[..], &[b'0'; 30], b"ab"].concat());
}
