//! Moves the archive from the data directory into the bucket, after a restart that has changed `storage`.
//!
//! The first start with the bucket writes the row `m:archive_move`. While that row exists, the catalogue keeper runs the
//! [`mover`], which repeats these steps after every start:
//!
//! 1. [Copy](copy) each segment of this store under the new key prefix, and point its catalogue row at the copy.
//! 2. Take a backup.
//! 3. Delete the local files of the copied segments, and then the row.
//!
//! Invariants:
//!
//! 1. The catalogue decides what is copied and deleted. A file that it does not list stays where it is.
//! 2. While the row exists, a segment can be read under its old key and its new one, wherever it is. That includes a store
//!    that was restored from a backup of this period, whose catalogue is behind the bucket.
//! 3. A local file is deleted only if the bucket lists its copy, and a backup has the row that points at the copy.
//! 4. The move ends only when the configured key prefix has every segment that the data directory or the bucket has. After a
//!    change of the prefix, step 1 copies the segments again. The objects under the earlier prefix stay.
//! 5. Retention waits for the end of the move, because it knows only one place of each segment.

mod copy;
mod mover;

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::info;

pub(super) use self::mover::Mover;
use super::bucket::{ObjectPart, read_part};
use super::{Archive, ArchiveError, ArchiveSetup};
use crate::backup::BackupHandle;
use crate::last_error::LastError;
use crate::model::archive::{Layout, SegmentName};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::META_ARCHIVE_UPLOAD;
use crate::model::keys::meta::META_ARCHIVE_MOVE;
use crate::ports::{Blob, KvError, Lane};
use crate::store::StoreHandle;

const VERSION: u32 = 1;

/// The key prefixes of a catalogue are shorter, so a longer row is corrupt.
const MAX_ROW_BYTES: usize = 65_536;

/// The row `m:archive_move`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct MoveRecord {
    v: u32,
    /// The prefixes that the catalogue had before the move. There are several after a change of `storage.key_prefix`, or
    /// after a move that was undone. A row that points at its copy no longer shows which of them its local files have.
    key_prefixes: BTreeSet<String>,
}

impl MoveRecord {
    fn decode(row: &[u8]) -> Option<Self> {
        if row.len() > MAX_ROW_BYTES {
            return None;
        }
        serde_json::from_slice(row).ok().filter(|record: &Self| record.v == VERSION)
    }

    /// A row that cannot be decoded still continues the move, which checks every file against the catalogue.
    fn read(store: &StoreHandle) -> Result<Option<Self>, KvError> {
        let row = store.get(Cf::Default, META_ARCHIVE_MOVE)?;
        Ok(row.map(|row| Self::decode(&row).unwrap_or_default()))
    }

    fn layouts(self) -> Vec<Layout> {
        self.key_prefixes.into_iter().map(|key_prefix| Layout { key_prefix }).collect()
    }

    fn write(&self, batch: &mut Batch) {
        // Strings and integers always serialize.
        batch.put(Cf::Default, META_ARCHIVE_MOVE, &serde_json::to_vec(self).unwrap_or_default());
    }
}

#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ArchiveMovePhase")]
pub enum MovePhase {
    #[default]
    Copying,
    BackingUp,
    Deleting,
}

/// The move of the archive from the data directory to a bucket.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveMove {
    pub phase: MovePhase,
    pub segments: u64,
    /// The segments that the phase has finished.
    pub segments_done: u64,
    pub last_error: Option<String>,
    pub message: String,
}

/// The progress of a move since the start of the node.
#[derive(Clone, Debug, Default)]
pub(crate) struct MoveStatus {
    /// This start begins a move, whose row is not durable yet.
    is_unrecorded: bool,
    pub(crate) phase: MovePhase,
    segments: u64,
    /// The segments that the phase has finished. A step that is repeated does not lower it.
    done: u64,
    /// The error of the last step, if it failed.
    pub(crate) error: Option<LastError>,
}

impl MoveStatus {
    /// Returns a number that changes with any progress.
    pub(crate) const fn position(&self) -> u64 {
        (self.done << 2) | self.phase as u64
    }

    pub(crate) fn message(&self) -> String {
        let Self { done, segments, .. } = self;
        match self.phase {
            // They are not counted yet.
            MovePhase::Copying if *segments == 0 => "The archive is moving to the bucket.".to_owned(),
            MovePhase::Copying => {
                format!("The archive is moving to the bucket: {done} of {segments} segments are copied.")
            }
            MovePhase::BackingUp => {
                "The archive is copied to the bucket. Its local files are deleted after the next backup.".to_owned()
            }
            MovePhase::Deleting => format!(
                "The archive is copied to the bucket. The local files of {done} of {segments} segments are deleted."
            ),
        }
    }

    /// Returns the member `archive_move` of the node's status.
    pub(crate) fn report(&self) -> ArchiveMove {
        ArchiveMove {
            phase: self.phase,
            segments: self.segments,
            segments_done: self.done,
            last_error: self.error.as_ref().map(|error| error.text.clone()),
            message: self.message(),
        }
    }
}

/// The part of a move that every read of the archive needs. Cheap to clone.
#[derive(Clone)]
pub(super) struct LocalMove {
    store: StoreHandle,
    /// The object store in the data directory, if it exists and `storage` is a bucket.
    files: Option<Arc<dyn Blob>>,
    status: watch::Sender<MoveStatus>,
}

