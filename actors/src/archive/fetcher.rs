//! Fetches many hooks that arrived close together: with one read of the store, one of each index, and one of neighbouring frames.
//!
//! These reads are only shortcuts. A hook that they do not find gets the [complete search](ArchiveHandle::fetch), which also
//! reports every error.

use std::collections::{BTreeMap, BTreeSet};

use super::fetch::IndexedSegment;
use super::{
    ArchiveError, ArchiveHandle, Fetched, FoundHook, HookLocation, LocalSearch, ReadAhead,
};
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::HookKey;

/// A frame shares the read of another if it starts at most this many bytes away.
const MAX_DISTANCE_BYTES: u64 = 4 << 20;

#[derive(Default)]
pub(crate) struct HookFetcher {
    /// The expected hooks that no read has covered yet.
    unread: BTreeSet<HookId>,
    /// The expected hooks that have been read, and not checked for an erase.
    read: BTreeMap<HookId, FoundHook>,
    /// The segment of the last archived hook.
    segment: Option<IndexedSegment>,
    /// Keeps the erases of the peers.
    reader: Option<ReadAhead>,
}

impl HookFetcher {
    /// Announces the next hooks, each with its seq in this store if that is known. They must fit in memory together.
    pub(crate) async fn expect(&mut self, handle: &ArchiveHandle, hooks: &[(HookId, Option<Seq>)]) {
        self.unread = hooks.iter().map(|(id, _)| *id).collect();
        self.read.clear();
        self.reader = None;

        let seqs: Vec<_> = hooks.iter().filter_map(|(_, seq)| *seq).collect();
        let keys = seqs.iter().map(|seq| HookKey(*seq).encode().to_vec()).collect();
        let values = handle.store.multi_get(Cf::Hooks, keys).await.unwrap_or_default();
        for (seq, value) in seqs.into_iter().zip(values) {
            if let Some(Ok(envelope)) = value.map(|value| Envelope::decode_shared(&value.into()))
                && self.unread.remove(&envelope.id)
            {
                self.keep(seq, envelope, HookLocation::Local);
            }
        }
    }

    /// Like [`ArchiveHandle::fetch`], except that a local hook may be reported as archived.
    pub(crate) async fn fetch(
        &mut self,
        handle: &ArchiveHandle,
        id: HookId,
    ) -> Result<Fetched, ArchiveError> {
        if !self.read.contains_key(&id) {
            self.read_archived(handle, id).await;
        }
        match self.read.remove(&id) {
            Some(hook) if handle.is_erased(&hook, &mut self.reader).await? => Ok(Fetched::Gone),
            Some(hook) => Ok(Fetched::Found(Box::new(hook))),
            None => handle.fetch(id, LocalSearch::Nearby).await,
        }
    }

    /// Reads `id` with its expected neighbours if the last segment has it. Otherwise reads it alone, and keeps its segment.
    async fn read_archived(&mut self, handle: &ArchiveHandle, id: HookId) {
        let Some(archive) = handle.archive() else { return };
        self.unread.remove(&id);

        let listed = self
            .segment
            .as_ref()
            .and_then(|segment| Some((segment, *segment.index.entries.get(id.as_str())?)));
        let Some((IndexedSegment { row, index }, location)) = listed else {
            if let Some((hook, segment)) = archive.in_likeliest_segments(id).await {
                self.read.insert(id, hook);
                self.segment = Some(segment);
            }
            return;
        };

        let mut hooks = vec![(id, location)];
        self.unread.retain(|other| {
            let neighbour = index.entries.get(other.as_str());
            let neighbour =
                neighbour.filter(|at| at.offset.abs_diff(location.offset) <= MAX_DISTANCE_BYTES);
            hooks.extend(neighbour.map(|at| (*other, *at)));
            neighbour.is_none()
        });

        let key = row.key.clone();
        let intact = archive.bucket.intact_hooks(&key, row.codec_name(), hooks).await;
        for (seq, envelope) in intact.unwrap_or_default() {
            self.keep(seq, envelope, HookLocation::Archive(key.clone()));
        }
    }

    fn keep(&mut self, seq: Seq, envelope: Envelope, location: HookLocation) {
        self.read.insert(envelope.id, FoundHook { envelope, seq: Some(seq), location });
    }
}
