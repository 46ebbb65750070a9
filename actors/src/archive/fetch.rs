//! Finds a hook by its id: in the local store, the quarantine, the catalogue, and then by a scan of its day.
//!
//! A hook only moves from the local store to the archive, and is catalogued before it is deleted, so a search in this order
//! cannot miss one that moves meanwhile. A shortcut through the catalogue comes first, because a local search for an
//! archived hook steps over the tombstones of every recently deleted hook.

use std::time::Duration;

use bytes::Bytes;

use super::catalogue::{END, SHARED_SLOTS};
use super::day_scan::DayScan;
use super::error::DeferredError;
use super::nearby::{NearbyScan, SeqTable};
use super::peers::is_among;
use super::{Archive, ArchiveError, ArchiveHandle, ReadAhead, blocking};
use crate::model::archive::{FORMAT, FormatError, Index, SegmentRow};
use crate::model::cf::Cf;
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::model::keys::{HookKey, QuarantineKey, QuarantinePart};
use crate::queue::{is_erased, is_id_erased};

/// Bytes of local hooks that are read around the likely seq before the archive is tried.
const FIRST_SEARCH_BYTES: u64 = 2 << 20;

/// Bytes of local hooks that a [`LocalSearch::Nearby`] lookup reads in total.
pub const LOCAL_SEARCH_MAX_BYTES: u64 = 128 << 20;

/// Time allowed for the catalogue lookup, and again for the day scan.
const ARCHIVE_DEADLINE: Duration = Duration::from_secs(60);

/// Time allowed for the exhaustive day scan, with [`LocalSearch::Nearby`] and with [`LocalSearch::All`].
const EXHAUSTIVE_DEADLINE: Duration = Duration::from_secs(10);
const LONG_EXHAUSTIVE_DEADLINE: Duration = Duration::from_secs(420);

/// Catalogue pages, and time, that the shortcut may use.
const SHORTCUT_PAGES: usize = 2;
const SHORTCUT_DEADLINE: Duration = Duration::from_secs(2);

/// The extent of the search in the local store, and of the day scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalSearch {
    /// Up to [`LOCAL_SEARCH_MAX_BYTES`] around the id's time. Only a clock that stepped back puts a hook farther away.
    Nearby,
    All,
}

impl LocalSearch {
    const fn max_local_bytes(self) -> u64 {
        match self {
            Self::Nearby => LOCAL_SEARCH_MAX_BYTES,
            Self::All => u64::MAX,
        }
    }

    const fn exhaustive_deadline(self) -> Duration {
        match self {
            Self::Nearby => EXHAUSTIVE_DEADLINE,
            Self::All => LONG_EXHAUSTIVE_DEADLINE,
        }
    }
}

