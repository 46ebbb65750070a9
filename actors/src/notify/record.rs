//! The record of the reported entries, and of what each URL has confirmed.
//!
//! Its file has a fixed size and is overwritten in place, so a write needs no free space. The file has two copies, which are
//! written and synced in turn, so a power cut tears at most one. A copy is the SHA-256 of the JSON in hexadecimal, a space,
//! the JSON, and spaces up to [`COPY_BYTES`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tracing::warn;

use super::message::{MAX_NAME_BYTES, MAX_TITLE_BYTES};
use crate::health::Severity;
use crate::model::digest::sha256_hex;

const VERSION: u32 = 1;

/// The size of one copy. It holds [`MAX_ENTRIES`] of the greatest size.
pub(super) const COPY_BYTES: usize = 64 << 10;

/// The limit on the entries of a record.
pub(super) const MAX_ENTRIES: usize = 32;

/// The longest wait for the file, so that a disk that hangs delays a message by no more than this.
pub(super) const FILE_WAIT: Duration = Duration::from_secs(1);

/// The file of the record.
#[async_trait]
pub trait RecordFile: Send + Sync + 'static {
    /// Returns up to `max_bytes` of the contents. They are empty if there is no file, or if it cannot be read.
    async fn read(&self, max_bytes: usize) -> Vec<u8>;

    /// Overwrites a part of the file, and syncs it.
    async fn write(&self, offset: usize, bytes: Vec<u8>) -> Result<(), String>;
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NotifyRecord {
    v: u32,
    /// By the hash of the dependency's name.
    pub(super) entries: BTreeMap<String, ReportedEntry>,
}

/// An entry that has lasted long enough to be reported. It stays for a while after its end, so that a return is recognized.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReportedEntry {
    /// The id in its messages. It is stored because it depends on the node's name, which a restart can change.
    pub(super) id: String,
    pub(super) thing: String,
    /// The title at the last change of the severity.
    pub(super) title: String,
    pub(super) severity: Severity,
    pub(super) is_open: bool,
    /// In Unix milliseconds, like the next field.
    pub(super) began_ms: u64,
    /// The time at which it ended or became a warning, unless it has come back since.
    pub(super) lowered_ms: Option<u64>,
    /// The number of times that it has come back soon afterwards.
    pub(super) returns: u32,
    /// A bit for each problem that it had at its last confirmed message.
    pub(super) problems: u64,
    /// By the fingerprint of a URL. A notice is removed when the URL confirms the end.
    pub(super) notices: BTreeMap<String, Notice>,
}

/// The state of one entry at one URL.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Notice {
    /// The severity that the URL should show. `None` is the end.
    pub(super) due: Option<Severity>,
    /// The URL has confirmed `due`. Comparing `shown` is not enough: an unconfirmed message may have arrived since.
    pub(super) is_confirmed: bool,
    /// The severity of the last confirmed message, and its time in Unix milliseconds.
    pub(super) shown: Option<Severity>,
    pub(super) shown_ms: u64,
}

impl Default for NotifyRecord {
    fn default() -> Self {
        Self { v: VERSION, entries: BTreeMap::new() }
    }
}

impl NotifyRecord {
    /// Returns one copy.
    pub fn encode(&self) -> Vec<u8> {
        // Strings and integers always serialize.
        let json = serde_json::to_string(self).unwrap_or_default();
        let mut copy = format!("{} {json}", sha256_hex(json.as_bytes())).into_bytes();
        copy.resize(COPY_BYTES, b' ');
        copy
    }

    /// Returns the first intact copy in `file`.
    pub fn decode(file: &[u8]) -> Option<Self> {
        file.chunks(COPY_BYTES).find_map(Self::decode_copy)
    }

    fn decode_copy(copy: &[u8]) -> Option<Self> {
        let (checksum, json) = str::from_utf8(copy).ok()?.trim_end().split_once(' ')?;
        if checksum != sha256_hex(json.as_bytes()) {
            return None;
        }

        let record: Self = serde_json::from_str(json).ok()?;
        let is_bounded = |entry: &ReportedEntry| {
            entry.title.len() <= MAX_TITLE_BYTES && entry.thing.len() <= MAX_NAME_BYTES
        };
        let is_valid = record.v == VERSION
            && record.entries.len() <= MAX_ENTRIES
            && record.entries.values().all(is_bounded);
        is_valid.then_some(record)
    }
}

/// Keeps the file equal to a record. A disk that hangs holds up one call, and not the caller.
pub(super) struct RecordWriter {
    file: Arc<dyn RecordFile>,
    /// The record in the file, or in the write in progress. `None` if that is unknown.
    written: Option<NotifyRecord>,
    reading: Option<BoxFuture<'static, Vec<u8>>>,
    writing: Option<BoxFuture<'static, Result<(), String>>>,
    has_failed: bool,
}

impl RecordWriter {
    pub(super) fn new(file: Arc<dyn RecordFile>) -> Self {
        Self { file, written: None, reading: None, writing: None, has_failed: false }
    }

    /// Returns the stored record, or an empty one. `None` means that the disk has not responded.
    pub(super) async fn load(&mut self) -> Option<NotifyRecord> {
        let file = Arc::clone(&self.file);
        let reading = self
            .reading
            .get_or_insert_with(|| Box::pin(async move { file.read(2 * COPY_BYTES).await }));
        let contents = timeout(FILE_WAIT, reading).await.ok()?;
        self.reading = None;

        let record = NotifyRecord::decode(&contents);
        if record.is_none() && !contents.is_empty() {
            warn!("the file notified is corrupt; messages about current entries are sent again");
        }
        Some(record.unwrap_or_default())
    }

    /// Writes `record` if it has changed. The first call always writes, which allocates the file while the disk has space.
    pub(super) async fn save(&mut self, record: &NotifyRecord) {
        self.finish_write().await;
        if self.writing.is_some() || self.written.as_ref() == Some(record) {
            return;
        }

        let file = Arc::clone(&self.file);
        let copy = record.encode();
        self.written = Some(record.clone());
        self.writing = Some(Box::pin(async move {
            file.write(0, copy.clone()).await?;
            file.write(COPY_BYTES, copy).await
        }));
        self.finish_write().await;
    }

    async fn finish_write(&mut self) {
        let Some(writing) = &mut self.writing else { return };
        let Ok(result) = timeout(FILE_WAIT, writing).await else { return };
        self.writing = None;

        if let Err(error) = &result {
            self.written = None;
            if !self.has_failed {
                warn!(%error, "cannot write the file notified; a restart may repeat messages, or omit the end of an entry");
            }
        }
        self.has_failed = result.is_err();
    }
}
