//! The intake log in a bucket: an adapter of [`IntakeLog`] on any [`Blob`] that enforces conditional creates.
//!
//! | Key, below `<key_prefix>intake/` | Content |
//! | --- | --- |
//! | `id` | The id of the current log |
//! | `<id>/records/<number>` | A [batch of records](LogObject). Record `i` has the position `number * STRIDE + i` |
//! | `<id>/floors/<generation>` | A floor: the objects below this number are trimmed |
//!
//! Every write is a conditional create. Invariants:
//!
//! 1. A number is created only after the one before it, or behind lost ones, so a missing number at or above the floor is a gap.
//! 2. The floor is raised before the objects below it are deleted. Floors are never deleted, so a process that was paused for
//!    any time finds every later one by its number.
//! 3. A publish succeeds only if, *after* its create, the id is unchanged, the floor is not above the object, and the object
//!    before it exists. A create can succeed on a number that was deleted, where no reader looks.
//! 4. Nothing depends on a number under which other bytes may have been sent. Some stores test the condition when a request
//!    begins, so a *late write*, of a failed call or a dead process, replaces what was created since. By invariant 1 only the first
//!    free number can have one. A *spacer* takes that number: an empty batch, or a floor that repeats the previous one.

mod directory;
mod errors;
mod pace;
mod reader;
mod repeat;
#[cfg(test)]
mod tests;
mod writer;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ankusa_core::model::backup::SigningKeys;
use ankusa_core::model::intake::{LogIdentity, LogObject, LogRecord};
use ankusa_core::ports::{
    Appended, Blob, Clock, Cpu, Entropy, IntakeClass, IntakeError, IntakeLog, LogPage,
    LogPositions, LogRead, TopicSettings,
};
use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use self::directory::{LogDirectory, LogHead, ObjectSeries};
use self::errors::failed;
use self::writer::{BucketLogWriter, PublishPiece, WriterRequest};

/// The positions of one object.
const STRIDE: u64 = LogObject::MAX_RECORDS as u64;

/// The number of creates of one key, each with other content, of which a store that enforces the condition rejects one.
const CONDITION_PROBES: usize = 2;

/// The slowest link on which a large publish succeeds: 1 Mbit/s.
const MIN_BYTES_PER_MS: u64 = 125;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketLogSettings {
    /// `storage.key_prefix`.
    pub key_prefix: String,
    /// The least average time between the starts of two creates, unless batches are full.
    pub interval: Duration,
    /// The least age of an object that is trimmed.
    pub keep: Duration,
    /// The time limit of a small publish, and of a request that transfers no records.
    pub timeout: Duration,
    pub signing_keys: SigningKeys,
    /// A missing log reads as an empty one instead of being created, and the check of access writes nothing.
    pub is_read_only: bool,
    /// Ends the error of a store without conditional creates.
    pub fallback_advice: String,
}

impl Default for BucketLogSettings {
    fn default() -> Self {
        Self {
            key_prefix: String::new(),
            interval: Duration::from_millis(100),
            keep: Duration::from_secs(86_400),
            timeout: Duration::from_secs(2),
            signing_keys: SigningKeys::default(),
            is_read_only: false,
            fallback_advice: String::new(),
        }
    }
}

pub struct BucketLog {
    directory: Arc<LogDirectory>,
    clock: Arc<dyn Clock>,
    /// The publishes in progress bound its length.
    writer: mpsc::UnboundedSender<WriterRequest>,
    _task: JoinSet<()>,
}

impl BucketLog {
    /// Starts the task that writes the log. It sends no request before the first call, and ends when the log is dropped.
    pub fn start(
        blob: Arc<dyn Blob>,
        settings: BucketLogSettings,
        clock: Arc<dyn Clock>,
        cpu: Arc<dyn Cpu>,
        entropy: Arc<dyn Entropy>,
    ) -> Self {
        let directory = Arc::new(LogDirectory { blob, settings, cpu, entropy });
        let (writer, requests) = mpsc::unbounded_channel();
        let mut task = JoinSet::new();
        task.spawn(BucketLogWriter::new(Arc::clone(&directory), Arc::clone(&clock)).run(requests));
        Self { directory, clock, writer, _task: task }
    }

