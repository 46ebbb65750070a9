//! One host's connections to the buckets and the log. A call takes time in both directions, so a cut, a pause or a kill
//! can fall before or after its effect.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::model::intake::{LogIdentity, LogRecord};
use ankusa_actors::ports::sim::{SimBlob, SimLog};
use ankusa_actors::ports::{
    Blob, BlobBody, BlobEntry, BlobError, BlobKey, BlobMeta, IntakeClass, IntakeError, IntakeLog,
    LogPage, LogPositions, TopicSettings,
};
use ankusa_drills_replacement::{Host, Link, SharedLedger};
use async_trait::async_trait;
use bytes::Bytes;
use tokio::time::{Instant, sleep};

/// The delay of the request and of the response of a write. A read has none, which halves the cost of a run.
const ONE_WAY: Duration = Duration::from_millis(4);

pub struct Connection<T> {
    pub server: Arc<T>,
    pub host: Host,
    pub link: Link,
    pub is_cut: AtomicBool,
    pub ledger: SharedLedger,
    /// The creates of a log in a bucket so far, and the one that is still on its way.
    pub creates: AtomicU64,
    pub delayed: Mutex<Option<(BlobKey, BlobBody)>>,
}

impl<T> fmt::Debug for Connection<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of host {}", self.link, self.host)
    }
}

impl<T> Connection<T> {
    fn check<E>(&self, error: fn() -> E) -> Result<&T, E> {
        if self.is_cut.load(Ordering::Relaxed) { Err(error()) } else { Ok(&self.server) }
    }

    async fn write<R, E>(
        &self,
        error: fn() -> E,
        call: impl Future<Output = Result<R, E>>,
    ) -> Result<R, E> {
        sleep(ONE_WAY).await;
        self.check(error)?;
        let result = call.await;
        sleep(ONE_WAY).await;
        self.check(error).and(result)
    }
}

impl Connection<SimBlob> {
    /// Some responses are lost, and some creates fail but arrive just before or after the next one.
    async fn create_in_log(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        let count = self.creates.fetch_add(1, Ordering::Relaxed) + 1;
        let land = async |create: Option<(BlobKey, BlobBody)>| {
            if let Some((key, body)) = create {
                let _ = self.server.put_if_absent(&key, body, None).await;
            }
        };
        let mut delayed = self.delayed.lock().unwrap().take();
        land(delayed.take_if(|_| count.is_multiple_of(2))).await;
        let result = if count.is_multiple_of(13) {
            *self.delayed.lock().unwrap() = Some((key.clone(), body));
            Err(BlobError::Deadline)
        } else {
            self.server.put_if_absent(key, body, deadline).await
        };
        land(delayed).await;
        if count.is_multiple_of(17) { Err(BlobError::Deadline) } else { result }
    }
}

fn no_bucket() -> BlobError {
    BlobError::Transport("the link is cut".to_owned())
}

fn no_log() -> IntakeError {
    IntakeError::new(IntakeClass::Unavailable, "the link is cut")
}

#[async_trait]
impl Blob for Connection<SimBlob> {
    async fn put(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        self.write(no_bucket, async {
            self.server.put(key, body, deadline).await?;
            self.ledger.enter().wrote(self.host, self.link, key.as_str());
            Ok(())
        })
        .await
    }

    async fn put_if_absent(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        self.write(no_bucket, async {
            if self.link == Link::Log {
                return self.create_in_log(key, body, deadline).await;
            }
            self.server.put_if_absent(key, body, deadline).await?;
            self.ledger.enter().wrote(self.host, self.link, key.as_str());
            Ok(())
        })
        .await
    }

    async fn delete(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<(), BlobError> {
        self.write(no_bucket, async {
            self.server.delete(key, deadline).await?;
            self.ledger.enter().deleted(self.host, self.link, key.as_str());
            Ok(())
        })
        .await
    }

    async fn get(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<Bytes, BlobError> {
        self.check(no_bucket)?.get(key, deadline).await
    }

    async fn get_range(
        &self,
        key: &BlobKey,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        self.check(no_bucket)?.get_range(key, offset, length, deadline).await
    }

    async fn head(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<BlobMeta, BlobError> {
        self.check(no_bucket)?.head(key, deadline).await
    }

    /// A listing is slow, so it can be outdated when it arrives.
    async fn list(
        &self,
        prefix: &str,
        deadline: Option<Instant>,
    ) -> Result<Vec<BlobEntry>, BlobError> {
        self.write(no_bucket, self.server.list(prefix, deadline)).await
    }
}

#[async_trait]
impl IntakeLog for Connection<SimLog> {
    async fn publish(&self, partition: u32, records: Vec<LogRecord>) -> Result<u64, IntakeError> {
        self.write(no_log, self.server.publish(partition, records)).await
    }

    async fn positions(&self, partition: u32) -> Result<LogPositions, IntakeError> {
        self.check(no_log)?.positions(partition).await
    }

    async fn read(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogPage, IntakeError> {
        self.write(no_log, self.server.read(partition, from, max_records)).await
    }

    async fn topic(&self) -> Result<TopicSettings, IntakeError> {
        self.check(no_log)?.topic().await
    }

    async fn identity(&self) -> Result<LogIdentity, IntakeError> {
        self.check(no_log)?.identity().await
    }
}
