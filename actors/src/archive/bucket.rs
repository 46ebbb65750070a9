//! Typed reads, writes and listings of archive objects.

use std::sync::Arc;

use bytes::Bytes;

use super::error::unless_unreadable;
use super::local_move::{LocalMove, key_under};
use super::{ArchiveError, ArchiveSetup, blocking};
use crate::model::archive::{
    Codec, Codecs, Day, DayManifest, Directory, FormatError, Frame, HEADER_BYTES, Index, Layout,
    Location, MAX_OBJECT_BYTES, Raw, Segment, SegmentError, SegmentHeader, SegmentName,
    decode_frame_with, decode_hook,
};
use crate::model::envelope::Envelope;
use crate::model::ids::{HookId, Seq};
use crate::ports::{
    Blob, BlobEntry, BlobError, BlobKey, BlobListing, BlobPager, BlobReader, Cpu, GET_MAX_BYTES,
};
use crate::store::StoreHandle;

/// A segment found by a listing.
#[derive(Clone, Debug)]
pub(crate) struct ListedSegment {
    pub(crate) name: SegmentName,
    /// Size of the segment object; `None` if only its index was listed.
    pub(super) bytes: Option<u64>,
}

/// One page of a directory's listing. It may be short or empty.
pub(super) struct SegmentPage {
    pub(super) segments: Vec<ListedSegment>,
    pub(super) has_more: bool,
}

/// A complete listing.
#[derive(Default)]
struct BucketListing {
    entries: Vec<BlobEntry>,
    prefixes: Vec<String>,
}

/// A hook that the index of a corrupt segment lists.
pub(super) struct SalvagedHook {
    pub(super) id: HookId,
    pub(super) location: Location,
    /// The hook and its stored value, if its frame is intact.
    pub(super) intact: Option<(Envelope, Bytes)>,
    /// Its frame, if the hook is erased.
    pub(super) blank: Option<Frame>,
}

#[derive(Clone)]
pub(super) struct Bucket {
    pub(super) blob: Arc<dyn Blob>,
    pub(super) cpu: Arc<dyn Cpu>,
    pub(super) layout: Layout,
    pub(super) local_move: LocalMove,
    pub(super) codecs: Codecs,
}

#[derive(Clone, Copy)]
pub(super) enum ObjectPart {
    /// The complete object, which must fit one request.
    All,
    /// It is shorter if the object ends first.
    Range { offset: u64, length: u64 },
}

fn blob_key(key: &str) -> Result<BlobKey, ArchiveError> {
    BlobKey::new(key)
        .map_err(|why| ArchiveError::bucket(key, BlobError::Misconfigured(why.to_string())))
}

/// Reads from one object store, under exactly this key.
pub(super) async fn read_part(
    blob: &Arc<dyn Blob>,
    key: &str,
    part: ObjectPart,
) -> Result<Bytes, ArchiveError> {
    let name = blob_key(key)?;
    let failed = |error| ArchiveError::read(key, error);
    let ObjectPart::Range { offset, length } = part else {
        return blob.get(&name, None).await.map_err(failed);
    };
    if length <= GET_MAX_BYTES {
        return blob.get_range(&name, offset, length, None).await.map_err(failed);
    }

    // A longer range is read in chunks. Its size is checked before the allocation.
    let reader = BlobReader::open_range(Arc::clone(blob), name, offset, length);
    let mut reader = reader.await.map_err(failed)?;
    let mut object = match usize::try_from(reader.bytes()) {
        Ok(bytes) if reader.bytes() <= MAX_OBJECT_BYTES => Vec::with_capacity(bytes),
        Ok(_) | Err(_) => return Err(ArchiveError::corrupt(key, FormatError::Malformed)),
    };
    while let Some(chunk) = reader.next().await.map_err(failed)? {
        object.extend_from_slice(&chunk);
    }
    Ok(object.into())
}