    /// Sends one of the requests that return the head, and waits for the reply.
    async fn request_head(
        &self,
        request: fn(writer::Reply<LogHead>) -> WriterRequest,
    ) -> Result<LogHead, IntakeError> {
        let (reply, replied) = oneshot::channel();
        let _ = self.writer.send(request(reply));
        replied.await.map_err(|_| interrupted())?
    }
}

impl fmt::Debug for BucketLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("BucketLog").field(&self.directory.settings).finish()
    }
}

fn identity_of(head: LogHead) -> LogIdentity {
    let id = if head.log == 0 { "none".to_owned() } else { format!("{:032x}", head.log) };
    LogIdentity::new(Some(LogIdentity::BUCKET.to_owned()), Some(id))
}

const fn upload_time(bytes: usize) -> Duration {
    Duration::from_millis(bytes as u64 / MIN_BYTES_PER_MS)
}

fn interrupted() -> IntakeError {
    IntakeError::new(IntakeClass::Unavailable, "a background task of the intake log failed")
}

fn permanent(detail: impl Into<String>) -> IntakeError {
    IntakeError::new(IntakeClass::Permanent, detail)
}

fn check_partition(partition: u32) -> Result<(), IntakeError> {
    if partition != 0 {
        return Err(IntakeError::new(IntakeClass::NotFound, "a bucket has only partition 0"));
    }
    Ok(())
}

#[async_trait]
impl IntakeLog for BucketLog {
    async fn publish(&self, partition: u32, records: Vec<LogRecord>) -> Result<u64, IntakeError> {
        Ok(self.append(partition, records).await?.highest)
    }

    async fn append(
        &self,
        partition: u32,
        records: Vec<LogRecord>,
    ) -> Result<Appended, IntakeError> {
        check_partition(partition)?;
        let (pieces, replies) = PublishPiece::split(records)?;
        let _ = self.writer.send(WriterRequest::Append(pieces));

        // The pieces are written in order, so the last one has the highest position.
        let mut all = Appended { highest: 0, positions: 0 };
        for replied in replies {
            let Appended { highest, positions } = replied.await.map_err(|_| interrupted())??;
            all = Appended { highest, positions: all.positions + positions };
        }
        Ok(all)
    }

    async fn positions(&self, partition: u32) -> Result<LogPositions, IntakeError> {
        check_partition(partition)?;
        let LogHead { floor, next, .. } = self.request_head(WriterRequest::Probe).await?;
        Ok(LogPositions { earliest: floor * STRIDE, end: next * STRIDE })
    }

