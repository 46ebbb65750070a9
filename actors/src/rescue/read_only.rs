//! The ports through which a copy reaches everything that it shares with running nodes.
//!
//! A method that is not implemented here has a default that does nothing, or that calls these methods.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::archive::{ArchiveConfig, ArchiveSetup};
use crate::model::intake::{LogIdentity, LogRecord};
use crate::node::{NodeOptions, Purpose};
use crate::ports::{
    Blob, BlobBody, BlobEntry, BlobError, BlobKey, BlobListing, BlobMeta, BlobPage, Event, Events,
    IntakeClass, IntakeError, IntakeLog, LogPage, LogPositions, LogRead, PeerResponder,
    PeerResponses, SharedEntry, SharedError, SharedHead, SharedSources, SharedSubscription,
    SharedWrite, TopicSettings,
};

const DENIED: &str = "the copy of another node's store changes no shared data";

#[derive(Debug)]
struct ReadOnly<T: ?Sized> {
    port: Arc<T>,
    progress: watch::Sender<()>,
    /// The start of the keys that an object store accepts: any for claim packs, whose keys are new.
    writable_prefix: Option<String>,
}

impl<T: ?Sized> ReadOnly<T> {
    fn new(port: &Arc<T>, progress: &watch::Sender<()>) -> Self {
        Self { port: Arc::clone(port), progress: progress.clone(), writable_prefix: None }
    }

    fn check_writable(&self, key: &BlobKey) -> Result<(), BlobError> {
        let is_writable = |prefix: &String| key.as_str().starts_with(prefix);
        if self.writable_prefix.as_ref().is_some_and(is_writable) {
            Ok(())
        } else {
            Err(forbidden())
        }
    }

    /// Passes on the result of a request. A successful one is progress.
    fn report_progress<R, E>(&self, read: Result<R, E>) -> Result<R, E> {
        read.inspect(|_| self.progress.send_replace(()))
    }
}

/// Returns `blob` without its writes and deletes.
pub fn read_only(blob: &Arc<dyn Blob>) -> Arc<dyn Blob> {
    Arc::new(ReadOnly::new(blob, &watch::Sender::default()))
}

struct NoEvents;

impl Events for NoEvents {
    fn emit(&self, _: &Event<'_>) {}
}

/// Turns the options of the peer into those of its copy. An option that is not named here is off.
pub(super) fn options(peer: NodeOptions, progress: &watch::Sender<()>) -> NodeOptions {
    let NodeOptions { mut archive, mut backup, mut intake, mut shared_sources, .. } = peer;

    let wrap = |blob: &mut Arc<dyn Blob>| *blob = Arc::new(ReadOnly::new(blob, progress));
    if let Some(archive) = &mut archive {
        wrap(&mut archive.blob);
    }
    if let Some(backup) = &mut backup {
        backup.secondary.iter_mut().for_each(wrap);
        wrap(&mut backup.primary);
    }
    if let Some(intake) = &mut intake {
        intake.log = Arc::new(ReadOnly::new(&intake.log, progress));
        // The settings of a topic matter only to a writer.
        intake.settings.verify_topic = false;
    }
    if let Some(shared) = &mut shared_sources {
        shared.port = Arc::new(ReadOnly::new(&shared.port, progress));
    }

    let for_packs = |blob: &Arc<dyn Blob>| -> Arc<dyn Blob> {
        Arc::new(ReadOnly { writable_prefix: Some(String::new()), ..ReadOnly::new(blob, progress) })
    };
    NodeOptions {
        archive,
        backup,
        intake,
        shared_sources,
        claims: peer.claims.map(|claims| claims.wrapped(for_packs, &(Arc::new(NoEvents) as _))),
        mode: peer.mode,
        codecs: peer.codecs,
        fleet_name: peer.fleet_name,
        audit: peer.audit,
        key_client: peer.key_client,
        dlq: peer.dlq,
        max_elapsed_is_default: peer.max_elapsed_is_default,
        longest_attempt_ms: peer.longest_attempt_ms,
        history: peer.history,
        secrets: peer.secrets,
        ..NodeOptions::default()
    }
    .for_purpose(Purpose::Rescue)
}

/// Returns an archive that accepts new objects below its own prefix, and writes segments only for a flush.
pub(super) fn for_segments(target: &ArchiveSetup, progress: &watch::Sender<()>) -> ArchiveSetup {
    let writable_prefix = Some(format!("{}archive/", target.config.key_prefix));
    let blob = Arc::new(ReadOnly { writable_prefix, ..ReadOnly::new(&target.blob, progress) });
    ArchiveSetup { blob, config: ArchiveConfig { interval_ms: 0, ..target.config.clone() } }
}

type Deadline = Option<Instant>;

fn forbidden() -> BlobError {
    BlobError::Forbidden(DENIED.to_owned())
}

#[async_trait]
impl Blob for ReadOnly<dyn Blob> {
    async fn put(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Deadline,
    ) -> Result<(), BlobError> {
        self.check_writable(key)?;
        self.report_progress(self.port.put(key, body, deadline).await)
    }

