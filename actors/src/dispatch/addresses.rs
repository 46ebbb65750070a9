//! Records where the configured sinks deliver, and since when, so that a backup shows which worker its history refers to.
//!
//! A staging copy that has taken over has the same sink ids as the original, but its deliveries
//! [prove](crate::store::delivered) nothing. Runtime sources need no record, because they are part of the store, but the
//! destinations that they refer to are not. Any runtime source may have used any destination.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::SinkRef;
use crate::model::ids::is_name;
use crate::model::pause::PauseKey;
use crate::sources::Sources;

const VERSION: u32 = 1;

/// Takes the place of the source id in the key of a destination.
const DESTINATIONS: &str = PauseKey::DESTINATIONS;

/// The row `m:addresses`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SinkAddresses {
    v: u32,
    /// By `SOURCE/SINK`, or `*/DESTINATION`.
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
        // A destination that is missing has no address, so no earlier attempt is known to have gone there.
        let destinations = key(DESTINATIONS, "");
        let recorded = self.sinks.keys().filter(|key| key.starts_with(&destinations));
        let mut current: BTreeMap<_, _> =
            recorded.map(|key| (key.clone(), String::new())).collect();
        for (name, destination) in &configured.destinations {
            let address = address(destination.server.as_deref(), destination.digest);
            current.extend(address.map(|address| (key(DESTINATIONS, name), address)));
        }
        for sink in configured.iter().flat_map(|source| SinkRef::all(source)) {
            let digest = sink.source.selector().address(sink.index).unwrap_or(0);
            let address = address(sink.sink.destination(), digest);
            current.extend(address.map(|address| (key(&sink.source.id, &sink.id()), address)));
        }

        let mut sinks = self.sinks.clone();
        for (key, address) in current {
            let known =
                sinks.entry(key).or_insert(SinkAddress { address: address.clone(), since_ms: 0 });
            if known.address != address {
                *known = SinkAddress { address, since_ms: at_ms };
            }
        }
        Self { v: VERSION, sinks }
    }

    /// Whether an attempt that began at `at_ms` went to the sink's latest address.
    pub(crate) fn is_latest_at(&self, source_id: &str, sink_id: &str, at_ms: u64) -> bool {
        if !is_name(source_id) {
            return self.are_all_latest_at(source_id, at_ms);
        }
        self.sinks.get(&key(source_id, sink_id)).is_none_or(|sink| at_ms >= sink.since_ms)
    }

    /// Whether every sink of a source has had its latest address since `at_ms`.
    pub(crate) fn are_all_latest_at(&self, source_id: &str, at_ms: u64) -> bool {
        // Only the id of a runtime source is not a name.
        let prefix = key(if is_name(source_id) { source_id } else { DESTINATIONS }, "");
        let from_prefix = self.sinks.range(prefix.clone()..);
        let mut sinks = from_prefix.take_while(|(key, _)| key.starts_with(&prefix));
        sinks.all(|(_, sink)| at_ms >= sink.since_ms)
    }

    /// Returns each `SOURCE/SINK` that has had another address after `at_ms`.
    pub(crate) fn moved_after(&self, at_ms: u64) -> impl Iterator<Item = &str> {
        let moved = self.sinks.iter().filter(move |(_, sink)| sink.since_ms > at_ms);
        moved.map(|(key, _)| key.as_str())
    }
}

fn address(server: Option<&str>, digest: u16) -> Option<String> {
    Some(format!("{} {digest:04x}", server?))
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

#[cfg(test)]
#[test]
fn an_attempt_of_a_runtime_source_counts_only_while_every_destination_keeps_its_address() {
    let with_app = |server: &str| {
        let server = Some(server.to_owned());
        let app = crate::sources::DestinationAddress { kind: "http", server, digest: 1 };
        let mut configured = Sources::default();
        configured.destinations.insert("app".to_owned(), app);
        configured
    };
    let of_staging = SinkAddresses::decode(None).followed_by(&with_app("staging:443"), 5);

    for (restoring, counts) in [
        (with_app("staging:443"), true),
        (with_app("prod:443"), false),
        (Sources::default(), false),
    ] {
        let addresses = of_staging.followed_by(&restoring, u64::MAX);
        assert_eq!(addresses.is_latest_at("acme.in", "worker", 9), counts);
        assert!(addresses.is_latest_at("of_the_file", "worker", 9));
    }
}
