//! An in-memory object store with fault injection. Like a bucket, it outlives the node that writes to it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::time::{Instant, sleep_until};

use crate::ports::{
    Blob, BlobBody, BlobEntry, BlobError, BlobKey, BlobListing, BlobMeta, BlobPage, BlobVerb,
    GET_MAX_BYTES, is_range_asked,
};

mod fault;
mod minimal;
#[cfg(test)]
mod tests;

pub use fault::BlobFault;
use fault::{Effect, Faults};
pub use minimal::MinimalBlob;

/// The size of each read from a body, in bytes, so that a large source is read in several calls.
const READ_AT_ONCE_BYTES: u64 = 1 << 20;

/// The default number of names on a page of a listing.
const PAGE_NAMES: usize = 1_000;

#[derive(Debug)]
struct Object {
    bytes: Bytes,
    /// The bytes were corrupted after the write.
    damaged: bool,
    /// The number of the write that stored it.
    version: u64,
}

impl Object {
    fn len(&self) -> u64 {
        u64::try_from(self.bytes.len()).unwrap_or(u64::MAX)
    }

    fn range(&self, offset: u64, length: u64) -> Bytes {
        let index = |at| usize::try_from(at).unwrap_or(usize::MAX).min(self.bytes.len());
        self.bytes.slice(index(offset)..index(offset.saturating_add(length)))
    }
}

#[derive(Debug, Default)]
struct State {
    objects: BTreeMap<String, Object>,
    faults: Faults,
    delay: Duration,
    journal: Vec<String>,
    writes: u64,
    page_names: Option<usize>,
    scripted_pages: VecDeque<BlobPage>,
}

/// A simulated object store.
#[derive(Debug, Default)]
pub struct SimBlob {
    state: Mutex<State>,
}

impl SimBlob {
    pub fn empty() -> Arc<Self> {
        Arc::default()
    }

    pub fn fail(&self, fault: BlobFault) {
        self.state().faults.add(fault);
    }

    /// Clears every fault.
    pub fn heal(&self) {
        self.state().faults.heal();
    }

    /// Delays every later call by `delay`. A call with an earlier deadline fails at that deadline, without effect.
    pub fn slow(&self, delay: Duration) {
        self.state().delay = delay;
    }

    /// Limits the pages of `list_page` to this many names.
    pub fn page_names(&self, names: usize) {
        self.state().page_names = Some(names.max(1));
    }

    /// Returns these pages from the next calls of `list_page`, whatever they request.
    pub fn script_pages(&self, pages: Vec<BlobPage>) {
        self.state().scripted_pages = pages.into();
    }

    /// Returns every stored object.
    pub fn objects(&self) -> BTreeMap<String, Bytes> {
        let state = self.state();
        state.objects.iter().map(|(key, object)| (key.clone(), object.bytes.clone())).collect()
    }

    pub fn keys(&self) -> Vec<String> {
        self.state().objects.keys().cloned().collect()
    }

    /// Stores an object under any name, as another writer would.
    pub fn plant(&self, key: &str, bytes: impl Into<Bytes>) {
        self.state().land(key, bytes.into());
    }

    /// Deletes an object without the node's knowledge. Returns whether it existed.
    pub fn lose(&self, key: &str) -> bool {
        self.state().objects.remove(key).is_some()
    }

    /// Corrupts the byte at `offset` of an object. A `get` detects this by the digest, but a range read does not. Returns
    /// whether the byte exists.
    pub fn damage(&self, key: &str, offset: usize) -> bool {
        let mut state = self.state();
        let Some(object) = state.objects.get_mut(key) else { return false };
        let mut bytes = object.bytes.to_vec();
        let Some(byte) = bytes.get_mut(offset) else { return false };
        *byte ^= 1;
        *object = Object { bytes: bytes.into(), damaged: true, ..*object };
        true
    }

    /// Returns every call so far: `put a/b 12`, `put_if_absent a/b 12`, `get a/b`, `get_range a/b 0+4`, `delete a/b`,
    /// `list a/`, `head a/b`, `list_page a/`. A `get_range_of` appears as `get_range`.
    pub fn journal(&self) -> Vec<String> {
        self.state().journal.clone()
    }

    /// Returns the journal and clears it.
    pub fn take_journal(&self) -> Vec<String> {
        std::mem::take(&mut self.state().journal)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a call in the journal and waits for the configured delay.
    ///
    /// # Errors
    /// `deadline`.
    async fn begin(&self, call: String, deadline: Option<Instant>) -> Result<(), BlobError> {
        let delay = {
            let mut state = self.state();
            state.journal.push(call);
            state.delay
        };
        let done_at = Instant::now() + delay;
        match deadline {
            Some(deadline) if deadline <= done_at => {
                sleep_until(deadline).await;
                return Err(BlobError::Deadline);
            }
            Some(_) | None => {}
        }
        if delay.is_zero() {
            tokio::task::yield_now().await;
        } else {
            sleep_until(done_at).await;
        }
        Ok(())
    }

    /// Applies a change that has reached the store, subject to the active faults.
    fn change<T>(
        &self,
        verb: BlobVerb,
        key: &BlobKey,
        change: impl FnOnce(&mut State) -> Result<T, BlobError>,
    ) -> Result<T, BlobError> {
        let mut state = self.state();
        match state.faults.hit(verb, key.as_str()) {
            None => change(&mut state),
            Some((error, Effect::Landed)) => {
                let _lost = change(&mut state);
                Err(error)
            }
            Some((error, Effect::Nothing | Effect::Half)) => Err(error),
        }
    }

    fn read<T>(
        &self,
        verb: BlobVerb,
        key: &BlobKey,
        read: impl FnOnce(&Object) -> Result<T, BlobError>,
    ) -> Result<T, BlobError> {
        let mut state = self.state();
        if let Some((error, _effect)) = state.faults.hit(verb, key.as_str()) {
            return Err(error);
        }
        read(state.objects.get(key.as_str()).ok_or(BlobError::NotFound)?)
    }
}

impl State {
    fn land(&mut self, key: &str, bytes: Bytes) {
        self.writes += 1;
        self.objects.insert(key.to_owned(), Object { bytes, damaged: false, version: self.writes });
    }

