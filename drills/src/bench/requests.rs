//! The requests of every load: GitHub-style webhooks in a server's protocol, built before the measurement starts.

use std::cell::Cell;

use ankusa_drills_replay::Rng;

use super::protocol::Protocol;

/// The source the requests go to.
pub(in crate::bench) const SOURCE: &str = "github";

/// The number of distinct bodies: enough that consecutive requests differ, and few enough to stay in the CPU cache.
const DIFFERENT: u64 = 256;

/// The default size of a body.
pub(super) const BODY_BYTES: usize = 1024;

/// The number of hex digits that vary between event ids.
pub(in crate::bench) const EVENT_DIGITS: usize = 12;

/// The constant prefix of an event id.
pub(in crate::bench) const EVENT_PREFIX: &str = "72d3162e-cc78-11e3-81ab-";

/// Requests in wire format.
#[derive(Debug)]
pub(super) struct Requests {
    protocol: Protocol,
    wire: Vec<Vec<u8>>,
    /// The offset of the event digits, which is the same in every request.
    event_at: usize,
    /// The next unused event number. If a later load reused events, the node would ack them as duplicates and commit
    /// nothing.
    next: Cell<u64>,
    /// The number of requests after which a load ends early.
    limit: u64,
    acked: Cell<u64>,
}

impl Requests {
    /// Builds signed webhooks of [`BODY_BYTES`], without a limit.
    pub(super) fn new() -> Self {
        Self::of(Protocol::Webhook, BODY_BYTES, u64::MAX)
    }

    /// Builds the requests. The bodies are deterministic, and the same in every protocol. A load ends early once it has sent
    /// `limit_bytes` of bodies.
    pub(super) fn of(protocol: Protocol, body_bytes: usize, limit_bytes: u64) -> Self {
        let event = format!("{EVENT_PREFIX}{:0EVENT_DIGITS$}", 0);
        let request = |number| protocol.request(&event, &sized_body(number, body_bytes));
        let wire: Vec<Vec<u8>> = (0..DIFFERENT).map(request).collect();
        let first = wire.first().map_or(&[][..], Vec::as_slice);
        let prefix = EVENT_PREFIX.as_bytes();
        let event_at = first.windows(prefix.len()).position(|bytes| bytes == prefix);
        let event_at = event_at.map_or(usize::MAX - EVENT_DIGITS, |at| at + prefix.len());
        let limit = limit_bytes / body_bytes as u64;
        Self { protocol, wire, event_at, next: Cell::new(0), limit, acked: Cell::new(0) }
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Writes the start of the next request to `into` and returns the rest, so that the body is not copied. Bodies repeat,
    /// but event ids are unique across all callers.
    pub(super) fn write(&self, into: &mut Vec<u8>) -> &[u8] {
        let number = self.next.replace(self.next.get() + 1);
        let at = usize::try_from(number % DIFFERENT).unwrap_or_default();
        let wire = self.wire.get(at).map_or(&[][..], Vec::as_slice);
        into.clear();
        into.extend_from_slice(wire.get(..self.event_at).unwrap_or_default());
        into.extend_from_slice(&event(number));
        wire.get(self.event_at + EVENT_DIGITS..).unwrap_or_default()
    }

    pub(super) fn is_over_limit(&self) -> bool {
        self.next.get() >= self.limit
    }

    pub(super) fn count_ack(&self) {
        self.acked.set(self.acked.get() + 1);
    }

    /// The number of acks so far, including those outside a load's measured interval.
    pub(super) fn acked(&self) -> u64 {
        self.acked.get()
    }
}

impl Default for Requests {
    fn default() -> Self {
        Self::new()
    }
}

/// Returns an event's digits. Consecutive events are far apart, like random ids.
pub(in crate::bench) fn event(number: u64) -> [u8; EVENT_DIGITS] {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let mut left = number.wrapping_mul(0x9e37_79b9_7f4b) & 0xffff_ffff_ffff;
    [(); EVENT_DIGITS].map(|()| {
        let digit = usize::try_from(left & 15).unwrap_or_default();
        left >>= 4;
        DIGITS.get(digit).copied().unwrap_or(b'0')
    })
}

/// Builds a body of [`BODY_BYTES`].
pub(super) fn body(number: u64) -> Vec<u8> {
    sized_body(number, BODY_BYTES)
}

/// Builds exactly `bytes` bytes (at least 1 KiB) of push-like JSON with names and hashes, so that it compresses
/// realistically.
fn sized_body(number: u64, bytes: usize) -> Vec<u8> {
    let mut rng = Rng::new(number);
    let mut text = format!("{{\"ref\":\"refs/heads/main\",\"number\":{number},\"commits\":[");
    while text.len() < bytes - 200 {
        let [one, two, three] = [rng.draw(), rng.draw(), rng.below(1 << 32)];
        text.push_str(&format!(
            "{{\"id\":\"{one:016x}{two:016x}{three:08x}\",\"message\":\"change {}\",\"distinct\":true}},",
            rng.below(10_000)
        ));
    }
    text.push_str("{}],\"pad\":\"");
    let end = "\"}";
    while text.len() < bytes - end.len() {
        text.push(if rng.coin() { 'a' } else { 'b' });
    }
    text.push_str(end);
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_body_is_json_of_the_same_length_and_none_like_another() {
        let bodies: std::collections::BTreeSet<Vec<u8>> = (0..DIFFERENT).map(body).collect();
        assert_eq!(bodies.len(), 256);
        for body in &bodies {
            assert_eq!(body.len(), BODY_BYTES);
            serde_json::from_slice::<serde_json::Value>(body).unwrap();
        }
        assert_eq!(body(3), body(3));
    }

    #[test]
    fn every_protocol_sends_the_same_body_and_event_up_to_the_limit() {
        let body = sized_body(1, 16_384);
        assert_eq!(body.len(), 16_384);
        let event = [EVENT_PREFIX.as_bytes(), &event(1)].concat();
        for protocol in [Protocol::Webhook, Protocol::Restate, Protocol::Redis, Protocol::Postgres]
        {
            let (requests, mut bytes) = (Requests::of(protocol, 16_384, 32_768), Vec::new());
            requests.write(&mut bytes);
            assert!(!requests.is_over_limit());
            let rest = requests.write(&mut bytes);
            assert!(requests.is_over_limit());
            bytes.extend(rest);
            assert!(bytes == protocol.request(std::str::from_utf8(&event).unwrap(), &body));
        }
    }

    #[test]
    fn bodies_repeat_and_events_do_not() {
        let requests = Requests::new();
        let next = || {
            let mut bytes = Vec::new();
            let rest = requests.write(&mut bytes);
            bytes.extend(rest);
            let text = String::from_utf8(bytes).unwrap();
            assert!(text.starts_with("POST /webhooks/github HTTP/1.1\r\nHost: "));
            let (before, rest) = text.split_once(EVENT_PREFIX).unwrap();
            let (event, after) = rest.split_at(EVENT_DIGITS);
            (event.to_owned(), format!("{before}{after}"))
        };
        let (events, rests): (std::collections::BTreeSet<_>, Vec<_>) =
            (0..10_000).map(|_| next()).unzip();
        assert_eq!(events.len(), 10_000);
        let again = usize::try_from(DIFFERENT).unwrap();
        assert_eq!(rests[1], rests[1 + again]);
        assert_ne!(rests[1], rests[2]);
    }
}
