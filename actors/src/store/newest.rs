//! The newest hook of each [series](crate::model::ordering::LaneRules::series), for the sinks with `latest`.
//!
//! Its record outlives the delivery, so that a replay or a recovery of an older hook cannot undo that delivery.
//!
//! Release 0.6.0 kept one record for all queries, under the key that now belongs to the hooks without a query. That record
//! still supersedes the older hooks of a query whose own record is missing or, after a rollback, outdated.

use std::ops::Not;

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

/// Returns the source id in the key of a series' record.
pub(crate) fn source_of_series(key: &[u8]) -> Option<&str> {
    let (source_id, _hash) =
        str::from_utf8(key.strip_prefix(META_NEWEST)?).ok()?.split_once('\0')?;
    Some(source_id)
}

/// The position of a delivery in its series.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SeriesPosition {
    v: u32,
    /// The hook's id.
    pub(crate) id: String,
    /// The hook's arrival or, for a hook that an operator has named, its resend. Unix milliseconds.
    pub(crate) at_ms: u64,
    /// False for a bulk replay, whose seq says nothing about the order of arrival.
    pub(crate) live: bool,
    /// 0 if the delivery was made by another copy of the store.
    seq: u64,
    sink: u16,
    /// The latest time of the hooks that this one has replaced, if the clock was set back in between.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ahead_ms: Option<u64>,
    /// The time of the last record that release 0.6.0 wrote under this key, or 0. `None` in such a record itself.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    any_query_ms: Option<u64>,
    /// Whether the seq gives the order of arrival. False in the records of release 0.6.0, which did not know that.
    #[serde(default, skip_serializing_if = "Not::not")]
    in_order: bool,
}

impl SeriesPosition {
    pub(crate) fn new(id: HookId, at_ms: u64, live: bool, row: DeliveryKey) -> Self {
        let (id, seq, sink) = (id.to_string(), row.seq.0, row.sink);
        let (ahead_ms, any_query_ms) = (None, None);
        Self { v: VERSION, id, at_ms, live, seq, sink, ahead_ms, any_query_ms, in_order: false }
    }

    pub(crate) fn with_in_order(self, in_order: bool) -> Self {
        Self { in_order, ..self }
    }

    /// Returns the latest time of this delivery and of those that it has replaced.
    fn latest_ms(&self) -> u64 {
        self.at_ms.max(self.ahead_ms.unwrap_or(0))
    }

    /// Returns the time of the last record that release 0.6.0 wrote under this record's key, or 0.
    fn released_ms(&self) -> u64 {
        self.any_query_ms.unwrap_or(self.at_ms)
    }

    /// Returns the record with which this delivery replaces `previous`.
    pub(crate) fn replacing(self, previous: Option<&Self>) -> Self {
        Self {
            ahead_ms: previous.map(Self::latest_ms).filter(|latest_ms| *latest_ms > self.at_ms),
            any_query_ms: Some(previous.map_or(0, Self::released_ms)),
            ..self
        }
    }

    /// Whether this record of the hooks without a query also stands for a hook with a query that arrived at `at_ms`.
    pub(crate) fn covers_any_query_at(&self, at_ms: u64) -> bool {
        self.any_query_ms.is_none_or(|any_query_ms| at_ms < any_query_ms)
    }

    /// Whether release 0.6.0 has written this record of the hooks without a query after `record_of_query`, during a rollback.
    pub(crate) fn outdates(&self, record_of_query: &Self) -> bool {
        self.released_ms() > record_of_query.latest_ms()
    }

    pub(crate) const fn row(&self) -> DeliveryKey {
        DeliveryKey { seq: Seq(self.seq), sink: self.sink }
    }

    /// Two copies of a store assign the same seqs to different hooks.
    pub(crate) fn without_row(self) -> Self {
        Self { seq: 0, in_order: false, ..self }
    }

    /// Whether this delivery is newer than `record`. `None` if only their times can decide, but the clock has been set back,
    /// and one of the times may be from before that. `now_ms` is the wall clock.
    pub(crate) fn is_later_than(&self, record: &Self, now_ms: u64) -> Option<bool> {
        if self.in_order && record.in_order {
            return Some(self.seq > record.seq);
        }

        let is_in_future = self.at_ms.max(record.at_ms) > now_ms;
        // The clock shows these times twice, so they stay ambiguous after it has caught up.
        let is_repeated = record.at_ms < self.at_ms && Some(self.at_ms) <= record.ahead_ms;

        let order = |position: &Self| (position.at_ms, position.live, position.seq);
        (!is_in_future && !is_repeated).then(|| order(self) > order(record))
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

    let in_order =
        SeriesPosition::new(HookId::parse(ID).unwrap(), 5, true, row).with_in_order(true);
    let golden = golden.replace('}', r#","in_order":true}"#);
    assert_eq!(serde_json::to_string(&in_order).unwrap(), golden);
    assert_eq!(SeriesPosition::decode(golden.as_bytes()), Some(in_order));

    assert_eq!(series_key("s", 0xab), [&b"m:newest:s\0"[..], &[b'0'; 30], b"ab"].concat());
}

#[cfg(test)]
#[test]
fn a_record_keeps_the_times_of_those_that_it_has_replaced() {
    const ID: &str = "018bcfe5-6800-7000-8000-000000000001";
    let row = DeliveryKey { seq: Seq(7), sink: 1 };
    let at = |at_ms| SeriesPosition::new(HookId::parse(ID).unwrap(), at_ms, true, row);

    // `at(9)` is a record of release 0.6.0.
    let record = at(5).replacing(Some(&at(4).replacing(Some(&at(9)))));
    let golden = format!(
        r#"{{"v":1,"id":"{ID}","at_ms":5,"live":true,"seq":7,"sink":1,"ahead_ms":9,"any_query_ms":9}}"#
    );
    assert_eq!(serde_json::to_string(&record).unwrap(), golden);
    assert_eq!(SeriesPosition::decode(golden.as_bytes()).as_ref(), Some(&record));

    assert_eq!([8, 9].map(|at_ms| record.covers_any_query_at(at_ms)), [true, false]);
    assert!(at(9).covers_any_query_at(8) && !at(9).replacing(None).covers_any_query_at(8));
}
