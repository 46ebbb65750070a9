//! The stored form of a hook that failed verification and was quarantined: a summary for listing, and its usual envelope.
//!
//! Both rows are written and deleted together. No counter tracks them: the quarantine's size is the sum of the summaries' sizes.

mod early;

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;

pub use self::early::EarlyHook;
use super::batch::Batch;
use super::cf::Cf;
use super::envelope::Envelope;
use super::etf::{EtfError, Reader, TermWriter};
use super::keys::{QuarantineKey, QuarantinePart};

/// The days for which a hook that got 401 stays, unless `quarantine.retention_days` is set.
pub const UNACKNOWLEDGED_DAYS: u64 = 30;

/// The maximum length in bytes of a stored reason rendered as text.
const MAX_REASON_BYTES: usize = 1_024;

/// Without the key `plausible`, a hook is plausible unless it has this reason.
const UNSIGNED: &str = "missing_signature";

/// The summary of a quarantined hook, without its size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub id: String,
    pub source_id: String,
    /// `None` is the tenant `default`.
    pub tenant_id: Option<String>,
    /// Unix milliseconds.
    pub received_at_ms: u64,
    /// The reason that verification failed. Written as an atom.
    pub reason: &'static str,
}

/// A summary as it was stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSummary {
    pub id: String,
    pub source_id: String,
    pub tenant_id: Option<String>,
    pub received_at_ms: u64,
    /// The reason as a formatted term, such as `:no_match`.
    pub reason: String,
    /// The hook's size in the quarantine. See [`Summary::encode`].
    pub size: u64,
}

/// The facts of a request that the summary of its hook records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestFacts {
    /// It looked like a provider's.
    pub is_plausible: bool,
    /// Its sender got a success, and so will not repeat it.
    pub is_acknowledged: bool,
}

impl RequestFacts {
    /// The facts of a summary that does not record them. A hook whose response is unknown may have been acknowledged.
    pub(crate) fn implied_by(reason: &str) -> Self {
        Self { is_plausible: reason != UNSIGNED, is_acknowledged: true }
    }
}

/// The key of a quarantined hook.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HeldKey {
    pub received_at_ms: u64,
    pub id: Vec<u8>,
}

impl HeldKey {
    pub fn of_hook(hook: &Envelope) -> Self {
        Self { received_at_ms: hook.received_at_ms, id: hook.id.as_str().as_bytes().to_vec() }
    }

    pub fn of(&self, part: QuarantinePart) -> Vec<u8> {
        QuarantineKey { part, received_at_ms: self.received_at_ms, id: &self.id }.encode()
    }

    /// Deletes both rows.
    pub fn delete(&self, batch: &mut Batch) {
        batch.delete(Cf::Quarantine, &self.of(QuarantinePart::Summary));
        batch.delete(Cf::Quarantine, &self.of(QuarantinePart::Body));
    }

    /// Writes both rows.
    pub fn put(&self, summary: &[u8], envelope: Bytes, batch: &mut Batch) {
        batch.put(Cf::Quarantine, &self.of(QuarantinePart::Summary), summary);
        batch.put_shared(Cf::Quarantine, &self.of(QuarantinePart::Body), envelope);
    }
}

/// The form of a cursor.
impl fmt::Display for HeldKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.received_at_ms, hex::encode(&self.id))
    }
}

impl FromStr for HeldKey {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (at_ms, id) = text.split_once('.').ok_or(())?;
        Ok(Self {
            received_at_ms: at_ms.parse().map_err(drop)?,
            id: hex::decode(id).map_err(drop)?,
        })
    }
}

impl Summary {
    pub fn of_hook(hook: &Envelope, reason: &'static str) -> Self {
        Self {
            id: hook.id.to_string(),
            source_id: hook.source_id.clone(),
            tenant_id: hook.tenant_id.clone(),
            received_at_ms: hook.received_at_ms,
            reason,
        }
    }

    pub fn key(&self) -> HeldKey {
        HeldKey { received_at_ms: self.received_at_ms, id: self.id.as_bytes().to_vec() }
    }

    /// Returns the encoded summary and the hook's size in the quarantine: the summary without its size field, plus
    /// `envelope_bytes`.
    pub fn encode(&self, envelope_bytes: usize) -> (Vec<u8>, u64) {
        self.encode_with(self.reason, envelope_bytes)
    }

