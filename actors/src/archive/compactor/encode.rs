//! Turns stored hooks into a segment and its index. CPU-bound: it runs off the runtime.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::model::archive::{Day, Index, Location, SegmentWriter};
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};

pub(super) struct Encoded {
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

/// Hooks that are missing or undecodable, each with the reason.
pub(super) type Unreadable = Vec<(Seq, &'static str)>;

/// Encodes the longest prefix of `hooks` that was received within two consecutive days, which is as far as a day scan
/// searches. Equal hooks give equal bytes.
pub(super) fn encode(hooks: Vec<(Seq, Option<Vec<u8>>)>) -> Result<Encoded, Unreadable> {
    let (mut readable, mut unreadable) = (Vec::with_capacity(hooks.len()), Vec::new());
    for (seq, value) in hooks {
        match value.map(Bytes::from).map(|value| (Envelope::decode_shared(&value), value)) {
            Some((Ok(hook), value)) => readable.push((seq, hook.id, value)),
            Some((Err(error), _)) => unreadable.push((seq, error.as_str())),
            None => unreadable.push((seq, "missing")),
        }
    }
    let Some(&(first, first_id, _)) = readable.first().filter(|_| unreadable.is_empty()) else {
        return Err(unreadable);
    };
    let payload_bytes = readable.iter().map(|(_, _, value)| value.len()).sum();
    let mut writer = SegmentWriter::with_capacity(readable.len(), payload_bytes);
    let mut entries = Vec::with_capacity(readable.len());
    let day_of = |id: HookId| Day::of_ms(id.at_ms());
    let (mut last, mut oldest, mut newest) = (first, day_of(first_id), day_of(first_id));
    for (seq, id, value) in readable {
        let day = day_of(id);
        if newest.max(day).previous() > oldest.min(day) {
            break;
        }
        (last, oldest, newest) = (seq, oldest.min(day), newest.max(day));
        let (offset, length) = writer.push(&value);
        entries.push((id.as_str().to_owned(), Location { offset, length, seq }));
    }
    let seqs = entries.iter().map(|(_, at)| at.seq).collect();
    let index = Index { entries: entries.into_iter().collect() };
    let (segment, sha256) = writer.finish();
    Ok(Encoded {
        first,
        last,
        seqs,
        day: oldest,
        segment,
        sha256,
        index_object: index.encode(),
        index,
    })
}
