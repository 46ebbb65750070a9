//! The sources with filters, their hooks, and the sinks that each hook must reach. The latter are listed by hand, so they
//! do not depend on the code under test.

use ankusa_actors::edge::RequestHead;
use ankusa_actors::model::dedupe::DedupeSpec;
use ankusa_actors::sources::Source;
use serde_json::json;

use super::judge::{LANE_HEADER, LASTING_TTL_MS};
use crate::common::filtering;

/// No plan limits this tenant, and only a plan with pull sinks purges it.
pub const TENANT: &str = "cyan";

const KEY_HEADER: &str = "key";

/// The end of a body, and the sinks that get it. Sink 1 is ordered.
const CASES: [(&str, &[usize]); 7] = [
    (r#""type":"a.x","sum":10}"#, &[0, 1]),
    (r#""type":"b.x","sum":9}"#, &[]),
    (r#""type":"a.y"}"#, &[1]),
    (r#""type":"a.z","sum":11}"#, &[0, 1]),
    (r#""sum":100}"#, &[0]),
    (r#""type":null}"#, &[]),
    (r#""type":"a.x","sum":-10}"#, &[1]),
];

/// Adds the filters to a source with two sinks.
pub fn source(discards: bool, source: Source) -> Source {
    let filters = [json!({"json.sum": {"gte": 10}}), json!({"event_type": {"prefix": "a."}})];
    let dedupe = json!({"header": KEY_HEADER, "ttl_seconds": LASTING_TTL_MS / 1_000});
    let dedupe: DedupeSpec = serde_json::from_value(dedupe).unwrap();
    Source {
        id: unmatched(discards).to_owned(),
        tenant: TENANT.to_owned(),
        answers: filtering(&filters, unmatched(discards)),
        dedupe: Some(dedupe.build().unwrap().per_endpoint(false)),
        ..source
    }
}

/// The source's `unmatched`, which is also its id.
pub const fn unmatched(discards: bool) -> &'static str {
    if discards { "discard" } else { "archive" }
}

/// A hook for one of these sources.
#[derive(Clone, Debug)]
pub struct FilteredHook {
    pub body: String,
    pub selected: &'static [usize],
    pub discards: bool,
    pub key: Option<u64>,
    lane: usize,
}

impl FilteredHook {
    pub fn new(number: usize, discards: bool, key: Option<u64>) -> Self {
        let (end, selected) = CASES[number % CASES.len()];
        Self { body: format!(r#"{{"n":{number},{end}"#), selected, discards, key, lane: number % 2 }
    }

    pub const fn is_discarded(&self) -> bool {
        self.discards && self.selected.is_empty()
    }

    /// The name under which its ack is counted.
    pub fn result(&self) -> &'static str {
        match self.selected {
            [] if self.discards => "discarded",
            [] => "unmatched",
            _ => "selected",
        }
    }

    pub fn head(&self) -> RequestHead {
        let mut headers = vec![(LANE_HEADER.into(), self.lane.to_string().into())];
        headers.extend(self.key.map(|key| (KEY_HEADER.into(), key.to_string().into())));
        RequestHead {
            method: "POST".to_owned(),
            path: format!("/webhooks/{}", unmatched(self.discards)),
            headers,
            content_length: None,
            remote: None,
            peer: None,
            query: None,
        }
    }
}