    /// Like [`Self::encode`], with a reason that another process recorded.
    pub(crate) fn encode_with(&self, reason: &str, envelope_bytes: usize) -> (Vec<u8>, u64) {
        self.encode_judged(reason, RequestFacts::implied_by(reason), envelope_bytes)
    }

    /// Like [`Self::encode_with`], and records those of `facts` that the reason does not imply.
    pub fn encode_judged(
        &self,
        reason: &str,
        facts: RequestFacts,
        envelope_bytes: usize,
    ) -> (Vec<u8>, u64) {
        // The size does not count its own field, so the summary is first encoded without it.
        let size = self.write(reason, facts, None).len().saturating_add(envelope_bytes);
        let size = u64::try_from(size).unwrap_or(u64::MAX);
        (self.write(reason, facts, Some(size)), size)
    }

    fn write(&self, reason: &str, facts: RequestFacts, size: Option<u64>) -> Vec<u8> {
        const REQUIRED_KEYS: usize = 5;
        let RequestFacts { is_plausible, is_acknowledged } = facts;
        let has_plausible = is_plausible != RequestFacts::implied_by(reason).is_plausible;
        let optional_keys = usize::from(!is_acknowledged)
            + usize::from(has_plausible)
            + usize::from(size.is_some());

        let mut out = Vec::with_capacity(192);
        TermWriter::versioned(&mut out).map(REQUIRED_KEYS + optional_keys, |map| {
            if !is_acknowledged {
                map.key("acknowledged").bool(false);
            }
            map.key("id").text(&self.id);
            if has_plausible {
                map.key("plausible").bool(is_plausible);
            }
            map.key("reason").atom(reason);
            map.key("received_at").uint(self.received_at_ms);
            if let Some(size) = size {
                map.key("size").uint(size);
            }
            map.key("source_id").text(&self.source_id);
            map.key("tenant_id").optional_text(self.tenant_id.as_deref());
        });
        out
    }
}

impl StoredSummary {
    /// Reads a stored summary; keys this release does not know are dropped.
    ///
    /// # Errors
    /// The bytes are not a valid summary.
    pub fn decode(value: &[u8]) -> Result<Self, EtfError> {
        Self::decode_judged(value).map(|(summary, _)| summary)
    }

    /// Like [`Self::decode`], and returns the facts of the hook's request.
    pub fn decode_judged(value: &[u8]) -> Result<(Self, RequestFacts), EtfError> {
        let mut id = None;
        let mut source_id = None;
        let mut tenant_id = None;
        let mut received_at_ms = None;
        let mut reason = None;
        let mut size = None;
        let mut plausible = None;
        let mut acknowledged = None;

        let mut reader = Reader::versioned(value)?;
        reader.map(|key, value| {
            match key.as_atom() {
                Some("acknowledged") => acknowledged = Some(value.bool()?),
                Some("id") => id = Some(value.text()?.to_owned()),
                Some("plausible") => plausible = Some(value.bool()?),
                Some("reason") => reason = Some(value.term()?.text(MAX_REASON_BYTES)),
                Some("received_at") => received_at_ms = Some(value.uint()?),
                Some("size") => size = Some(value.uint()?),
                Some("source_id") => source_id = Some(value.text()?.to_owned()),
                Some("tenant_id") => tenant_id = value.optional_text()?.map(str::to_owned),
                Some(_) | None => value.skip()?,
            }
            Ok::<_, EtfError>(())
        })?;
        reader.end()?;

        let missing = EtfError::MissingKey;
        let summary = Self {
            id: id.ok_or(missing("id"))?,
            source_id: source_id.ok_or(missing("source_id"))?,
            tenant_id,
            received_at_ms: received_at_ms.ok_or(missing("received_at"))?,
            reason: reason.ok_or(missing("reason"))?,
            size: size.ok_or(missing("size"))?,
        };

        // The formatted atom starts with a colon.
        let implied =
            RequestFacts::implied_by(summary.reason.strip_prefix(':').unwrap_or_default());
        let facts = RequestFacts {
            is_plausible: plausible.unwrap_or(implied.is_plausible),
            is_acknowledged: acknowledged.unwrap_or(implied.is_acknowledged),
        };
        Ok((summary, facts))
    }
}

/// Whether a summary's size field equals the size of the rest of the summary plus `envelope_bytes`.
pub(crate) fn says_its_size(value: &[u8], envelope_bytes: usize) -> bool {
    let Ok(summary) = StoredSummary::decode(value) else { return false };

    let mut size_field = Vec::new();
    let mut writer = TermWriter::bare(&mut size_field);
    writer.atom("size");
    writer.uint(summary.size);

    let actual = value.len().saturating_sub(size_field.len()).saturating_add(envelope_bytes);
    u64::try_from(actual) == Ok(summary.size)
}

