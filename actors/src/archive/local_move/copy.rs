//! Copies the segments of one directory into the bucket, and later deletes their local files. Both can be repeated.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::super::bucket::{Bucket, ObjectPart, read_part};
use super::super::compactor::CompactorMsg;
use super::super::selection::frames_of;
use super::super::{Archive, ArchiveError, ArchiveHandle, blocking};
use super::key_under;
use crate::model::archive::{Index, Layout, SegmentError, SegmentName, SegmentRow};
use crate::ports::{Blob, BlobError};

/// A segment of this store, with its keys before and after the move.
pub(super) struct MovingSegment {
    /// The keys that its local files may have.
    originals: Vec<SegmentRow>,
    pub(super) copy: SegmentRow,
    /// Its row, unless that has the keys of the copy. It names a local file, or an object under a key prefix that was
    /// changed during the move.
    earlier: Option<SegmentRow>,
}

impl MovingSegment {
    /// Returns `None` for a row whose keys are not those of a segment.
    pub(super) fn new(row: SegmentRow, from: &[Layout], to: &Layout) -> Option<Self> {
        let under = |layout: &Layout| {
            let (key, idx_key) = (key_under(layout, &row.key)?, key_under(layout, &row.idx_key)?);
            Some(SegmentRow { key, idx_key, ..row.clone() })
        };
        let copy = under(to)?;
        let originals = from.iter().filter_map(under).collect();
        Some(Self { originals, earlier: (row.key != copy.key).then_some(row), copy })
    }

    /// The directory of the copy, with its final `/`.
    pub(super) fn directory(&self) -> &str {
        self.copy.key.rfind('/').map_or("", |slash| &self.copy.key[..=slash])
    }
}

/// One directory of the bucket, as it was listed at the start of a step.
pub(super) struct TargetDirectory<'a> {
    archive: &'a Archive,
    compactor: &'a ArchiveHandle,
    keys: BTreeSet<String>,
}

impl<'a> TargetDirectory<'a> {
    pub(super) async fn list(
        archive: &'a Archive,
        compactor: &'a ArchiveHandle,
        prefix: &str,
    ) -> Result<Self, ArchiveError> {
        Ok(Self {
            archive,
            compactor,
            keys: archive.bucket.keys(prefix).await?.into_iter().collect(),
        })
    }

    fn local(&self) -> Option<Bucket> {
        let bucket = &self.archive.bucket;
        Some(Bucket { blob: bucket.local_move.files.clone()?, ..bucket.clone() })
    }

    /// Returns false if neither place has the segment.
    pub(super) async fn copy(&self, segment: &MovingSegment) -> Result<bool, ArchiveError> {
        let MovingSegment { originals, copy, earlier } = segment;
        let is_listed = self.keys.contains(&copy.key);
        let is_repointed = earlier.is_none();

        // Only a verified copy changes the key of a row. With an unchanged key prefix, the row proves nothing.
        if is_listed && is_repointed && originals.iter().all(|original| original.key != copy.key) {
            return Ok(true);
        }

        // An operator may have copied the segment, or the host that this one replaces.
        let bucket = &self.archive.bucket.blob;
        let is_in_bucket = self.upload_local_file(segment).await?
            || (is_listed && (is_repointed || self.read_own(bucket, copy).await?.is_some()))
            || self.upload_earlier_object(segment).await?;

        if is_in_bucket && !is_repointed {
            let row = Box::new(copy.clone());
            let adopt = |reply| CompactorMsg::Adopt { row, settles: BTreeSet::new(), reply };
            self.compactor.call(adopt).await?;
        }
        Ok(is_in_bucket)
    }