    async fn put_if_absent(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Deadline,
    ) -> Result<(), BlobError> {
        self.check_writable(key)?;
        self.report_progress(self.port.put_if_absent(key, body, deadline).await)
    }

    async fn delete(&self, _: &BlobKey, _: Deadline) -> Result<(), BlobError> {
        Err(forbidden())
    }

    async fn get(&self, key: &BlobKey, deadline: Deadline) -> Result<Bytes, BlobError> {
        self.report_progress(self.port.get(key, deadline).await)
    }

    async fn get_range(
        &self,
        key: &BlobKey,
        offset: u64,
        length: u64,
        deadline: Deadline,
    ) -> Result<Bytes, BlobError> {
        self.report_progress(self.port.get_range(key, offset, length, deadline).await)
    }

    async fn get_range_of(
        &self,
        key: &BlobKey,
        version: &str,
        offset: u64,
        length: u64,
        deadline: Deadline,
    ) -> Result<Bytes, BlobError> {
        self.report_progress(self.port.get_range_of(key, version, offset, length, deadline).await)
    }

    async fn head(&self, key: &BlobKey, deadline: Deadline) -> Result<BlobMeta, BlobError> {
        self.report_progress(self.port.head(key, deadline).await)
    }

    // Listings are not progress, because the Eraser can repeat one for ever.
    async fn list(&self, prefix: &str, deadline: Deadline) -> Result<Vec<BlobEntry>, BlobError> {
        self.port.list(prefix, deadline).await
    }

    async fn list_page(
        &self,
        query: &BlobListing,
        deadline: Deadline,
    ) -> Result<BlobPage, BlobError> {
        self.port.list_page(query, deadline).await
    }
}

#[async_trait]
impl IntakeLog for ReadOnly<dyn IntakeLog> {
    async fn publish(&self, _: u32, _: Vec<LogRecord>) -> Result<u64, IntakeError> {
        Err(IntakeError::new(IntakeClass::Permanent, DENIED))
    }

    async fn positions(&self, partition: u32) -> Result<LogPositions, IntakeError> {
        self.port.positions(partition).await
    }

    async fn read(&self, partition: u32, from: u64, max: usize) -> Result<LogPage, IntakeError> {
        self.report_progress(self.port.read(partition, from, max).await)
    }

    async fn read_on(&self, partition: u32, from: u64, max: usize) -> Result<LogRead, IntakeError> {
        self.report_progress(self.port.read_on(partition, from, max).await)
    }

    async fn topic(&self) -> Result<TopicSettings, IntakeError> {
        self.port.topic().await
    }

    async fn partitions(&self) -> Result<u32, IntakeError> {
        self.port.partitions().await
    }

    async fn identity(&self) -> Result<LogIdentity, IntakeError> {
        self.port.identity().await
    }

    fn upload_time(&self, bytes: usize) -> Duration {
        self.port.upload_time(bytes)
    }

    fn kind(&self) -> &'static str {
        self.port.kind()
    }

    fn keeps(&self) -> Option<Duration> {
        self.port.keeps()
    }
}

fn denied<T>() -> Result<T, SharedError> {
    Err(SharedError { message: DENIED.to_owned(), is_timeout: false })
}

#[async_trait]
impl SharedSources for ReadOnly<dyn SharedSources> {
    async fn head(&self) -> Result<SharedHead, SharedError> {
        self.port.head().await
    }

    async fn load(&self) -> Result<BTreeMap<String, Vec<u8>>, SharedError> {
        self.port.load().await
    }

    async fn counters(&self) -> Result<BTreeMap<String, u64>, SharedError> {
        self.port.counters().await
    }

    async fn get(&self, id: &str) -> Result<SharedEntry, SharedError> {
        self.port.get(id).await
    }

    async fn replace(
        &self,
        _: &str,
        _: &SharedEntry,
        _: &SharedEntry,
        _: usize,
    ) -> Result<SharedWrite, SharedError> {
        denied()
    }

    async fn refill(&self, _: &[(String, &[u8])], _: u64) -> Result<(), SharedError> {
        denied()
    }

    /// The copy polls. As a subscriber it would count as a node, for which the others wait.
    fn subscribe(
        &self,
        _: Arc<dyn Fn() + Send + Sync>,
        _: Arc<dyn PeerResponder>,
    ) -> SharedSubscription {
        Box::new(())
    }

    async fn query_peers(&self, _: &str) -> Result<PeerResponses, SharedError> {
        denied()
    }
}