/// Returns a hook's size in the quarantine: the summary's size field, or the summary's own length if it is unreadable.
pub fn size_of(value: &[u8]) -> u64 {
    match StoredSummary::decode(value) {
        Ok(summary) => summary.size,
        Err(_) => u64::try_from(value.len()).unwrap_or(u64::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::etf::Term;

    fn summary() -> Summary {
        Summary {
            id: "01890a5d-ac96-774b-bcce-b302099a8057".to_owned(),
            source_id: "github".to_owned(),
            tenant_id: Some("acme".to_owned()),
            received_at_ms: 1_688_169_000_086,
            reason: "no_match",
        }
    }

    #[test]
    fn a_summary_comes_back_and_its_size_is_that_of_the_rest_and_the_envelope() {
        for tenant_id in [None, Some("acme".to_owned())] {
            let summary = Summary { tenant_id: tenant_id.clone(), ..summary() };
            let (stored, size) = summary.encode(1_000);
            let facts = RequestFacts::implied_by(summary.reason);
            assert_eq!(size, 1_000 + summary.write(summary.reason, facts, None).len() as u64);
            let expected = StoredSummary {
                id: summary.id.clone(),
                source_id: "github".to_owned(),
                tenant_id,
                received_at_ms: 1_688_169_000_086,
                reason: ":no_match".to_owned(),
                size,
            };
            assert_eq!(StoredSummary::decode(&stored), Ok(expected));
            assert_eq!(size_of(&stored), size);
            assert!(says_its_size(&stored, 1_000) && !says_its_size(&stored, 999));
        }
    }

    #[test]
    fn the_reason_of_another_node_may_be_any_term_and_keys_come_in_any_order() {
        let mut stored = Vec::new();
        TermWriter::versioned(&mut stored).map(7, |map| {
            map.key("id").text("x");
            map.key("more").nil();
            map.key("reason").list([1, 2].into_iter(), |writer, n| writer.int(n));
            map.key("received_at").uint(7);
            map.key("size").uint(9);
            map.key("source_id").text("s");
            map.key("tenant_id").nil();
        });
        let read = StoredSummary::decode(&stored).unwrap();
        assert_eq!((read.reason.as_str(), read.size, read.tenant_id), ("[1, 2]", 9, None));
    }

    #[test]
    fn plausibility_is_an_additional_key_unless_the_reason_implies_it() {
        for (reason, implied, golden) in [
            ("no_match", true, &b"\x77\x09plausible\x77\x05false"[..]),
            (UNSIGNED, false, b"\x77\x09plausible\x77\x04true"),
        ] {
            let facts = |is_plausible| RequestFacts { is_plausible, is_acknowledged: true };
            let encode = |is_plausible| summary().encode_judged(reason, facts(is_plausible), 9).0;
            let [same, other] = [implied, !implied].map(encode);
            let (old, _) = summary().encode_with(reason, 9);
            assert!(old == same && says_its_size(&other, 9));
            assert!(other.windows(golden.len()).any(|it| it == golden));
            let read = [old, other].map(|it| StoredSummary::decode_judged(&it).unwrap().1);
            assert_eq!(read, [implied, !implied].map(facts));
        }
    }

    #[test]
    fn a_hook_is_acknowledged_unless_an_additional_key_denies_it() {
        let facts = RequestFacts { is_plausible: true, is_acknowledged: false };
        let (rejected, _) = summary().encode_judged("no_match", facts, 9);
        assert!(rejected.starts_with(b"\x83\x74\0\0\0\x07\x77\x0cacknowledged\x77\x05false"));
        assert!(says_its_size(&rejected, 9));

        let read = [summary().encode(9).0, rejected];
        let read = read.map(|it| StoredSummary::decode_judged(&it).unwrap().1.is_acknowledged);
        assert_eq!(read, [true, false]);
    }

    #[test]
    fn damage_is_an_error_and_still_takes_room() {
        let (stored, _) = summary().encode(0);
        for cut in 0..stored.len() {
            assert!(StoredSummary::decode(&stored[..cut]).is_err(), "{cut}");
        }
        assert_eq!(size_of(b"rot"), 3);
        assert!(Term::decode(&stored).is_ok());
    }
}