fn segments_of(entries: Vec<BlobEntry>) -> Vec<ListedSegment> {
    let mut segments: Vec<ListedSegment> = Vec::new();
    for entry in entries {
        let Some(name) = SegmentName::parse(&entry.key) else { continue };
        // An index sorts directly before its segment.
        segments.pop_if(|index| index.name == name);
        let bytes = if entry.key.ends_with(".seg") { Some(entry.bytes) } else { None };
        segments.push(ListedSegment { name, bytes });
    }
    segments
}

/// The prefixes that other nodes of a fleet may have: the parent of `key_prefix` and the parent's other children. For
/// `eu/node-a/` these are `eu/` and `eu/node-b/`.
///
/// # Errors
/// The listing failed.
pub async fn sibling_prefixes(
    blob: &Arc<dyn Blob>,
    key_prefix: &str,
) -> Result<Vec<String>, BlobError> {
    let parent = parent_prefix(key_prefix);
    let query = BlobListing { prefix: parent.clone(), delimited: true, ..BlobListing::default() };
    let mut pager = BlobPager::new(Arc::clone(blob), query);
    let mut prefixes = vec![parent];
    while let Some(page) = pager.next().await? {
        prefixes.extend(page.prefixes);
    }

    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-/".contains(&byte);
    prefixes.retain(|prefix| prefix != key_prefix && prefix.bytes().all(is_allowed));
    Ok(prefixes)
}

/// Returns `eu/` for `eu/node-a/`, and the empty prefix for `node-a/`.
pub(super) fn parent_prefix(key_prefix: &str) -> String {
    match key_prefix.trim_end_matches('/').rsplit_once('/') {
        Some((parent, _)) => format!("{parent}/"),
        None => String::new(),
    }
}

/// Reads the frame at `location` of a segment object. The header may be the corrupt part, so every codec is tried.
fn salvaged_hook(codecs: &Codecs, object: &Bytes, location: Location, id: HookId) -> SalvagedHook {
    let bytes = || {
        let start = usize::try_from(location.offset).ok()?;
        object.get(start..)?.get(..usize::try_from(location.length).ok()?)
    };
    let payload = object.slice_ref(bytes().unwrap_or_default());
    let intact = codecs.all().find_map(|codec| hook_in_frame(codec, &payload, id).ok());
    let blank = Some(Frame { offset: location.offset, payload }).filter(Frame::is_blank);
    SalvagedHook { id, location, intact, blank }
}

/// Returns the hook `id` and its stored value.
fn hook_in_frame(
    codec: &dyn Codec,
    frame: &Bytes,
    id: HookId,
) -> Result<(Envelope, Bytes), FormatError> {
    let value = decode_frame_with(codec, frame)?;
    let hook = decode_hook(&value)?;
    if hook.id == id { Ok((hook, value)) } else { Err(FormatError::IndexMismatch) }
}

impl Bucket {
    pub(super) fn new(setup: &ArchiveSetup, cpu: Arc<dyn Cpu>, store: &StoreHandle) -> Self {
        Self {
            blob: Arc::clone(&setup.blob),
            cpu,
            layout: Layout { key_prefix: setup.config.key_prefix.clone() },
            local_move: LocalMove::new(store),
            codecs: Codecs::default(),
        }
    }

    pub(super) async fn put(&self, key: &str, object: Vec<u8>) -> Result<(), ArchiveError> {
        let put = self.blob.put(&blob_key(key)?, object.into(), None).await;
        put.map_err(|error| ArchiveError::bucket(key, error))
    }

    /// Writes an object unless the key holds other bytes.
    pub(super) async fn create(&self, key: &str, object: Bytes) -> Result<(), ArchiveError> {
        let put = self.blob.put_if_absent(&blob_key(key)?, object.into(), None).await;
        put.map_err(|error| ArchiveError::bucket(key, error))
    }

    pub(super) async fn delete(&self, key: &str) -> Result<(), ArchiveError> {
        let deleted = self.blob.delete(&blob_key(key)?, None).await;
        deleted.map_err(|error| ArchiveError::bucket(key, error))
    }

    /// Returns the size of the object under exactly this key.
    pub(super) async fn size(&self, key: &str) -> Result<u64, ArchiveError> {
        let found = self.blob.head(&blob_key(key)?, None).await;
        found.map(|object| object.bytes).map_err(|error| ArchiveError::read(key, error))
    }

