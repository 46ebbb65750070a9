//! Reads pages of the log. They shrink after a slow read, so that a slow link still makes progress.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::ports::{IntakeClass, IntakeError, IntakeLog, LogRead};

/// The most records of one read, and of one replayed batch.
pub(super) const MAX_RECORDS: usize = 500;

/// The time limit of one read.
const READ_LIMIT: Duration = Duration::from_secs(20);

/// A slow read divides the size of the next page by this.
const SHRINK: usize = 8;

/// Returns the time limit of a call that cannot be made smaller.
pub(super) fn longest_call(log: &dyn IntakeLog) -> Duration {
    READ_LIMIT + log.upload_time(16 << 20)
}

/// Used by one task.
pub(super) struct Pages(AtomicUsize);

impl Default for Pages {
    fn default() -> Self {
        Self(MAX_RECORDS.into())
    }
}

impl Pages {
    /// A page that it returns ends after `from`.
    pub(super) async fn read(
        &self,
        log: &dyn IntakeLog,
        partition: u32,
        from: u64,
    ) -> Result<LogRead, IntakeError> {
        let (records, began) = (self.0.load(Ordering::Relaxed), Instant::now());
        // Stored first, because the caller may cancel the read.
        self.0.store((records / SHRINK).max(1), Ordering::Relaxed);
        let limit = if records < SHRINK { longest_call(log) } else { READ_LIMIT };
        let read = timeout(limit, log.read_on(partition, from, records)).await;
        if began.elapsed() < READ_LIMIT / 2 {
            let factor = if began.elapsed() < READ_LIMIT / 8 { 2 } else { 1 };
            self.0.store(MAX_RECORDS.min(records * factor), Ordering::Relaxed);
        }
        let unavailable = |detail| IntakeError::new(IntakeClass::Unavailable, detail);
        match read.map_err(|_| unavailable("the read timed out".to_owned()))?? {
            LogRead::Page(page) if page.next <= from => {
                Err(unavailable(format!("the log returned nothing at position {from}")))
            }
            read @ (LogRead::Page(_) | LogRead::Damaged { .. }) => Ok(read),
        }
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;

    use super::*;
    use crate::model::intake::LogRecord;
    use crate::ports::{LogPage, LogPositions, TopicSettings};

    /// Takes a second per record. A page ends at the number of records that it was asked for.
    #[derive(Debug)]
    struct Slow;

    #[async_trait]
    impl IntakeLog for Slow {
        async fn publish(&self, _: u32, _: Vec<LogRecord>) -> Result<u64, IntakeError> {
            std::future::pending().await
        }

        async fn positions(&self, _: u32) -> Result<LogPositions, IntakeError> {
            std::future::pending().await
        }

        async fn read(&self, _: u32, _: u64, records: usize) -> Result<LogPage, IntakeError> {
            tokio::time::sleep(Duration::from_secs(records as u64)).await;
            Ok(LogPage { records: Vec::new(), next: records as u64 })
        }

        async fn topic(&self) -> Result<TopicSettings, IntakeError> {
            std::future::pending().await
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pages_shrink_until_a_read_succeeds() {
        let pages = Pages::default();
        for expected in [None, None, Some(7), Some(7)] {
            let expected =
                expected.map(|next| LogRead::Page(LogPage { records: Vec::new(), next }));
            assert_eq!(pages.read(&Slow, 0, 0).await.ok(), expected);
        }
    }
}
