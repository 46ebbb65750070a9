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

use super::error::unless_unreadable;
use super::fetch::Deferred;
use super::{Archive, ArchiveError, FoundHook, HookLocation, blocking};
use crate::model::archive::{Day, DayManifest, Directory, SegmentName, decode_hook};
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

/// The result of reading one segment's index.
enum Probe {
    Found(Box<FoundHook>),
    /// The hook is not in the segment, which has this id range.
    Absent(HookId, HookId),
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
    pub(super) async fn scan_days(
        &self,
        id: HookId,
        method: DayScan,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        let mut errors = Deferred::default();
        if let Some(Some(hook)) = errors.ok(self.scan_prefix(id, method).await) {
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
                if let Some(Some(hook)) = errors.ok(unless_forbidden(result)) {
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
        let mut errors = Deferred::default();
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
        errors: &mut Deferred,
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
        errors: &mut Deferred,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        let start_after =
            manifest.excludes(id.as_str()).then(|| directory.key_after(Seq(manifest.last_seq)));
        let mut segments = self.bucket.segments(&directory.prefix, start_after).await?;
        let mut reads = FuturesUnordered::new();
        loop {
            while reads.len() < CONCURRENT_INDEXES
                && let Some(segment) = segments.pop()
            {
                reads.push(self.read_uncatalogued(segment.name, id));
            }
            let Some(probe) = reads.next().await else { return Ok(None) };
            if let Some(Probe::Found(hook)) = errors.ok(unless_unreadable(probe)?) {
                return Ok(Some(*hook));
            }
        }
    }

    async fn read_uncatalogued(
        &self,
        name: SegmentName,
        id: HookId,
    ) -> Result<Probe, ArchiveError> {
        let is_catalogued =
            self.find_row(name.first, &name.key()).await.is_ok_and(|row| row.is_some());
        if is_catalogued { Ok(Probe::Unknown) } else { self.read_index(&name, id).await }
    }

    /// Bisects a directory by the highest id of each index, then searches outward.
    async fn bisect(
        &self,
        directory: &Directory,
        manifest: &DayManifest,
        id: HookId,
        errors: &mut Deferred,
    ) -> Result<Option<FoundHook>, ArchiveError> {
        let mut segments = match self.page_around(directory, manifest, id).await? {
            Some(page) => page,
            None => self.bucket.segments(&directory.prefix, None).await?,
        };
        let mut probed = BTreeMap::new();
        let (mut low, mut high) = (0, segments.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.probe(&segments[middle].name, id, errors).await? {
                Probe::Found(hook) => return Ok(Some(*hook)),
                Probe::Absent(min, max) => {
                    probed.insert(segments[middle].name.key(), (min, max));
                    if max < id { low = middle + 1 } else { high = middle }
                }
                Probe::Unknown => {
                    segments.remove(middle);
                    high -= 1;
                }
            }
        }
        let (older, newer) = segments.split_at_mut(low);
        older.reverse();
        for side in [&*newer, &*older] {
            for segment in side.iter().take(MAX_NEIGHBOURS) {
                let probe = match probed.get(&segment.name.key()) {
                    Some((min, max)) => Probe::Absent(*min, *max),
                    None => self.probe(&segment.name, id, errors).await?,
                };
                match probe {
                    Probe::Found(hook) => return Ok(Some(*hook)),
                    Probe::Absent(min, max)
                        if min.at_ms() > id.at_ms() + MAX_REORDER_MS
                            || id.at_ms() > max.at_ms() + MAX_REORDER_MS =>
                    {
                        break;
                    }
                    Probe::Absent(..) | Probe::Unknown => {}
                }
            }
        }
        Ok(None)
    }

    /// Searches one segment. An unreadable object is deferred; a failing bucket ends the scan.
    async fn probe(
        &self,
        name: &SegmentName,
        id: HookId,
        errors: &mut Deferred,
    ) -> Result<Probe, ArchiveError> {
        let probe = unless_unreadable(self.read_index(name, id).await)?;
        Ok(errors.ok(probe).unwrap_or(Probe::Unknown))
    }

    async fn read_index(&self, name: &SegmentName, id: HookId) -> Result<Probe, ArchiveError> {
        let key = name.key();
        let found = |envelope, seq| {
            let location = HookLocation::Archive(name.key());
            Probe::Found(Box::new(FoundHook { envelope, seq, location }))
        };
        match self.bucket.index(&name.index_key()).await {
            Ok(index) => {
                if let Some(at) = index.entries.get(id.as_str()) {
                    return Ok(found(self.bucket.hook(&key, *at, id).await?, Some(at.seq)));
                }
                let ids = index.id_range();
                let ids = ids.and_then(|(min, max)| HookId::parse(min).zip(HookId::parse(max)));
                Ok(ids.map_or(Probe::Unknown, |(min, max)| Probe::Absent(min, max)))
            }
            // The upload is in progress, or its host was lost between the segment and the index.
            Err(error) if error.is_missing() => {
                let segment = self.bucket.segment(&key).await?;
                let search = move || {
                    let mut hooks = segment.frames.iter().flat_map(|it| decode_hook(&it.payload));
                    hooks.find(|hook| hook.id == id)
                };
                let hook = blocking(&*self.bucket.cpu, search).await?;
                Ok(hook.map_or(Probe::Unknown, |envelope| found(envelope, None)))
            }
            Err(error) => Err(error),
        }
    }
}
