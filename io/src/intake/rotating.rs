//! An intake log that follows the files of its login. The call after a failed one uses the credentials that are in them.

use std::fmt;
use std::time::Duration;

use ankusa_actors::model::intake::{LogIdentity, LogRecord};
use ankusa_actors::ports::{
    Appended, IntakeError, IntakeLog, LogPage, LogPositions, LogRead, TopicSettings,
};
use async_trait::async_trait;

use crate::credentials::Rotating;

pub(super) struct RotatingLog(pub(super) Rotating<dyn IntakeLog>);

/// Reports a failure when it is dropped, unless the call has succeeded. A rejected login can look like a timeout, at which
/// the caller drops the call.
struct FailureGuard<'a> {
    log: &'a Rotating<dyn IntakeLog>,
    has_succeeded: bool,
}

impl Drop for FailureGuard<'_> {
    fn drop(&mut self) {
        if !self.has_succeeded {
            self.log.suspect();
        }
    }
}

impl RotatingLog {
    /// Runs a call. If it fails or is dropped, the next call checks the files.
    async fn watch<T>(
        &self,
        call: impl Future<Output = Result<T, IntakeError>>,
    ) -> Result<T, IntakeError> {
        let mut guard = FailureGuard { log: &self.0, has_succeeded: false };
        call.await.inspect(|_| guard.has_succeeded = true)
    }
}

impl fmt::Debug for RotatingLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.current().fmt(f)
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl IntakeLog for RotatingLog {
    async fn publish(&self, partition: u32, records: Vec<LogRecord>) -> Result<u64, IntakeError> {
        self.watch(self.0.get().await.publish(partition, records)).await
    }

    async fn append(
        &self,
        partition: u32,
        records: Vec<LogRecord>,
    ) -> Result<Appended, IntakeError> {
        self.watch(self.0.get().await.append(partition, records)).await
    }

    async fn read_on(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogRead, IntakeError> {
        self.watch(self.0.get().await.read_on(partition, from, max_records)).await
    }

    fn upload_time(&self, bytes: usize) -> Duration {
        self.0.current().upload_time(bytes)
    }

    async fn skip_to(&self, log: &LogIdentity, end: u64) -> Result<(), IntakeError> {
        self.watch(self.0.get().await.skip_to(log, end)).await
    }

    async fn find_earlier(
        &self,
        log: &LogIdentity,
    ) -> Result<Option<Box<dyn IntakeLog>>, IntakeError> {
        self.watch(self.0.get().await.find_earlier(log)).await
    }

    async fn take_loss(&self) -> bool {
        self.0.current().take_loss().await
    }

    fn kind(&self) -> &'static str {
        self.0.current().kind()
    }

    fn keeps(&self) -> Option<Duration> {
        self.0.current().keeps()
    }

    async fn trim(&self, log: &LogIdentity, before: u64, until_ms: u64) -> Result<(), IntakeError> {
        self.watch(self.0.get().await.trim(log, before, until_ms)).await
    }

    async fn positions(&self, partition: u32) -> Result<LogPositions, IntakeError> {
        self.watch(self.0.get().await.positions(partition)).await
    }

    async fn read(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogPage, IntakeError> {
        self.watch(self.0.get().await.read(partition, from, max_records)).await
    }

    async fn topic(&self) -> Result<TopicSettings, IntakeError> {
        self.watch(self.0.get().await.topic()).await
    }

    async fn topic_with_unreported(
        &self,
    ) -> Result<(TopicSettings, Vec<&'static str>), IntakeError> {
        self.watch(self.0.get().await.topic_with_unreported()).await
    }

    async fn partitions(&self) -> Result<u32, IntakeError> {
        self.watch(self.0.get().await.partitions()).await
    }

    async fn identity(&self) -> Result<LogIdentity, IntakeError> {
        self.watch(self.0.get().await.identity()).await
    }

    async fn check_access(&self, partition: u32) -> Result<(), IntakeError> {
        self.watch(self.0.get().await.check_access(partition)).await
    }
}
