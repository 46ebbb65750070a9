//! I1, I2, I3 and I14 from the clients' and the sink's records alone, for drills that destroy the store or have several.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, Invariant, Violation};
use crate::ledger::{Delivery, Digest, Outcome, Request};

/// Returns every violation once all queues have drained. Each request must have a body of its own.
#[must_use]
pub fn judge_receipts(requests: &[Request], deliveries: &[Delivery]) -> Vec<Violation> {
    let mut seen: BTreeMap<Digest, BTreeSet<&str>> = BTreeMap::new();
    let mut accepted = BTreeSet::new();
    for delivery in deliveries {
        seen.entry(delivery.body).or_default().insert(&delivery.id);
        if delivery.accepted {
            accepted.insert((delivery.id.as_str(), delivery.body));
        }
    }
    let mut findings = Findings::default();
    for Request { body, outcome, .. } in requests {
        let ids = seen.remove(body).unwrap_or_default();
        match outcome {
            Outcome::Acked { id } if !accepted.contains(&(id.as_str(), *body)) => {
                findings.add(Invariant::AckedIsKept, format!("hook {id} was not delivered"));
            }
            Outcome::Refused | Outcome::Held if !ids.is_empty() => {
                let evidence = format!("a request that was not accepted arrived as {ids:?}");
                findings.add(Invariant::RefusedIsForgotten, evidence);
            }
            Outcome::Acked { .. } | Outcome::Unknown if ids.len() > 1 => {
                let evidence = format!("one request arrived as the hooks {ids:?}");
                findings.add(Invariant::UnknownIsOneOrNone, evidence);
            }
            Outcome::Acked { .. } | Outcome::Held | Outcome::Refused | Outcome::Unknown => {}
        }
    }
    for ids in seen.into_values() {
        findings.add(Invariant::BytesAreKept, format!("no client sent the body of {ids:?}"));
    }
    findings.0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_broken_promise_is_reported() {
        let acked = || Outcome::Acked { id: "a".to_owned() };
        for (outcome, received, expected) in [
            (acked(), &[("a", "sent", false), ("a", "sent", true)][..], &[][..]),
            (acked(), &[("a", "sent", false)], &["I1"]),
            (acked(), &[("a", "changed", true)], &["I1", "I14"]),
            (acked(), &[("a", "sent", true), ("b", "sent", true)], &["I3"]),
            (Outcome::Refused, &[], &[]),
            (Outcome::Refused, &[("a", "sent", false)], &["I2"]),
            (Outcome::Unknown, &[("a", "sent", true)], &[]),
        ] {
            let request = Request { source: "s".to_owned(), body: Digest::of(b"sent"), outcome };
            let delivery = |&(id, body, accepted): &(&str, &str, bool)| Delivery {
                id: id.to_owned(),
                body: Digest::of(body.as_bytes()),
                attempt: 1,
                accepted,
            };
            let deliveries: Vec<_> = received.iter().map(delivery).collect();
            let found = judge_receipts(&[request], &deliveries);
            let codes: Vec<_> = found.iter().map(|found| found.invariant.code()).collect();
            assert_eq!(codes, expected, "{received:?}");
        }
    }
}
