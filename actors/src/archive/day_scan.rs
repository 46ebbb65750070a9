//! Finds a hook in the bucket without the catalogue, in any node's segments.
//!
//! A segment is in the directory of its oldest hook's day and spans at most two days, so the hook is in a directory of its
//! own day or the day before. Within a directory, segments are nearly in id order, so a bisection almost always finds
//! it. After a step of the clock or a release from the quarantine they are not, and only a read of every index does.
//!
//! Nodes with backups each have a key prefix, so the scan continues under the siblings of this node's.

mod page;

use std::collections::BTreeMap;

use futures_util::stream::{self, FuturesUnordered, StreamExt};
use tracing::warn;

use super::error::{DeferredError, unless_unreadable};
use super::{Archive, ArchiveError, FoundHook, HookLocation, ListedSegment, blocking};
use crate::model::archive::{Day, DayManifest, Directory, Index, SegmentName, decode_hook};
use crate::model::ids::{HookId, Seq};
use crate::ports::BlobError;

/// Requests in flight together commit in any order. Segments with ids this close in time are searched too.
const MAX_REORDER_MS: u64 = 3_000;

/// The most segments searched on each side of the likeliest one.
const MAX_NEIGHBOURS: usize = 32;

/// Sibling prefixes that are searched concurrently.
const CONCURRENT_SIBLINGS: usize = 8;

/// Indexes that an exhaustive scan of a directory reads concurrently.
const CONCURRENT_INDEXES: usize = 8;

/// The method by which a scan searches each directory.
#[derive(Clone, Copy)]
pub(super) enum DayScan {
    Bisection,
    Exhaustive,
}

/// The lowest and the highest id of a segment.
#[derive(Clone, Copy)]
struct IdRange {
    min: HookId,
    max: HookId,
}

impl IdRange {
    fn of(index: &Index) -> Option<Self> {
        let (min, max) = index.id_range()?;
        Some(Self { min: HookId::parse(min)?, max: HookId::parse(max)? })
    }

    /// Whether `id` is outside the range by more than [`MAX_REORDER_MS`].
    fn is_far_from(self, id: HookId) -> bool {
        self.min.at_ms() > id.at_ms() + MAX_REORDER_MS
            || id.at_ms() > self.max.at_ms() + MAX_REORDER_MS
    }
}

/// The result of reading one segment's index.
enum IndexProbe {
    Found(Box<FoundHook>),
    /// The hook is not in the segment, which has this id range.
    Absent(IdRange),
    /// The segment gives no usable id range.
    Unknown,
}

/// A prefix that the node's credentials exclude belongs to another deployment, and counts as empty.
fn unless_forbidden<T: Default>(result: Result<T, ArchiveError>) -> Result<T, ArchiveError> {
    if let Err(ArchiveError::Bucket { key, error: BlobError::Forbidden(_) }) = &result {
        warn!(
            key,
            "a hook lookup skipped another key prefix; allow reading it, or set archive.search_siblings: false"
        );
        return Ok(T::default());
    }
    result
}

impl Archive {
    /// Searches this node's key prefix, and then its siblings.
    pub(super) async fn scan_days(
        &self,
        id: HookId,
        method: DayScan,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        let mut errors = DeferredError::default();
        if let Some(hook) = errors.found(self.scan_prefix(id, method).await) {
            return Ok(Some(hook));
        }

        if self.config.search_siblings
            && let Some(siblings) = errors.ok(unless_forbidden(self.bucket.siblings().await))
        {
            let mut scans = Vec::new();
            for bucket in siblings {
                let sibling = Self { bucket, ..self.clone() };
                scans.push(async move { sibling.scan_prefix(id, method).await });
            }
            let mut scans = stream::iter(scans).buffer_unordered(CONCURRENT_SIBLINGS);
            while let Some(result) = scans.next().await {
                if let Some(hook) = errors.found(unless_forbidden(result)) {
                    return Ok(Some(hook));
                }
            }
        }
        errors.not_found()
    }

    async fn scan_prefix(
        &self,
        id: HookId,
        method: DayScan,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        let day = Day::of_ms(id.at_ms());
        let mut errors = DeferredError::default();

        // A manifest has no checksum and lags behind the segments, so it only decides where the search starts.
        let mut unlikely = Vec::new();
        for day in [day, day.previous()] {
            for directory in self.bucket.directories(day).await? {
                let manifest = unless_unreadable(self.bucket.manifest(&directory).await)?;
                let manifest = manifest.unwrap_or_else(|_| DayManifest::empty(&directory));
                if manifest.excludes(id.as_str()) {
                    unlikely.push((directory, manifest));
                } else if let Some(hook) =
                    self.scan(&directory, &manifest, id, method, &mut errors).await?
                {
                    return Ok(Some(hook));
                }
            }
        }

        for (directory, manifest) in unlikely {
            if let Some(hook) = self.scan(&directory, &manifest, id, method, &mut errors).await? {
                return Ok(Some(hook));
            }
        }
        errors.not_found()
    }

    async fn scan(
        &self,
        directory: &Directory,
        manifest: &DayManifest,
        id: HookId,
        method: DayScan,
        errors: &mut DeferredError,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        match method {
            DayScan::Bisection => self.bisect(directory, manifest, id, errors).await,
            DayScan::Exhaustive => self.read_all(directory, manifest, id, errors).await,
        }
    }

