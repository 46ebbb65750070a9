//! The intake port: a replicated, partitioned log that holds a second copy of every accepted hook.
//!
//! A *position* numbers the records of one partition. Positions rise, and may have gaps. Every call must return within
//! a bounded time, and may be cancelled.

use std::fmt;
use std::time::Duration;

use async_trait::async_trait;

use super::BlobError;
use crate::model::intake::{LogIdentity, LogRecord};

/// The `class` label of the intake metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum IntakeClass {
    /// A retry fails too until an operator acts: the record is too large or invalid, or access is denied.
    Permanent,
    /// The topic or the partition does not exist.
    NotFound,
    Throttled,
    /// Any other failure, including a timeout.
    Unavailable,
}

impl IntakeClass {
    pub const ALL: [Self; 4] =
        [Self::Permanent, Self::NotFound, Self::Throttled, Self::Unavailable];

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Permanent => "permanent",
            Self::NotFound => "not_found",
            Self::Throttled => "throttled",
            Self::Unavailable => "unavailable",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}: {detail}", class.as_str())]
pub struct IntakeError {
    pub class: IntakeClass,
    /// Logged, so it must not contain a secret.
    pub detail: String,
    /// The failure of the bucket, if the log is in one.
    pub bucket_error: Option<BlobError>,
}

impl IntakeError {
    pub fn new(class: IntakeClass, detail: impl Into<String>) -> Self {
        Self { class, detail: detail.into(), bucket_error: None }
    }

    /// The log rejects this host's timestamps. A retry has a new timestamp, so it succeeds once the clock is correct.
    pub fn wrong_clock() -> Self {
        let detail = "the broker rejects this host's records, usually for their timestamps; check the host's clock";
        Self::new(IntakeClass::Unavailable, detail)
    }
}

/// The extent of a partition. It is empty if both are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogPositions {
    /// The lowest position that retention has not deleted.
    pub earliest: u64,
    /// One past the highest replicated position. A publish that begins later is stored at or above it.
    pub end: u64,
}

/// The result of one read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPage {
    /// Positions and records, in order.
    pub records: Vec<(u64, LogRecord)>,
    /// The position at which the next read starts.
    pub next: u64,
}

impl LogPage {
    /// Returns at most `max_records` records, starting at `from`.
    #[must_use]
    pub fn part(&self, from: u64, max_records: usize) -> Self {
        let first = self.records.partition_point(|(position, _)| *position < from);
        let rest = &self.records[first..];
        let next = match rest.get(max_records) {
            Some((first_left_out, _)) => *first_left_out,
            None => self.next,
        };
        Self { records: rest.iter().take(max_records).cloned().collect(), next }
    }
}

/// The result of [`IntakeLog::read_on`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRead {
    Page(LogPage),
    /// The records before the position `next` cannot be read or trusted.
    Damaged {
        next: u64,
        cause: &'static str,
    },
}

/// The result of [`IntakeLog::append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The number of positions that belong to this call alone, and the highest of them. Some may hold no record.
    pub positions: u64,
    pub highest: u64,
}

/// The topic's settings that determine whether a confirmed record survives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSettings {
    pub partitions: u32,
    /// The lowest number of replicas of any partition.
    pub replicas: u32,
    pub min_insync_replicas: u32,
    pub unclean_leader_election: bool,
    /// `None` is unlimited.
    pub retention_ms: Option<u64>,
    /// Per partition; `None` is unlimited.
    pub retention_bytes: Option<u64>,
    /// Compaction keeps one record per key, and all records of a node have the same key.
    pub is_compacted: bool,
    pub max_message_bytes: u64,
}

/// One log: a Kafka topic, or a directory in a bucket.
#[async_trait]
pub trait IntakeLog: fmt::Debug + Send + Sync + 'static {
    /// Makes one attempt to append `records`, which are not empty. Returns the highest position that they take once all are
    /// replicated. Calls may overlap. After an error or a cancellation, any of the records may be in the log, or may
    /// still arrive there.
    async fn publish(&self, partition: u32, records: Vec<LogRecord>) -> Result<u64, IntakeError>;

    /// Queries the partition's leader. The node calls this up to once per second, and the log is *ready* while it succeeds.
    async fn positions(&self, partition: u32) -> Result<LogPositions, IntakeError>;

    /// Reads at most `max_records` records, starting at `from`. A position outside the partition's extent is an error,
    /// never a jump.
    async fn read(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogPage, IntakeError>;

    async fn topic(&self) -> Result<TopicSettings, IntakeError>;

    /// [`Self::topic`], and the names of the settings that the brokers do not report. Those have a safe value.
    async fn topic_with_unreported(
        &self,
    ) -> Result<(TopicSettings, Vec<&'static str>), IntakeError> {
        Ok((self.topic().await?, Vec::new()))
    }

    /// Returns the number of partitions, which needs fewer permissions than [`Self::topic`].
    async fn partitions(&self) -> Result<u32, IntakeError> {
        Ok(self.topic().await?.partitions)
    }

    /// Returns the identity of the log, as of some seconds ago. The node calls this up to once per second, so it must be
    /// cheap. It needs no permission beyond those of [`Self::positions`].
    async fn identity(&self) -> Result<LogIdentity, IntakeError> {
        Ok(LogIdentity::default())
    }

    /// Proves that the client may read and write the partition, without adding a record. A missing permission is a
    /// [permanent](IntakeClass::Permanent) error that names it. Every boot calls this.
    async fn check_access(&self, _partition: u32) -> Result<(), IntakeError> {
        Ok(())
    }

    /// [`Self::publish`], with the number of positions that the records take.
    async fn append(
        &self,
        partition: u32,
        records: Vec<LogRecord>,
    ) -> Result<Appended, IntakeError> {
        let positions = records.len() as u64;
        Ok(Appended { positions, highest: self.publish(partition, records).await? })
    }

    /// [`Self::read`], but damage is a result, and a page may have more records if they had to be fetched anyway.
    async fn read_on(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogRead, IntakeError> {
        self.read(partition, from, max_records).await.map(LogRead::Page)
    }

    /// The time that this many bytes take on the slowest link on which the log must work.
    fn upload_time(&self, _bytes: usize) -> Duration {
        Duration::ZERO
    }

    /// If this is still the log `log`, and it has lost the positions before `end`, keeps them from being used again. An older
    /// backup would skip the new records there.
    async fn skip_to(&self, _log: &LogIdentity, _end: u64) -> Result<(), IntakeError> {
        Ok(())
    }

    /// Returns a reader of the log `log`, if that still exists at a place from which a node may have moved to this one.
    async fn find_earlier(
        &self,
        _log: &LogIdentity,
    ) -> Result<Option<Box<dyn IntakeLog>>, IntakeError> {
        Ok(None)
    }

    /// Returns true once if a publish has found earlier records missing, which the end of the log then no longer shows.
    async fn take_loss(&self) -> bool {
        false
    }

    /// The value of `intake.type`.
    fn kind(&self) -> &'static str {
        "kafka"
    }

    /// The least time for which the node must keep a record, if the log is one that the node [trims](Self::trim).
    fn keeps(&self) -> Option<Duration> {
        None
    }

    /// Deletes records below the position `before` that were written by `until_ms`, unless this is another log than `log`.
    async fn trim(
        &self,
        _log: &LogIdentity,
        _before: u64,
        _until_ms: u64,
    ) -> Result<(), IntakeError> {
        Ok(())
    }
}
