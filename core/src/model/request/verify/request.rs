//! A borrowed view of a request, with header lookups that avoid copying.

use std::borrow::Cow;

use bytes::Bytes;

use super::super::peer_identity::PeerIdentity;
use crate::model::envelope::Envelope;

/// A request as it arrived.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a, N, V> {
    /// In upper case.
    pub method: &'a str,
    /// Without the query, as received.
    pub path: &'a str,
    /// Without the question mark, as received.
    pub query: Option<&'a str>,
    /// In received order, including repeats. Names may be in any case.
    pub headers: &'a [(N, V)],
    /// The bytes received.
    pub body: &'a [u8],
    /// The client's identity from its certificate, which the listener has verified.
    pub peer: Option<&'a PeerIdentity>,
}

impl<'a> Request<'a, Bytes, Bytes> {
    /// Returns the request of a hook, as far as it was stored.
    pub fn of_stored(hook: &'a Envelope) -> Self {
        let Envelope { method, path, query, headers, body, .. } = hook;
        Self { method, path, query: query.as_deref(), headers, body, peer: None }
    }
}

impl<'a, N: AsRef<[u8]>, V: AsRef<[u8]>> Request<'a, N, V> {
    /// Every value of a header, in order.
    pub(super) fn values(&self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        let named = move |key: &N| key.as_ref().eq_ignore_ascii_case(name.as_bytes());
        self.headers.iter().filter(move |(key, _)| named(key)).map(|(_, value)| value.as_ref())
    }

    /// The first value of a header.
    pub(super) fn value(&self, name: &'a str) -> Option<&'a [u8]> {
        self.values(name).next()
    }

    /// Returns all values of a header, joined. A repeated header is equivalent to a comma-separated one (RFC 9110, section
    /// 5.3), and may have been split in transit. `separator` is the scheme's equivalent of the comma.
    pub(super) fn joined(&self, name: &'a str, separator: u8) -> Option<Cow<'a, [u8]>> {
        let mut values = self.values(name);
        let mut line = Cow::Borrowed(values.next()?);
        for value in values {
            let line = line.to_mut();
            line.push(separator);
            line.extend_from_slice(value);
        }
        Some(line)
    }
}

/// A list of up to `N` slices that needs no heap allocation.
pub(super) struct SliceList<'a, const N: usize> {
    slices: [&'a [u8]; N],
    len: usize,
}

impl<'a, const N: usize> SliceList<'a, N> {
    pub(super) const fn new() -> Self {
        Self { slices: [&[]; N], len: 0 }
    }

    /// Appends a slice. Returns false if the list is full.
    pub(super) fn push(&mut self, slice: &'a [u8]) -> bool {
        let Some(slot) = self.slices.get_mut(self.len) else { return false };
        *slot = slice;
        self.len += 1;
        true
    }

    pub(super) fn as_slice(&self) -> &[&'a [u8]] {
        self.slices.get(..self.len).unwrap_or_default()
    }
}