    fn entries(&self, prefix: &str) -> impl Iterator<Item = BlobEntry> {
        let from = self.objects.range(prefix.to_owned()..);
        let below = from.take_while(move |(key, _)| key.starts_with(prefix));
        below.map(|(key, object)| BlobEntry { key: key.clone(), bytes: object.len() })
    }

    /// A token is the last name of the previous page.
    fn page(&self, query: &BlobListing) -> BlobPage {
        let start_after = query.token.clone().or_else(|| query.start_after.clone());
        let rest = BlobListing { start_after, ..query.clone() };
        let mut page = rest.page(self.entries(&query.prefix), Vec::new(), None);
        let limit = self.page_names.unwrap_or(PAGE_NAMES);
        if let Some([last, _more, ..]) = page.names().get(limit - 1..) {
            let last = (*last).to_owned();
            page.entries.retain(|entry| entry.key <= last);
            page.prefixes.retain(|prefix| *prefix <= last);
            page.next = Some(last);
        }
        page
    }
}

/// Reads a body in chunks, as an upload does.
async fn read(body: &BlobBody) -> Result<Bytes, BlobError> {
    let mut read = Vec::new();
    let mut at = 0;
    while at < body.bytes() {
        let end = body.bytes().min(at + READ_AT_ONCE_BYTES);
        for piece in body.read(at..end).await? {
            read.extend_from_slice(&piece);
        }
        at = end;
    }
    Ok(read.into())
}

#[async_trait]
impl Blob for SimBlob {
    async fn put(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        self.begin(format!("put {key} {}", body.bytes()), deadline).await?;
        let bytes = read(&body).await?;
        self.change(BlobVerb::Put, key, |state| {
            state.land(key.as_str(), bytes);
            Ok(())
        })
    }

    async fn put_if_absent(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        self.begin(format!("put_if_absent {key} {}", body.bytes()), deadline).await?;
        let bytes = read(&body).await?;
        self.change(BlobVerb::PutIfAbsent, key, |state| match state.objects.get(key.as_str()) {
            Some(there) if there.bytes == bytes => Ok(()),
            Some(_others) => Err(BlobError::AlreadyExists),
            None => {
                state.land(key.as_str(), bytes);
                Ok(())
            }
        })
    }

    async fn get(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<Bytes, BlobError> {
        self.begin(format!("get {key}"), deadline).await?;
        self.read(BlobVerb::Get, key, |object| {
            if object.damaged {
                return Err(BlobError::Integrity("its digest is another".to_owned()));
            }
            if object.bytes.len() > usize::try_from(GET_MAX_BYTES).unwrap_or(usize::MAX) {
                return Err(BlobError::too_much());
            }
            Ok(object.bytes.clone())
        })
    }

    async fn get_range(
        &self,
        key: &BlobKey,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        if !is_range_asked(length)? {
            return Ok(Bytes::new());
        }
        self.begin(format!("get_range {key} {offset}+{length}"), deadline).await?;
        self.read(BlobVerb::GetRange, key, |object| Ok(object.range(offset, length)))
    }

    async fn delete(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<(), BlobError> {
        self.begin(format!("delete {key}"), deadline).await?;
        self.change(BlobVerb::Delete, key, |state| {
            state.objects.remove(key.as_str());
            Ok(())
        })
    }

    async fn list(
        &self,
        prefix: &str,
        deadline: Option<Instant>,
    ) -> Result<Vec<BlobEntry>, BlobError> {
        self.begin(format!("list {prefix}"), deadline).await?;
        let mut state = self.state();
        if let Some((error, _effect)) = state.faults.hit(BlobVerb::List, prefix) {
            return Err(error);
        }
        Ok(state.entries(prefix).collect())
    }

    async fn head(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<BlobMeta, BlobError> {
        self.begin(format!("head {key}"), deadline).await?;
        self.read(BlobVerb::GetRange, key, |object| {
            Ok(BlobMeta { bytes: object.len(), version: Some(object.version.to_string()) })
        })
    }

    async fn get_range_of(
        &self,
        key: &BlobKey,
        version: &str,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        if !is_range_asked(length)? {
            return Ok(Bytes::new());
        }
        self.begin(format!("get_range {key} {offset}+{length}"), deadline).await?;
        self.read(BlobVerb::GetRange, key, |object| match object.version.to_string() == version {
            true => Ok(object.range(offset, length)),
            false => Err(BlobError::replaced(key)),
        })
    }

    async fn list_page(
        &self,
        query: &BlobListing,
        deadline: Option<Instant>,
    ) -> Result<BlobPage, BlobError> {
        self.begin(format!("list_page {}", query.prefix), deadline).await?;
        let mut state = self.state();
        match state.faults.hit(BlobVerb::List, &query.prefix) {
            Some((error, _effect)) => Err(error),
            None => Ok(state.scripted_pages.pop_front().unwrap_or_else(|| state.page(query))),
        }
    }
}