impl LocalMove {
    pub(super) fn new(store: &StoreHandle) -> Self {
        Self { store: store.clone(), files: None, status: watch::Sender::default() }
    }

    pub(super) fn is_unrecorded(&self) -> bool {
        self.status.borrow().is_unrecorded
    }

    pub(super) fn is_active(&self) -> Result<bool, KvError> {
        Ok(self.is_unrecorded() || self.store.get(Cf::Default, META_ARCHIVE_MOVE)?.is_some())
    }

    /// Whether reads search both places. In doubt they do, so that no segment is reported as missing.
    fn may_be_active(&self) -> bool {
        self.is_active().unwrap_or(true)
    }

    /// Whether a reader may have the old key of a segment that has moved. It can have read the row before the move ended.
    pub(super) fn may_have_old_keys(&self) -> bool {
        let has_copied = self.status.borrow().phase != MovePhase::Copying;
        has_copied || self.may_be_active()
    }

    /// Returns the local files while they count as a part of the archive.
    pub(super) fn readable_files(&self) -> Option<&Arc<dyn Blob>> {
        self.files.as_ref().filter(|_| self.may_be_active())
    }

    /// Reads the local file from which the object `key` was copied. Returns `None` if there is none, or it cannot be read.
    pub(super) async fn read_original(&self, key: &str, part: ObjectPart) -> Option<Bytes> {
        let files = self.files.as_ref()?;
        for layout in MoveRecord::read(&self.store).ok()??.layouts() {
            if let Ok(read) = read_part(files, &key_under(&layout, key)?, part).await {
                return Some(read);
            }
        }
        None
    }
}

/// Returns the key that a segment or an index has under another key prefix.
pub(super) fn key_under(layout: &Layout, key: &str) -> Option<String> {
    let file = key.rsplit('/').next()?;
    Some(match SegmentName::parse(key)?.directory() {
        Some(directory) => format!("{}{}/{file}", layout.day(directory.day), directory.node),
        None => format!("{}{file}", layout.undated()),
    })
}

fn key_prefix_of(key: &str) -> Option<&str> {
    key.strip_suffix(&key_under(&Layout::default(), key)?)
}

impl Archive {
    /// `begins` is set at the first start with a bucket.
    pub(crate) fn moving_from(mut self, local: Option<&ArchiveSetup>, begins: bool) -> Self {
        let local_move = &mut self.bucket.local_move;
        local_move.files = local.map(|local| Arc::clone(&local.blob));
        local_move.status.send_modify(|status| status.is_unrecorded = begins);
        self
    }

    pub(crate) fn backed_up_by(self, backup: &BackupHandle) -> Self {
        Self { backup: backup.settings().map(|_| backup.clone()), ..self }
    }

    /// Returns `None` unless a move is in progress.
    pub(crate) fn move_status(&self) -> Result<Option<MoveStatus>, KvError> {
        let local_move = &self.bucket.local_move;
        Ok(local_move.is_active()?.then(|| local_move.status.borrow().clone()))
    }

    /// Prepares this start for a move, and makes one that it begins durable. Should run before the Compactor and the first
    /// backup.
    pub(crate) async fn record_move(&self) -> Result<(), ArchiveError> {
        let local_move = &self.bucket.local_move;
        if !local_move.is_active()? {
            return Ok(());
        }

        // The Compactor would repeat an interrupted upload under its old key. Its hooks still have their obligations.
        let mut batch = Batch::default();
        let days = self.bucket.layout.days();
        if self.upload_in_progress()?.is_some_and(|name| !name.key().starts_with(&days)) {
            batch.delete(Cf::Default, META_ARCHIVE_UPLOAD);
        }

        // If an earlier start has written the row, the catalogue may have lost its old prefixes by now.
        if MoveRecord::read(&self.store)?.is_none() {
            let key_prefixes = self.catalogued_prefixes().await?;
            if !key_prefixes.is_empty() {
                MoveRecord { v: VERSION, key_prefixes }.write(&mut batch);
                info!("moving the archive from the data directory to the bucket");
            }
        }

        self.store.apply_synced(batch, Lane::Background).await?;
        local_move.status.send_modify(|status| status.is_unrecorded = false);
        Ok(())
    }

    async fn catalogued_prefixes(&self) -> Result<BTreeSet<String>, ArchiveError> {
        let mut prefixes = BTreeSet::new();
        let mut scan = self.all_rows();
        while let Some(rows) = self.next_rows(&mut scan).await? {
            let of_page = rows.iter().flatten().filter_map(|row| key_prefix_of(&row.key));
            prefixes.extend(of_page.map(str::to_owned));
        }
        Ok(prefixes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = include_str!("../../../tests/golden/archive_move.json");

    #[test]
    fn the_row_keeps_its_format() {
        let record = MoveRecord::decode(GOLDEN.as_bytes()).unwrap();
        assert_eq!(record, MoveRecord { v: 1, key_prefixes: ["old/".to_owned()].into() });
        assert_eq!(serde_json::to_string(&record).unwrap(), GOLDEN.trim_end());

        let too_long = GOLDEN.replace("old/", &"a".repeat(MAX_ROW_BYTES));
        for row in [&GOLDEN[..10], &GOLDEN.replace('1', "2"), &too_long] {
            assert_eq!(MoveRecord::decode(row.as_bytes()), None);
        }
    }
}