    async fn read(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogPage, IntakeError> {
        match self.read_on(partition, from, max_records).await? {
            LogRead::Page(page) => Ok(page.part(from, max_records)),
            LogRead::Damaged { cause, .. } => Err(permanent(cause)),
        }
    }

    async fn read_on(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogRead, IntakeError> {
        check_partition(partition)?;

        // At the known end, look for the objects of other processes.
        let mut head = self.request_head(WriterRequest::Known).await?;
        if from >= head.next * STRIDE {
            head = self.request_head(WriterRequest::Probe).await?;
        }
        if !(head.floor * STRIDE..=head.next * STRIDE).contains(&from) {
            return Err(permanent(format!("position {from} is outside the log")));
        }

        self.directory.read(head, from, max_records).await
    }

    async fn topic(&self) -> Result<TopicSettings, IntakeError> {
        Err(permanent("a log in a bucket has no topic"))
    }

    async fn partitions(&self) -> Result<u32, IntakeError> {
        Ok(1)
    }

    async fn identity(&self) -> Result<LogIdentity, IntakeError> {
        self.request_head(WriterRequest::Known).await.map(identity_of)
    }

    async fn check_access(&self, _: u32) -> Result<(), IntakeError> {
        let directory = &self.directory;
        if directory.settings.is_read_only {
            return Ok(());
        }

        // The object remains, so every later boot needs only one attempt.
        for _ in 0..CONDITION_PROBES {
            let content = Bytes::from(directory.entropy.bits().to_string());
            let is_created = directory.create("conditional", content, directory.deadline()).await?;
            if !is_created {
                return Ok(());
            }
        }

        Err(permanent(format!(
            "the backup store ignores the condition of a create, so one process could overwrite the hooks of another; \
             intake.type bucket needs a store that supports If-None-Match{}",
            directory.settings.fallback_advice
        )))
    }

    fn upload_time(&self, bytes: usize) -> Duration {
        upload_time(bytes)
    }

    /// Creates an empty object behind the lost ones, which readers then report as a gap.
    async fn skip_to(&self, log: &LogIdentity, end: u64) -> Result<(), IntakeError> {
        let head = self.request_head(WriterRequest::Known).await?;
        let number = end.div_ceil(STRIDE);
        if identity_of(head) != *log || head.next >= number {
            return Ok(());
        }

        // If the writer reaches this number, it must put no records there, because this create could replace them.
        let _ = self.writer.send(WriterRequest::Reserve(number));

        let directory = &self.directory;
        let empty = LogObject {
            log: head.log,
            number,
            created_at_ms: self.clock.now_ms(),
            ..LogObject::default()
        };
        let empty = empty.encode(&directory.settings.signing_keys).unwrap_or_default();
        let name = ObjectSeries::Records(head.log).name(number);
        directory.create(&name, empty.into(), directory.deadline()).await?;

        // The writer continues behind the new object.
        self.request_head(WriterRequest::Load).await.map(drop)
    }

    /// Looks under each parent of the prefix: for `eu/node-a/`, under `eu/` and at the top of the bucket.
    async fn find_earlier(
        &self,
        log: &LogIdentity,
    ) -> Result<Option<Box<dyn IntakeLog>>, IntakeError> {
        let LogDirectory { blob, settings, cpu, entropy } = &*self.directory;
        let mut prefix = settings.key_prefix.as_str();
        while !prefix.is_empty() {
            prefix = prefix.trim_end_matches('/').trim_end_matches(|letter| letter != '/');
            let there = BucketLogSettings {
                key_prefix: prefix.to_owned(),
                is_read_only: true,
                ..settings.clone()
            };
            let reader = Self::start(
                Arc::clone(blob),
                there,
                Arc::clone(&self.clock),
                Arc::clone(cpu),
                Arc::clone(entropy),
            );
            if reader.identity().await? == *log {
                return Ok(Some(Box::new(reader)));
            }
        }
        Ok(None)
    }

    async fn take_loss(&self) -> bool {
        let (reply, replied) = oneshot::channel();
        let _ = self.writer.send(WriterRequest::TakeLoss(reply));
        replied.await.unwrap_or(false)
    }

    fn kind(&self) -> &'static str {
        LogIdentity::BUCKET
    }

    fn keeps(&self) -> Option<Duration> {
        Some(self.directory.settings.keep)
    }

    async fn trim(&self, log: &LogIdentity, before: u64, until_ms: u64) -> Result<(), IntakeError> {
        let directory = &self.directory;
        let head = self.request_head(WriterRequest::Verify).await?;
        if identity_of(head) != *log {
            return Ok(());
        }
        directory.trim(head, before / STRIDE, until_ms).await?;

        // Trim the replaced logs too, because no reader reaches them. A newer log cannot be in a listing after which the id is
        // still this one.
        let logs = directory.logs().await?;
        if self.request_head(WriterRequest::Verify).await?.log != head.log {
            return Ok(());
        }
        for replaced in logs.into_iter().filter(|other| *other != head.log) {
            directory.trim(directory.extent(replaced).await?, u64::MAX, until_ms).await?;
        }
        Ok(())
    }
}