    /// Returns false if the segment has no local file.
    async fn upload_local_file(&self, segment: &MovingSegment) -> Result<bool, ArchiveError> {
        let Some(local) = self.local() else { return Ok(false) };
        for original in segment.earlier.iter().chain(&segment.originals) {
            if self.upload(&local.blob, original, &segment.copy).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Copies a segment that only an earlier key prefix of the bucket has: it was written during the move, or its local
    /// files are deleted. Returns false if there is no such object.
    async fn upload_earlier_object(&self, segment: &MovingSegment) -> Result<bool, ArchiveError> {
        let MovingSegment { originals, copy, earlier } = segment;
        let Some(earlier) = earlier else { return Ok(false) };

        match self.upload(&self.archive.bucket.blob, earlier, copy).await {
            // A bucket policy may exclude the key of a local file.
            Err(ArchiveError::Bucket { key, error: BlobError::Forbidden(_) })
                if originals.iter().any(|original| original.key == key) =>
            {
                Ok(false)
            }
            uploaded => uploaded,
        }
    }

    /// Returns false if `from` lacks the original. No object of the bucket is replaced.
    async fn upload(
        &self,
        from: &Arc<dyn Blob>,
        original: &SegmentRow,
        copy: &SegmentRow,
    ) -> Result<bool, ArchiveError> {
        let Some(object) = self.read_own(from, original).await? else { return Ok(false) };
        let index = read_if_present(from, &original.idx_key).await?;

        // The index first: after a restore, the hooks of a segment without one would be delivered again.
        let bucket = &self.archive.bucket;
        let create = async {
            if let Some(index) = index {
                bucket.create(&copy.idx_key, index).await?;
            }
            bucket.create(&copy.key, object).await
        };
        match create.await {
            // The original may be the corrupt one.
            Err(ArchiveError::Bucket { error: BlobError::AlreadyExists, .. })
                if self.is_intact(copy).await =>
            {
                Ok(true)
            }
            created => created.map(|()| true),
        }
    }

    /// Reads a segment, unless it is absent or another store's. A corrupt one is returned, because its other hooks are
    /// still readable.
    async fn read_own(
        &self,
        blob: &Arc<dyn Blob>,
        row: &SegmentRow,
    ) -> Result<Option<Bytes>, ArchiveError> {
        let Some(object) = read_if_present(blob, &row.key).await? else { return Ok(None) };
        let row = row.clone();
        let decode = self.archive.bucket.decoder(None);
        let unless_foreign = move || {
            let is_foreign = match decode(&object) {
                Ok(segment) => frames_of(segment, &row).is_err(),
                Err(SegmentError::UnknownCodec { sha256, .. }) => {
                    row.sha256.is_some_and(|own| own != sha256)
                }
                Err(SegmentError::Defect(_)) => false,
            };
            if is_foreign { None } else { Some(object) }
        };
        blocking(&*self.archive.bucket.cpu, unless_foreign).await
    }

    /// Whether the bucket has the segment of this row and its index. An error counts as no.
    async fn is_intact(&self, row: &SegmentRow) -> bool {
        let Bucket { blob, .. } = &self.archive.bucket;
        let Ok(Some(object)) = self.read_own(blob, row).await else { return false };
        let Ok(Some(index)) = read_if_present(blob, &row.idx_key).await else { return false };
        let decode = self.archive.bucket.decoder(row.codec_name());
        let check = move || -> Result<(), SegmentError> {
            let index = Index::decode(&index)?;
            Ok(decode(&object)?.check_index(&index)?)
        };
        matches!(blocking(&*self.archive.bucket.cpu, check).await, Ok(Ok(())))
    }

    /// Deletes the local files of a segment that has moved.
    pub(super) async fn delete_original(
        &self,
        segment: &MovingSegment,
    ) -> Result<(), ArchiveError> {
        let MovingSegment { originals, copy, earlier } = segment;
        let has_moved = earlier.is_none() && self.keys.contains(&copy.key);
        let Some(local) = self.local().filter(|_| has_moved) else { return Ok(()) };
        for original in originals {
            local.delete(&original.key).await?;
            if self.keys.contains(&copy.idx_key) {
                local.delete(&original.idx_key).await?;
            }
        }
        Ok(())
    }

    /// Deletes the local manifest of a segment's directory, if no segment is left there.
    pub(super) async fn delete_manifest(
        &self,
        segment: &MovingSegment,
    ) -> Result<(), ArchiveError> {
        let Some(local) = self.local() else { return Ok(()) };
        for original in &segment.originals {
            if let Some(directory) =
                SegmentName::parse(&original.key).and_then(|name| name.directory())
                && local.segments(&directory.prefix, None).await?.is_empty()
            {
                local.delete(&directory.manifest_key()).await?;
            }
        }
        Ok(())
    }
}

async fn read_if_present(blob: &Arc<dyn Blob>, key: &str) -> Result<Option<Bytes>, ArchiveError> {
    match read_part(blob, key, ObjectPart::Range { offset: 0, length: u64::MAX }).await {
        Err(error) if error.is_missing() => Ok(None),
        read => read.map(Some),
    }
}
