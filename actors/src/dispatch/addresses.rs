//! Records where the configured sinks deliver, and since when, so that a backup shows which worker its history refers to.
//!
//! A staging copy that has taken over has the same sink ids as the original, but its deliveries
//! [prove](crate::store::delivered) nothing. Runtime sources need no record, because they are part of the store.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::SinkRef;
use crate::sources::Sources;

const VERSION: u32 = 1;

/// The row `m:addresses`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SinkAddresses {
    v: u32,
    /// By `SOURCE/SINK`.
    sinks: BTreeMap<String, SinkAddress>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct SinkAddress {
    /// The [destination](crate::ports::Sink::destination), and a digest of the whole URL and the headers, which may be secret.
    address: String,
    /// Earlier attempts went elsewhere. Unix milliseconds.
    since_ms: u64,
}

impl SinkAddresses {
    /// A row that is missing or unreadable has no addresses.
    pub(crate) fn decode(row: Option<&[u8]>) -> Self {
        match row.map(serde_json::from_slice) {
            Some(Ok(addresses @ Self { v: VERSION, .. })) => addresses,
            Some(_) | None => Self { v: VERSION, sinks: BTreeMap::new() },
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        // Strings and integers always serialize.
        serde_json::to_vec(self).unwrap_or_default()
    }

    /// Returns the record once the `configured` sinks are in use. Those that have moved have their address from `at_ms`.
    pub(crate) fn followed_by(&self, configured: &Sources, at_ms: u64) -> Self {
        let mut sinks = self.sinks.clone();
        for source in configured.iter() {
            for sink in SinkRef::all(source) {
                let Some(address) = address_of(sink) else { continue };
                let first = SinkAddress { address: address.clone(), since_ms: 0 };
                let known = sinks.entry(key(&source.id, &sink.id())).or_insert(first);
                if known.address != address {
                    *known = SinkAddress { address, since_ms: at_ms };
                }
            }
        }
        Self { v: VERSION, sinks }
    }

    /// Whether an attempt that began at `at_ms` went to the sink's latest address.
    pub(crate) fn is_latest_at(&self, source_id: &str, sink_id: &str, at_ms: u64) -> bool {
        self.sinks.get(&key(source_id, sink_id)).is_none_or(|sink| at_ms >= sink.since_ms)
    }

    /// Whether every sink of a source has had its latest address since `at_ms`.
    pub(crate) fn are_all_latest_at(&self, source_id: &str, at_ms: u64) -> bool {
        let prefix = key(source_id, "");
        !self.moved_after(at_ms).any(|sink| sink.starts_with(&prefix))
    }

    /// Returns each `SOURCE/SINK` that has had another address after `at_ms`.
    pub(crate) fn moved_after(&self, at_ms: u64) -> impl Iterator<Item = &str> {
        let moved = self.sinks.iter().filter(move |(_, sink)| sink.since_ms > at_ms);
        moved.map(|(key, _)| key.as_str())
    }
}

fn address_of(sink: SinkRef<'_>) -> Option<String> {
    let digest = sink.source.selector().address(sink.index).unwrap_or(0);
    Some(format!("{} {digest:04x}", sink.sink.destination()?))
}

fn key(source_id: &str, sink_id: &str) -> String {
    format!("{source_id}/{sink_id}")
}

#[cfg(test)]
#[test]
fn the_format_is_stable_and_an_attempt_before_a_move_does_not_count() {
    let golden = br#"{"v":1,"sinks":{"a/moved":{"address":"x:1 00ab","since_ms":5}}}"#;
    let stored = SinkAddresses::decode(Some(golden));
    assert_eq!(stored.encode(), golden);

    assert_eq!([4, 5].map(|at_ms| stored.is_latest_at("a", "moved", at_ms)), [false, true]);
    assert!(stored.is_latest_at("a", "of_the_api", 0));
    assert_eq!(["a", "b"].map(|source| stored.are_all_latest_at(source, 4)), [false, true]);
}