    /// Returns a complete listing or an error, never a part of one.
    async fn list(&self, query: BlobListing) -> Result<BucketListing, ArchiveError> {
        let prefix = query.prefix.clone();
        let mut pager = BlobPager::new(Arc::clone(&self.blob), query);
        let mut listing = BucketListing::default();
        while let Some(page) =
            pager.next().await.map_err(|error| ArchiveError::bucket(&prefix, error))?
        {
            listing.entries.extend(page.entries);
            listing.prefixes.extend(page.prefixes);
        }
        Ok(listing)
    }

    /// The keys that start with `prefix` and have no `/` after it.
    pub(super) async fn keys(&self, prefix: &str) -> Result<Vec<String>, ArchiveError> {
        let query =
            BlobListing { prefix: prefix.to_owned(), delimited: true, ..BlobListing::default() };
        Ok(self.list(query).await?.entries.into_iter().map(|entry| entry.key).collect())
    }

    async fn prefixes(&self, prefix: String) -> Result<Vec<String>, ArchiveError> {
        let query = BlobListing { prefix, delimited: true, ..BlobListing::default() };
        Ok(self.list(query).await?.prefixes)
    }

    /// The same bucket under each [sibling](sibling_prefixes) of the key prefix.
    pub(super) async fn siblings(&self) -> Result<Vec<Self>, ArchiveError> {
        let own = &self.layout.key_prefix;
        let prefixes = sibling_prefixes(&self.blob, own).await;
        let prefixes = prefixes.map_err(|error| ArchiveError::bucket(own, error))?;
        Ok(prefixes.into_iter().map(|prefix| self.under(prefix)).collect())
    }

    /// The same bucket under another key prefix.
    pub(super) fn under(&self, key_prefix: String) -> Self {
        Self { layout: Layout { key_prefix }, ..self.clone() }
    }

    /// The days that have objects, oldest first.
    pub(super) async fn days(&self) -> Result<Vec<Day>, ArchiveError> {
        let prefixes = self.prefixes(self.layout.days()).await?;
        Ok(prefixes.iter().filter_map(|prefix| self.layout.parse_day(prefix)).collect())
    }

    /// Every node's directory of one day.
    pub(super) async fn directories(&self, day: Day) -> Result<Vec<Directory>, ArchiveError> {
        let prefixes = self.prefixes(self.layout.day(day)).await?;
        Ok(prefixes.iter().filter_map(|prefix| Directory::parse(prefix)).collect())
    }

    /// The segments under `prefix` with a key above `start_after`, in seq order.
    pub(super) async fn segments(
        &self,
        prefix: &str,
        start_after: Option<String>,
    ) -> Result<Vec<ListedSegment>, ArchiveError> {
        let query =
            BlobListing { prefix: prefix.to_owned(), delimited: true, start_after, token: None };
        Ok(segments_of(self.list(query).await?.entries))
    }

    /// One page of the segments that start after `seq`.
    pub(super) async fn segments_after(
        &self,
        directory: &Directory,
        seq: Seq,
    ) -> Result<SegmentPage, ArchiveError> {
        let start_after = Some(directory.key_after(seq));
        let query = BlobListing {
            prefix: directory.prefix.clone(),
            delimited: true,
            start_after,
            token: None,
        };
        let page = self.blob.list_page(&query, None).await;
        let page = page.map_err(|error| ArchiveError::bucket(&directory.prefix, error))?;
        Ok(SegmentPage { segments: segments_of(page.entries), has_more: page.next.is_some() })
    }