/// The place where a hook was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HookLocation {
    Local,
    Quarantine,
    /// The key of the segment.
    Archive(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FoundHook {
    pub envelope: Envelope,
    /// `None` for a quarantined hook, and for one in a segment that has no index.
    pub seq: Option<Seq>,
    pub location: HookLocation,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    Found(Box<FoundHook>),
    /// The hook or its tenant has been erased, or is being erased.
    Gone,
    /// `exhaustive` is false if the local store has more hooks, or the day more segments, than were searched.
    NotFound {
        exhaustive: bool,
    },
}

impl ArchiveHandle {
    /// Finds a hook wherever it is stored.
    ///
    /// # Errors
    /// The hook was not found, and a place that may hold it could not be read.
    pub async fn fetch(&self, id: HookId, search: LocalSearch) -> Result<Fetched, ArchiveError> {
        if is_id_erased(&self.store, id)? {
            return Ok(Fetched::Gone);
        }
        match self.search(id, search).await? {
            Fetched::Found(hook) if self.is_erased(&hook, &mut None).await? => Ok(Fetched::Gone),
            fetched @ (Fetched::Found(_) | Fetched::Gone | Fetched::NotFound { .. }) => Ok(fetched),
        }
    }

    /// Whether this node has erased the hook or, for one of another node, any peer has. `reader` keeps the peers' erases for
    /// the next call.
    pub(super) async fn is_erased(
        &self,
        hook: &FoundHook,
        reader: &mut Option<ReadAhead>,
    ) -> Result<bool, ArchiveError> {
        if is_erased(&self.store, &hook.envelope)? {
            return Ok(true);
        }
        let (Some(archive), HookLocation::Archive(key)) = (&self.archive, &hook.location) else {
            return Ok(false);
        };
        let reader = reader.get_or_insert_with(|| ReadAhead::new(archive));
        let peer_erases = archive.peer_erases_for(key, reader).await?;
        Ok(is_among(peer_erases.as_ref(), &hook.envelope))
    }

    async fn search(&self, id: HookId, search: LocalSearch) -> Result<Fetched, ArchiveError> {
        let found = |hook| Ok(Fetched::Found(Box::new(hook)));
        if let Some(hook) = self.shortcut(id).await {
            return found(hook);
        }

        let mut local = self.begin_local_search(id).await?;

        // The cheap places first. One that cannot be read does not end the search.
        let mut errors = DeferredError::default();
        if let Some(hook) = errors.found(self.local(&mut local, id, FIRST_SEARCH_BYTES).await) {
            return found(hook);
        }
        if let Some(hook) = errors.found(self.quarantined(id).await) {
            return found(hook);
        }
        if let Some(archive) = &self.archive {
            if let Some((hook, _)) =
                errors.found(with_deadline(archive.catalogued(id, usize::MAX)).await)
            {
                return found(hook);
            }
            if let Some(hook) = errors.found(with_deadline(archive.imported(id)).await) {
                return found(hook);
            }
        }

        if errors.has_found_blank() {
            return Ok(Fetched::Gone);
        }

        // The rest of the local store.
        if let Some(hook) = errors.found(self.local(&mut local, id, search.max_local_bytes()).await)
        {
            return found(hook);
        }
        let mut exhaustive = local.exhausted;

        // The segments that the catalogue lacks.
        if let Some(archive) = &self.archive {
            let scan = |method| archive.scan_days(id, method);
            if let Some(hook) = errors.found(with_deadline(scan(DayScan::Bisection)).await) {
                return found(hook);
            }
            match tokio::time::timeout(search.exhaustive_deadline(), scan(DayScan::Exhaustive))
                .await
            {
                Ok(scanned) => {
                    if let Some(hook) = errors.found(scanned) {
                        return found(hook);
                    }
                }
                Err(_elapsed) => exhaustive = false,
            }
        }

        if errors.has_found_blank() {
            return Ok(Fetched::Gone);
        }
        errors.finish()?;
        Ok(Fetched::NotFound { exhaustive })
    }

    /// Looks in the likeliest segments first, and reports whether the hook is also local.
    async fn shortcut(&self, id: HookId) -> Option<FoundHook> {
        let (hook, _) = self.archive.as_ref()?.in_likeliest_segments(id).await?;

        // An archived hook is still local while it has a delivery.
        let key = HookKey(hook.seq?).encode().to_vec();
        let value = self.store.multi_get(Cf::Hooks, vec![key]).await.ok()?.pop().flatten();
        let local = value.and_then(|value| Envelope::decode_shared(&value.into()).ok());
        let is_local = local.is_some_and(|local| local.id == id);
        Some(if is_local { FoundHook { location: HookLocation::Local, ..hook } } else { hook })
    }

    /// Looks for a hook only at its likely place in the local store, so that an unreachable archive causes no delay.
    pub(crate) async fn nearby_seq(&self, id: HookId) -> Result<Option<Seq>, ArchiveError> {
        let mut local = self.begin_local_search(id).await?;
        Ok(self.local(&mut local, id, FIRST_SEARCH_BYTES).await?.and_then(|hook| hook.seq))
    }

    async fn begin_local_search(&self, id: HookId) -> Result<LocalProgress, ArchiveError> {
        // A hook past the synced mark may still be rolled back.
        let end = self.mark.get().plus(1);
        let is_older =
            |value: &Bytes| Envelope::decode_shared(value).is_ok_and(|hook| hook.id < id);
        let nearby = NearbyScan::bisect(&self.store, SeqTable::Hooks, end, is_older).await?;
        Ok(LocalProgress { nearby, bytes_read: 0, exhausted: false })
    }

    /// Continues the local search until it has read `max_bytes`.
    async fn local(
        &self,
        local: &mut LocalProgress,
        id: HookId,
        max_bytes: u64,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        while local.bytes_read < max_bytes {
            let Some(page) = local.nearby.next().await? else {
                local.exhausted = true;
                break;
            };
            local.bytes_read += page.iter().map(|(_, value)| value.len() as u64).sum::<u64>();
            if let Some(hook) = blocking(&*self.cpu, move || find_in(&page, id)).await?? {
                return Ok(Some(hook));
            }
        }
        Ok(None)
    }

    async fn quarantined(&self, id: HookId) -> Result<Option<FoundHook>, ArchiveError> {
        let key = QuarantineKey {
            part: QuarantinePart::Body,
            received_at_ms: id.at_ms(),
            id: id.as_str().as_bytes(),
        };
        let key = key.encode();
        let values = self.store.multi_get(Cf::Quarantine, vec![key.clone()]).await?;
        let Some(value) = values.into_iter().flatten().next() else { return Ok(None) };
        let envelope = Envelope::decode_shared(&value.into())
            .map_err(|error| ArchiveError::row(Cf::Quarantine, &key, error.as_str()))?;
        Ok(Some(FoundHook { envelope, seq: None, location: HookLocation::Quarantine }))
    }
}

/// Progress of the search in the local store.
struct LocalProgress {
    nearby: NearbyScan,
    bytes_read: u64,
    exhausted: bool,
}

fn find_in(page: &[(Seq, Bytes)], id: HookId) -> Result<Option<FoundHook>, ArchiveError> {
    let mut errors = DeferredError::default();
    for (seq, value) in page {
        match Envelope::decode_shared(value) {
            Ok(envelope) if envelope.id == id => {
                return Ok(Some(FoundHook {
                    envelope,
                    seq: Some(*seq),
                    location: HookLocation::Local,
                }));
            }
            // An undecodable value that contains the id is probably this hook.
            Err(error)
                if value.windows(HookId::SIZE).any(|text| text == id.as_str().as_bytes()) =>
            {
                let key = HookKey(*seq).encode();
                errors.keep(ArchiveError::row(Cf::Hooks, &key, error.as_str()));
            }
            Ok(_) | Err(_) => {}
        }
    }
    errors.not_found()
}

async fn with_deadline<T>(
    search: impl Future<Output = Result<T, ArchiveError>>,
) -> Result<T, ArchiveError> {
    let timed_out = ArchiveError::Interrupted("the search in the object store timed out");
    tokio::time::timeout(ARCHIVE_DEADLINE, search).await.unwrap_or(Err(timed_out))
}

/// A catalogued segment, with its verified index.
pub(super) struct IndexedSegment {
    pub(super) row: SegmentRow,
    pub(super) index: Index,
}

impl Archive {
    /// Tries only the likeliest catalogue rows. Errors are left to the complete search.
    pub(super) async fn in_likeliest_segments(
        &self,
        id: HookId,
    ) -> Option<(FoundHook, IndexedSegment)> {
        let search = self.catalogued(id, SHORTCUT_PAGES);
        tokio::time::timeout(SHORTCUT_DEADLINE, search).await.ok()?.ok()?
    }

    /// Tries the catalogue rows whose id range includes `id`, the likeliest first.
    async fn catalogued(
        &self,
        id: HookId,
        max_pages: usize,
    ) -> Result<Option<(FoundHook, IndexedSegment)>, ArchiveError> {
        let is_older = |value: &Bytes| {
            SegmentRow::decode(value).is_ok_and(|row| row.max_id.as_str() < id.as_str())
        };
        // The shared slots have another order, so the scan includes them and the bisection does not.
        let scan =
            NearbyScan::bisect(&self.store, SeqTable::Catalogue, SHARED_SLOTS, is_older).await?;
        let mut scan = scan.extended_to(END);

        let mut errors = DeferredError::default();
        for _ in 0..max_pages {
            let Some(rows) = self.next_rows(&mut scan).await? else { break };
            for row in rows {
                if let Some(row) = errors.ok(row)
                    && row.may_hold(id.as_str())
                    && let Some(hook) = errors.found(self.in_segment(row, id).await)
                {
                    return Ok(Some(hook));
                }
            }
        }
        errors.not_found()
    }

    /// One index read and, if the index lists the hook, one range read.
    async fn in_segment(
        &self,
        row: SegmentRow,
        id: HookId,
    ) -> Result<Option<(FoundHook, IndexedSegment)>, ArchiveError> {
        if row.format > FORMAT.into() {
            return Err(ArchiveError::corrupt(&row.key, FormatError::UnsupportedFormat));
        }
        let index = self.bucket.index(&row.idx_key).await?;
        // Detects the intact index of another segment, and a changed format 0 index, which has no digest.
        if index.id_range() != Some((&row.min_id, &row.max_id)) {
            return Err(ArchiveError::corrupt(&row.idx_key, FormatError::IndexMismatch));
        }

        let Some(at) = index.entries.get(id.as_str()) else { return Ok(None) };
        let envelope = self.bucket.hook(&row.key, row.codec_name(), *at, id).await?;
        let location = HookLocation::Archive(row.key.clone());
        Ok(Some((
            FoundHook { envelope, seq: Some(at.seq), location },
            IndexedSegment { row, index },
        )))
    }
}