    /// Reads the index of every segment that neither the manifest nor the catalogue, which was searched before, rules out.
    async fn read_all(
        &self,
        directory: &Directory,
        manifest: &DayManifest,
        id: HookId,
        errors: &mut DeferredError,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        // A manifest rules out only the segments that it counts.
        let mut start_after = None;
        if manifest.excludes(id.as_str()) {
            start_after = Some(directory.key_after(Seq(manifest.last_seq)));
        }
        let mut segments = self.bucket.segments(&directory.prefix, start_after).await?;

        let mut reads = FuturesUnordered::new();
        loop {
            while reads.len() < CONCURRENT_INDEXES
                && let Some(segment) = segments.pop()
            {
                reads.push(self.read_uncatalogued(segment.name, id));
            }
            let Some(probe) = reads.next().await else { return Ok(None) };
            if let Some(IndexProbe::Found(hook)) = errors.ok(unless_unreadable(probe)?) {
                return Ok(Some(*hook));
            }
        }
    }

    async fn read_uncatalogued(
        &self,
        name: SegmentName,
        id: HookId,
    ) -> Result<IndexProbe, ArchiveError> {
        let is_catalogued =
            self.find_row(name.first, &name.key()).await.is_ok_and(|row| row.is_some());
        if is_catalogued { Ok(IndexProbe::Unknown) } else { self.read_index(&name, id).await }
    }

    /// Bisects a directory by the highest id of each index, then searches outward.
    async fn bisect(
        &self,
        directory: &Directory,
        manifest: &DayManifest,
        id: HookId,
        errors: &mut DeferredError,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        let mut segments = match self.page_around(directory, manifest, id).await? {
            Some(page) => page,
            None => self.bucket.segments(&directory.prefix, None).await?,
        };

        // Find the first segment whose highest id is not below `id`. One without an id range leaves the search.
        let mut probed = BTreeMap::new();
        let mut low = 0;
        let mut high = segments.len();
        while low < high {
            let middle = low.midpoint(high);
            match self.probe(&segments[middle].name, id, errors).await? {
                IndexProbe::Found(hook) => return Ok(Some(*hook)),
                IndexProbe::Absent(ids) => {
                    probed.insert(segments[middle].name.key(), ids);
                    if ids.max < id {
                        low = middle + 1;
                    } else {
                        high = middle;
                    }
                }
                IndexProbe::Unknown => {
                    segments.remove(middle);
                    high -= 1;
                }
            }
        }

        let (older, newer) = segments.split_at_mut(low);
        older.reverse();
        for side in [&*newer, &*older] {
            if let Some(hook) = self.search_outward(side, &probed, id, errors).await? {
                return Ok(Some(hook));
            }
        }
        Ok(None)
    }

    /// Searches `segments`, nearest first, up to one whose ids are far from `id`. `probed` has those that were read, by key.
    async fn search_outward(
        &self,
        segments: &[ListedSegment],
        probed: &BTreeMap<String, IdRange>,
        id: HookId,
        errors: &mut DeferredError,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        for segment in segments.iter().take(MAX_NEIGHBOURS) {
            let probe = match probed.get(&segment.name.key()) {
                Some(ids) => IndexProbe::Absent(*ids),
                None => self.probe(&segment.name, id, errors).await?,
            };
            match probe {
                IndexProbe::Found(hook) => return Ok(Some(*hook)),
                IndexProbe::Absent(ids) if ids.is_far_from(id) => break,
                IndexProbe::Absent(_) | IndexProbe::Unknown => {}
            }
        }
        Ok(None)
    }

    /// Searches one segment. An unreadable object is deferred; a failing bucket ends the scan.
    async fn probe(
        &self,
        name: &SegmentName,
        id: HookId,
        errors: &mut DeferredError,
    ) -> Result<IndexProbe, ArchiveError> {
        let probe = unless_unreadable(self.read_index(name, id).await)?;
        Ok(errors.ok(probe).unwrap_or(IndexProbe::Unknown))
    }

    /// Looks for the hook in a segment's index, and reads it if it is listed.
    async fn read_index(&self, name: &SegmentName, id: HookId) -> Result<IndexProbe, ArchiveError> {
        let index = match self.bucket.index(&name.index_key()).await {
            Ok(index) => index,
            // The upload is in progress, or its host was lost between the segment and the index.
            Err(error) if error.is_missing() => return self.read_without_index(name, id).await,
            Err(error) => return Err(error),
        };

        let Some(entry) = index.entries.get(id.as_str()) else {
            return Ok(IdRange::of(&index).map_or(IndexProbe::Unknown, IndexProbe::Absent));
        };
        let envelope = self.bucket.hook(&name.key(), None, *entry, id).await?;
        let location = HookLocation::Archive(name.key());
        Ok(IndexProbe::Found(Box::new(FoundHook { envelope, seq: Some(entry.seq), location })))
    }

    async fn read_without_index(
        &self,
        name: &SegmentName,
        id: HookId,
    ) -> Result<IndexProbe, ArchiveError> {
        let segment = self.bucket.segment(&name.key()).await?;
        let search = move || {
            let mut hooks =
                segment.frames.iter().filter_map(|frame| decode_hook(&frame.payload).ok());
            hooks.find(|hook| hook.id == id)
        };

        let Some(envelope) = blocking(&*self.bucket.cpu, search).await? else {
            return Ok(IndexProbe::Unknown);
        };
        let location = HookLocation::Archive(name.key());
        Ok(IndexProbe::Found(Box::new(FoundHook { envelope, seq: None, location })))
    }
}