    /// Reads from a segment or an index. During a [move](super::local_move), that may be a local file or have a new key.
    async fn read(&self, key: &str, part: ObjectPart) -> Result<Bytes, ArchiveError> {
        if let Some(files) = self.local_move.readable_files() {
            let read = read_part(files, key, part).await;
            if !read.as_ref().is_err_and(ArchiveError::is_missing) {
                return read;
            }
        }

        // A bucket policy may exclude the old key.
        let read = read_part(&self.blob, key, part).await;
        if let Err(error) = &read
            && (error.is_missing()
                || matches!(error, ArchiveError::Bucket { error: BlobError::Forbidden(_), .. }))
            && let Some(moved) = key_under(&self.layout, key).filter(|moved| moved != key)
            && self.local_move.may_have_old_keys()
        {
            return read_part(&self.blob, &moved, part).await;
        }

        // Only a failed request is replaced. A copy that is missing or corrupt must not pass for a good one.
        if matches!(read, Err(ArchiveError::Bucket { .. } | ArchiveError::UnknownCodec { .. }))
            && let Some(original) = self.local_move.read_original(key, part).await
        {
            return Ok(original);
        }
        read
    }

    pub(super) async fn index(&self, key: &str) -> Result<Index, ArchiveError> {
        let object = self.read(key, ObjectPart::All).await?;
        let index = blocking(&*self.cpu, move || Index::decode(&object)).await?;
        index.map_err(|reason| ArchiveError::corrupt(key, reason))
    }

    pub(super) async fn manifest(
        &self,
        directory: &Directory,
    ) -> Result<DayManifest, ArchiveError> {
        let key = directory.manifest_key();
        let object = read_part(&self.blob, &key, ObjectPart::All).await?;
        DayManifest::decode(&object).map_err(|why| ArchiveError::corrupt(&key, why))
    }

    /// Returns a directory's manifest, empty if it is absent, corrupt or in cold storage, and the segments that it does not count yet.
    pub(super) async fn manifest_and_tail(
        &self,
        directory: &Directory,
    ) -> Result<(DayManifest, Vec<ListedSegment>), ArchiveError> {
        let manifest = unless_unreadable(self.manifest(directory).await)?;
        let manifest = manifest.unwrap_or_else(|_| DayManifest::empty(directory));
        let start_after = directory.key_after(Seq(manifest.last_seq));
        Ok((manifest, self.segments(&directory.prefix, Some(start_after)).await?))
    }

    /// Reads a range, which is shorter if the object ends first.
    async fn range(&self, key: &str, offset: u64, length: u64) -> Result<Bytes, ArchiveError> {
        self.read(key, ObjectPart::Range { offset, length }).await
    }

    pub(super) async fn header(&self, key: &str) -> Result<SegmentHeader, ArchiveError> {
        let start = self.range(key, 0, HEADER_BYTES as u64).await?;
        SegmentHeader::decode(&start).map_err(|reason| ArchiveError::corrupt(key, reason))
    }

    /// Reads a complete segment with the codec of its header, and verifies its digest and checksums.
    pub(super) async fn segment(&self, key: &str) -> Result<Segment, ArchiveError> {
        self.segment_with(key, None).await
    }

    /// Like [`Self::segment`], with the codec that the segment's row names, if it does.
    pub(super) async fn segment_with(
        &self,
        key: &str,
        codec_name: Option<&str>,
    ) -> Result<Segment, ArchiveError> {
        let object = self.range(key, 0, u64::MAX).await?;
        let decode = self.decoder(codec_name);
        let segment = blocking(&*self.cpu, move || decode(&object)).await?;
        segment.map_err(|error| ArchiveError::segment(key, error))
    }

    /// Returns a function that decodes a segment on another thread.
    pub(super) fn decoder(
        &self,
        codec_name: Option<&str>,
    ) -> impl FnOnce(&Bytes) -> Result<Segment, SegmentError> + Send + use<> {
        let codecs = self.codecs.clone();
        let codec_name = codec_name.map(str::to_owned);
        move |object| Segment::decode_with(object, &codecs, codec_name.as_deref())
    }

