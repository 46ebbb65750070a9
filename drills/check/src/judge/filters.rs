//! I1 and I2 for sources with filters: a hook reaches exactly the sinks that select it.
//!
//! The filters are stated twice: as configuration for the node, and as code for the check.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::{Evidence, Findings, Invariant, Moment, Violation, archive};
use crate::archive::Bucket;
use crate::ledger::{Delivery, Outcome, Request};
use crate::store::Store;

/// Returns the filter of each sink, for a source whose event type is the JSON field `type`.
#[must_use]
pub fn sink_filters() -> [Value; 2] {
    [
        json!({"event_type": {"prefix": "order."}}),
        json!({"all": [{"json.data.sum": {"gte": 100}}, {"not": {"event_type": "order.test"}}]}),
    ]
}

/// Returns the result of each of the [`sink_filters`]. Neither sink may get a body that is not JSON.
fn results(body: &[u8]) -> [bool; 2] {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let event_type = body["type"].as_str().unwrap_or_default();
    let is_large = body["data"]["sum"].as_i64().is_some_and(|sum| sum >= 100);
    [event_type.starts_with("order."), is_large && event_type != "order.test"]
}

/// A request to a source with the [`sink_filters`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FilteredRequest {
    pub request: Request,
    /// Whether each sink must get it.
    pub selected: [bool; 2],
    pub is_discarded: bool,
}

impl FilteredRequest {
    /// `discards` is whether the source has `unmatched: discard`.
    #[must_use]
    pub fn new(request: Request, body: &[u8], discards: bool) -> Self {
        let selected = results(body);
        let is_discarded = discards && selected == [false; 2];
        Self { request, selected, is_discarded }
    }
}

/// Returns every violation for these requests. The evidence has the deliveries to the first sink, which also serves other
/// sources, and `second` has those to the second.
#[must_use]
pub fn judge_filters(
    requests: &[FilteredRequest],
    evidence: &Evidence<'_>,
    second: &[Delivery],
    bucket: &Bucket,
) -> Vec<Violation> {
    let (store, mut findings) = (Store::decode(evidence.dump), Findings::default());
    let by_body: BTreeMap<_, _> = requests.iter().map(|it| (it.request.body, it)).collect();
    let stored = store.deliveries.keys().filter_map(|slot| {
        let hook = store.hooks.get(&slot.seq)?;
        Some((usize::from(slot.sink), &hook.id, hook.body, evidence.moment == Moment::Crash))
    });
    let received =
        evidence.deliveries.iter().map(|it| (0, it)).chain(second.iter().map(|it| (1, it)));
    let received = received.map(|(sink, it)| (sink, &it.id, it.body, it.accepted));
    let mut served = BTreeSet::new();
    for (sink, id, body, is_served) in stored.chain(received) {
        let is_wanted = by_body.get(&body).map_or(sink == 0, |it| {
            it.selected.get(sink) == Some(&true) && it.request.outcome != Outcome::Refused
        });
        if !is_wanted {
            let evidence =
                format!("hook {id} has a row or a delivery for sink {sink}, which must not get it");
            findings.add(Invariant::RefusedIsForgotten, evidence);
        }
        served.extend(is_served.then_some((sink, id, body)));
    }
    let archived = bucket.recent().flat_map(|(_, segment)| &segment.frames).map(|(_, hook)| hook);
    for hook in store.hooks.values().chain(archived) {
        if by_body.get(&hook.body).is_some_and(|it| it.is_discarded) {
            let evidence = format!("hook {} must be discarded, and is stored or archived", hook.id);
            findings.add(Invariant::RefusedIsForgotten, evidence);
        }
    }
    let kept = archive::kept(evidence.moment, &store, bucket);
    for FilteredRequest { request, selected, is_discarded, .. } in requests {
        let Outcome::Acked { id } = &request.outcome else { continue };
        for (sink, is_selected) in selected.iter().enumerate() {
            if *is_selected && !served.contains(&(sink, id, request.body)) {
                let evidence = format!("hook {id} was acked, and does not reach sink {sink}");
                findings.add(Invariant::AckedIsKept, evidence);
            }
        }
        if !is_discarded && !kept.contains(id) {
            findings
                .add(Invariant::AckedIsKept, format!("hook {id} was acked and is not archived"));
        }
    }
    findings.0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dump::Dump;
    use crate::judge::SeqHistory;
    use crate::ledger::Digest;

    #[test]
    fn a_missing_delivery_an_unwanted_one_and_a_missing_archive_are_reported() {
        let (order, other) = (r#"{"type":"order.paid"}"#, r#"{"type":"user.added"}"#);
        // The bucket is empty, so every hook that is not discarded counts once as I1.
        for (body, discards, received, expected) in [
            (other, true, [false, false], &[][..]),
            (other, false, [false, false], &["I1"]),
            (other, true, [true, true], &["I2", "I2"]),
            (order, true, [true, false], &["I1"]),
            (order, true, [false, true], &["I2", "I1", "I1"]),
            ("{", true, [true, false], &["I2"]),
        ] {
            let (id, digest) = ("a".to_owned(), Digest::of(body.as_bytes()));
            let delivery = Delivery { id: id.clone(), body: digest, attempt: 1, accepted: true };
            let [first, second] = received.map(|it| vec![delivery.clone(); it.into()]);
            let request =
                Request { source: "s".to_owned(), body: digest, outcome: Outcome::Acked { id } };
            let evidence = Evidence {
                requests: &[],
                deliveries: &first,
                dump: &Dump::default(),
                history: &SeqHistory::default(),
                moment: Moment::Drained,
            };
            let requests = [FilteredRequest::new(request, body.as_bytes(), discards)];
            let found = judge_filters(&requests, &evidence, &second, &Bucket::default());
            let codes: Vec<_> = found.iter().map(|found| found.invariant.code()).collect();
            assert_eq!(codes, expected, "{body} {received:?}");
        }
    }
}
