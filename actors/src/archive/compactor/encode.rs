//! Reads stored hooks into a segment and its index. It waits for the disk and is CPU-bound, so it runs off the runtime.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::backlog::Obligation;
use super::recent::HookCopy;
use crate::model::archive::{Codec, Codecs, Day, Index, Location, Raw, Segment, SegmentWriter};
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::HookKey;
use crate::ports::{KvError, Moment};
use crate::store::damage::read_each;
use crate::store::scan;

/// The average size of one read. It is small so that hooks are still in the CPU's cache when they are copied.
const CHUNK_BYTES: usize = 512 << 10;

pub(super) struct EncodedSegment {
    pub(super) first: Seq,
    pub(super) last: Seq,
    pub(super) seqs: BTreeSet<Seq>,
    /// The day of the oldest hook.
    pub(super) day: Day,
    pub(super) segment: Bytes,
    pub(super) sha256: String,
    pub(super) index: Index,
    pub(super) index_object: Vec<u8>,
}

/// The reason for a hook whose row fails the store's checksum.
const CORRUPT: &str = "corrupt";

/// A hook that is missing, corrupt or undecodable.
pub(super) struct UnreadableHook {
    pub(super) seq: Seq,
    pub(super) reason: &'static str,
}

impl UnreadableHook {
    pub(super) fn is_corrupt(&self) -> bool {
        self.reason == CORRUPT
    }
}

pub(super) enum EncodeOutcome {
    Segment(EncodedSegment),
    /// There is no segment until the obligations of these hooks are dropped.
    Unreadable(Vec<UnreadableHook>),
    /// The codec does not decode its own frames, so a segment would lose these hooks.
    FaultyCodec,
    /// There were no obligations.
    Empty,
}

/// Encodes the longest prefix of `pending` that was received within two consecutive days, which is as far as a day scan
/// searches. Equal hooks give equal bytes. It needs no snapshot, because a hook with an obligation never changes.
/// Only the hooks that are not in `copies` are read.
pub(super) fn encode(
    store: &dyn Moment,
    pending: &[Obligation],
    copies: &[HookCopy],
    codecs: &Codecs,
) -> Result<EncodeOutcome, KvError> {
    let bytes: usize = pending.iter().map(|(_, value)| value.size as usize).sum();
    let chunk_hooks = (pending.len() * CHUNK_BYTES / bytes.max(1)).max(1);
    let mut writer = SegmentWriter::with_codecs(codecs.clone(), pending.len(), bytes);
    let mut entries = Vec::with_capacity(pending.len());
    let mut unreadable = Vec::new();
    // The segment becomes the only copy of these hooks, so the work of a program's own codec is read back first.
    let mut payloads = (codecs.written().id() != Raw.id()).then(Vec::new);
    // The oldest and the newest day so far.
    let mut days: Option<(Day, Day)> = None;

    'hooks: for chunk in pending.chunks(chunk_hooks) {
        for (&(seq, _), value) in chunk.iter().zip(values_of(store, chunk, copies)?) {
            let (id, value) = match identify(value) {
                Ok(hook) => hook,
                Err(reason) => {
                    unreadable.push(UnreadableHook { seq, reason });
                    continue;
                }
            };

            let day = Day::of_ms(id.at_ms());
            let (oldest, newest) = match days {
                Some((oldest, newest)) => (oldest.min(day), newest.max(day)),
                None => (day, day),
            };
            let spans_too_many_days = newest.previous() > oldest;
            if spans_too_many_days {
                break 'hooks;
            }
            days = Some((oldest, newest));

            let (offset, length) = writer.push(&value);
            entries.push((id.as_str().to_owned(), Location { offset, length, seq }));
            if let Some(payloads) = &mut payloads {
                payloads.push(value);
            }
        }
    }
    if !unreadable.is_empty() {
        return Ok(EncodeOutcome::Unreadable(unreadable));
    }

    let seqs: BTreeSet<Seq> = entries.iter().map(|(_, location)| location.seq).collect();
    let (Some(&first), Some(&last), Some((day, _))) = (seqs.first(), seqs.last(), days) else {
        return Ok(EncodeOutcome::Empty);
    };
    let index = Index { entries: entries.into_iter().collect() };
    let (segment, sha256) = writer.finish();
    if payloads.is_some_and(|payloads| !reads_back(&segment, &index, &payloads, codecs)) {
        return Ok(EncodeOutcome::FaultyCodec);
    }

    let index_object = index.encode();
    Ok(EncodeOutcome::Segment(EncodedSegment {
        first,
        last,
        seqs,
        day,
        segment,
        sha256,
        index,
        index_object,
    }))
}

/// Whether `segment` decodes to exactly `payloads`, at the locations in `index`.
fn reads_back(segment: &Bytes, index: &Index, payloads: &[Bytes], codecs: &Codecs) -> bool {
    Segment::decode_with(segment, codecs, None).is_ok_and(|decoded| {
        decoded.frames.iter().map(|frame| &frame.payload).eq(payloads)
            && decoded.check_index(index).is_ok()
    })
}

/// Returns the value of each hook, from `copies` or else from the store.
fn values_of(
    store: &dyn Moment,
    hooks: &[Obligation],
    copies: &[HookCopy],
) -> Result<Vec<Option<Bytes>>, KvError> {
    let mut values = Vec::with_capacity(hooks.len());
    let mut without_copy = Vec::new();
    for &(seq, obligation) in hooks {
        match copies.binary_search_by_key(&seq, |(copy_seq, _)| *copy_seq) {
            Ok(index) => {
                let (_, value) = &copies[index];
                values.push(Some(value.clone()));
            }
            Err(_) => {
                values.push(None);
                without_copy.push((seq, obligation));
            }
        }
    }

    // The stored values fill the holes, in order.
    if !without_copy.is_empty() {
        let stored = read(store, &without_copy)?;
        for (value, stored) in values.iter_mut().filter(|value| value.is_none()).zip(stored) {
            *value = stored.map(Bytes::from);
        }
    }
    Ok(values)
}

/// Returns the stored value of each hook. Their seqs are usually consecutive, and a scan is cheaper than point reads.
fn read(store: &dyn Moment, hooks: &[Obligation]) -> Result<Vec<Option<Vec<u8>>>, KvError> {
    let keys: Vec<_> = hooks.iter().map(|(seq, _)| HookKey(*seq).encode().to_vec()).collect();
    // If the scan's error concerns one of these hooks, the point reads hit it again.
    if let [(first, _), .., (last, _)] = *hooks
        && last.plus(1) == first.plus(hooks.len() as u64)
        && let Ok(page) =
            store.scan(scan(Cf::Hooks, HookKey::between(first, last.plus(1)), hooks.len()))
        && page.pairs.iter().map(|(key, _)| key).eq(&keys)
    {
        return Ok(page.pairs.into_iter().map(|(_, value)| Some(value)).collect());
    }
    read_each(store, Cf::Hooks, &keys)
}

/// Checks that a stored value is a hook, and returns it with its id.
fn identify(value: Option<Bytes>) -> Result<(HookId, Bytes), &'static str> {
    let value = value.ok_or("missing")?;
    if value.is_empty() {
        return Err(CORRUPT);
    }
    let id = Envelope::decode_shared(&value).map_err(|error| error.as_str())?.id;
    Ok((id, value))
}