    /// Reads a corrupt segment by its index, in the order of the frames.
    pub(super) async fn salvage(
        &self,
        key: &str,
        index: Index,
    ) -> Result<Vec<SalvagedHook>, ArchiveError> {
        let object = self.range(key, 0, u64::MAX).await?;
        let header = SegmentHeader::decode(&object);
        let codecs = self.codecs.clone();
        let read_hooks = move || {
            let mut hooks = Vec::new();
            for (listed_id, location) in index.entries {
                let Some(id) = HookId::parse(&listed_id) else { continue };
                hooks.push(salvaged_hook(&codecs, &object, location, id));
            }
            hooks
        };
        let mut hooks = blocking(&*self.cpu, read_hooks).await?;

        // The frames may be intact for a program that has their codec.
        if let Ok(header) = header
            && let Err(codec) = self.codecs.by_id(header.codec_id)
            && hooks.iter().all(|hook| hook.intact.is_none())
        {
            return Err(ArchiveError::unknown_codec(key, &codec));
        }
        hooks.sort_by_key(|hook| hook.location.offset);
        Ok(hooks)
    }

    /// Checks that `index` describes `segment`, and returns the index.
    pub(super) async fn check_index(
        &self,
        name: &SegmentName,
        segment: Segment,
        index: Index,
    ) -> Result<Index, ArchiveError> {
        let checked = blocking(&*self.cpu, move || segment.check_index(&index).map(|()| index));
        checked.await?.map_err(|reason| {
            let key =
                if reason == FormatError::IndexMismatch { name.index_key() } else { name.key() };
            ArchiveError::corrupt(&key, reason)
        })
    }

    /// Reads one hook with a range read, and verifies its checksum and id. `codec_name` is from the segment's row.
    pub(super) async fn hook(
        &self,
        key: &str,
        codec_name: Option<&str>,
        at: Location,
        id: HookId,
    ) -> Result<Envelope, ArchiveError> {
        let frame = self.range(key, at.offset, at.length).await?;
        if (frame.len() as u64) < at.length {
            return Err(ArchiveError::corrupt(key, FormatError::Truncated));
        }

        let codec = if let Some(name) = codec_name {
            self.codecs.by_name(name)
        } else {
            // The CRC and the id identify a raw frame, which spares the request for the header.
            if let Ok(hook) = self.decode_one(Raw.id(), frame.clone(), id).await? {
                return Ok(hook);
            }
            self.codecs.by_id(self.header(key).await?.codec_id)
        };
        let codec_id = codec.map_err(|codec| ArchiveError::unknown_codec(key, &codec))?.id();

        let hook = self.decode_one(codec_id, frame, id).await?;
        hook.map_err(|reason| ArchiveError::corrupt(key, reason))
    }

    /// Reads several hooks with one range read, and verifies them like [`Self::hook`]. Leaves out those that fail.
    pub(super) async fn intact_hooks(
        &self,
        key: &str,
        codec_name: Option<&str>,
        hooks: Vec<(HookId, Location)>,
    ) -> Result<Vec<(Seq, Envelope)>, ArchiveError> {
        let start = hooks.iter().map(|(_, at)| at.offset).min().unwrap_or(0);
        let end =
            hooks.iter().map(|(_, at)| at.offset.saturating_add(at.length)).max().unwrap_or(0);
        let frames = self.range(key, start, end - start).await?;

        let codecs = self.codecs.clone();
        let codec_name = codec_name.unwrap_or(Raw.name()).to_owned();
        let decode = move |(id, at): (HookId, Location)| {
            let from = frames.get(usize::try_from(at.offset - start).ok()?..)?;
            // A copy, so that one hook does not keep the entire range in memory.
            let frame = Bytes::copy_from_slice(from.get(..usize::try_from(at.length).ok()?)?);
            let (hook, _) = hook_in_frame(codecs.by_name(&codec_name).ok()?, &frame, id).ok()?;
            Some((at.seq, hook))
        };
        blocking(&*self.cpu, move || hooks.into_iter().filter_map(decode).collect()).await
    }

    /// Decodes the frame of the hook `id` off the runtime, with a codec that the node has.
    async fn decode_one(
        &self,
        codec_id: u8,
        frame: Bytes,
        id: HookId,
    ) -> Result<Result<Envelope, FormatError>, ArchiveError> {
        let codecs = self.codecs.clone();
        let decode = move || {
            let codec = codecs.by_id(codec_id).map_err(|_| FormatError::UnsupportedFormat)?;
            hook_in_frame(codec, &frame, id).map(|(hook, _)| hook)
        };
        blocking(&*self.cpu, decode).await
    }
}
