//! Pull queues: their names and limits, the place of their deliveries in the index, and receipts.
//!
//! A pull queue has no rows of its own. A delivery that waits for a consumer has an ordinary due key, at a time that never
//! comes and that identifies the queue. The index therefore lists a queue's rows by tenant and seq, and the active markers of
//! that time list its tenants. A release without pull queues takes the time for a clock error, and makes the rows due.

use std::fmt;
use std::ops::Range;

use super::delivery::DeliveryRow;
use super::ids::{HookId, Seq, TenantOrd};
use super::keys::{ActiveKey, DeliveryKey, DueKey};
use crate::model::digest::sha256;
pub use crate::model::keys::meta::META_RECEIPTS;

/// The module atom that delivery rows store for a `pull` sink.
pub const PULL_MODULE: &str = "Elixir.Ankusa.Sink.Pull";

/// The longest wait of a request for messages.
pub const MAX_WAIT_MS: u64 = 20_000;
/// The most messages in one response.
pub const MAX_MESSAGES: usize = 100;
/// The size of a response with more than one message.
pub const MAX_RESPONSE_BYTES: usize = 32 << 20;
/// The longest lease, with its extensions.
pub const MAX_LEASE_MS: u64 = 12 * 3_600_000;
/// The most leases of one queue.
pub const MAX_LEASES: usize = 10_000;
/// The most requests that wait for messages, in all queues.
pub const MAX_WAITING: usize = 1_024;

/// The settings of a pull sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PullPolicy {
    /// The length of a lease, unless its request has another.
    pub visibility_timeout_ms: u64,
    /// A message that has waited this long since its arrival or its last backoff is deleted.
    pub expire_after_ms: Option<u64>,
}

/// `<source>/<sink>`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct QueueName {
    pub source_id: String,
    pub sink: String,
}

impl QueueName {
    pub fn parse(text: &str) -> Option<Self> {
        let (source_id, sink) = text.split_once('/')?;
        if source_id.is_empty() || sink.is_empty() || sink.contains('/') {
            return None;
        }
        Some(Self { source_id: source_id.to_owned(), sink: sink.to_owned() })
    }

    pub fn id(&self) -> QueueId {
        QueueId::of(&self.source_id, &self.sink)
    }
}

impl fmt::Display for QueueName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.source_id, self.sink)
    }
}

/// The second in which the rows of a queue are due: 2^52, plus the first 52 bits of the SHA-256 of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId(u64);

impl QueueId {
    const HASH_BITS: u32 = 52;
    const FIRST: u64 = 1 << Self::HASH_BITS;

    pub fn of(source_id: &str, sink: &str) -> Self {
        let digest = sha256([source_id, sink].join("/"));
        let start = digest.first_chunk().copied().map_or(0, u64::from_be_bytes);
        Self(Self::FIRST + (start >> (u64::BITS - Self::HASH_BITS)))
    }

    /// Returns the queue that a second stands for, unless it is a real time.
    pub fn of_second(second: u64) -> Option<Self> {
        (Self::FIRST..Self::FIRST * 2).contains(&second).then_some(Self(second))
    }

    /// The inverse of [`Self::of_second`].
    pub const fn second(self) -> u64 {
        self.0
    }

    /// Returns the queue in which a row waits, if it does.
    pub fn of_due(key: &DueKey) -> Option<Self> {
        Self::of_second(key.active().second)
    }

    /// The markers of all queues. Those of real times precede them.
    pub fn markers() -> Range<Vec<u8>> {
        ActiveKey::after(Self::FIRST - 1)
    }

    pub const fn marker(self, tenant: TenantOrd) -> ActiveKey {
        ActiveKey { second: self.0, tenant }
    }

    pub const fn due(self, tenant: TenantOrd, DeliveryKey { seq, sink }: DeliveryKey) -> DueKey {
        DueKey { tenant, at_ms: self.0 * 1_000, seq, sink }
    }
}

/// Names one lease of one delivery. The hook's id is random, so only a consumer of the hook, or its sender, can know it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The value of [`META_RECEIPTS`].
    pub store: u64,
    pub queue: QueueId,
    pub row: DeliveryKey,
    /// See [`Self::lease_number`].
    pub lease: u32,
    pub hook: HookId,
}

impl Receipt {
    const MAX_BYTES: usize = 128;

    /// Distinguishes the leases of a row: the attempt, from 1, plus a hash of the replay job that restarted the attempts.
    pub fn lease_number(row: &DeliveryRow) -> u32 {
        let replay_hash = match &row.replay {
            Some(replay_id) => {
                sha256(replay_id).first_chunk().copied().map_or(0, u32::from_be_bytes)
            }
            None => 0,
        };
        replay_hash.wrapping_add(row.attempts).wrapping_add(1)
    }

    /// Accepts only the text that `Display` writes.
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() > Self::MAX_BYTES {
            return None;
        }

        // The first part is the version.
        let mut parts = text.split('.').skip(1);
        let mut next_number = || u64::from_str_radix(parts.next()?, 16).ok();
        let store = next_number()?;
        let queue = QueueId::of_second(next_number()?)?;
        let seq = Seq(next_number()?);
        let sink = next_number()?.try_into().ok()?;
        let lease = next_number()?.try_into().ok()?;
        let hook = HookId::parse(parts.next()?)?;
        let receipt = Self { store, queue, row: DeliveryKey { seq, sink }, lease, hook };

        // Writing it again rejects another version, further parts and other spellings of a number.
        if receipt.to_string() == text { Some(receipt) } else { None }
    }
}

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { store, queue: QueueId(queue), row, lease, hook } = self;
        write!(f, "1.{store:x}.{queue:x}.{:x}.{:x}.{lease:x}.{hook}", row.seq.0, row.sink)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RECEIPT: &str = "1.ab.1a003b1189d601.7.1.c.01890eb6-ac96-7000-8000-000000001234";

    #[test]
    fn a_waiting_row_and_its_receipt_have_their_golden_bytes() {
        let queue = QueueName::parse("github/builds").unwrap().id();
        let row = DeliveryKey { seq: Seq(7), sink: 1 };
        let due = queue.due(TenantOrd(2), row);
        assert_eq!(hex::encode(due.encode()), "44000000026590e6bc826bf3e800000000000000070001");
        assert!(QueueId::markers().contains(&due.active().encode().to_vec()));
        assert_eq!(QueueId::of_due(&due), Some(queue));
        assert_eq!(QueueId::of_due(&DueKey { at_ms: 1 << 48, ..due }), None);

        let hook = HookId::parse("01890eb6-ac96-7000-8000-000000001234").unwrap();
        let receipt = Receipt { store: 0xab, queue, row, lease: 12, hook };
        assert_eq!((&*receipt.to_string(), Receipt::parse(RECEIPT)), (RECEIPT, Some(receipt)));
    }

    #[test]
    fn a_changed_receipt_is_rejected() {
        for (old, new) in [("1.ab", "2.ab"), (".ab", ".+ab"), (".7.1", ".7.10000"), ("34", "34.")] {
            assert_eq!(Receipt::parse(&RECEIPT.replace(old, new)), None, "{new}");
        }
    }
}
