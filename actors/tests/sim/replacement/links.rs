//! One host's connections to the buckets and the log. A call takes time in both directions, so a cut, a pause or a kill
//! can fall before or after its effect.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::model::intake::{LogIdentity, LogRecord};
use ankusa_actors::ports::sim::{SimBlob, SimLog};
use ankusa_actors::ports::{
    Blob, BlobBody, BlobEntry, BlobError, BlobKey, BlobMeta, IntakeClass, IntakeError, IntakeLog,
    LogPage, LogPositions, TopicSettings,
};
use ankusa_drills_replacement::{Host, Link, Outage, SharedLedger};
use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};

/// The delay of the request and of the response of a write. A read has none, which halves the cost of a run.
const ONE_WAY: Duration = Duration::from_millis(4);

/// The time after which a client abandons a request that has no earlier deadline.
const TIMEOUT: Duration = Duration::from_secs(15);

pub struct Connection<T> {
    pub server: Arc<T>,
    pub host: Host,
    pub link: Link,
    pub outage: Mutex<Option<Outage>>,
    /// The effects of the writes that an outage has delayed.
    pub late: Mutex<Vec<BoxFuture<'static, ()>>>,
    pub tests_condition_early: bool,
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

pub trait Server {
    type Error;

    fn error(outage: Outage) -> Self::Error;
}

impl Server for SimBlob {
    type Error = BlobError;

    fn error(outage: Outage) -> BlobError {
        match outage {
            Outage::Errors | Outage::DelaysWrites { .. } => {
                BlobError::Transport("the link is cut".to_owned())
            }
            Outage::Hangs => BlobError::Deadline,
            Outage::DeniesWrites => BlobError::Forbidden("writes are denied".to_owned()),
        }
    }
}

impl Server for SimLog {
    type Error = IntakeError;

    fn error(outage: Outage) -> IntakeError {
        if outage == Outage::DeniesWrites {
            return IntakeError::new(IntakeClass::Permanent, "writes are denied");
        }
        IntakeError::new(IntakeClass::Unavailable, "the link is cut")
    }
}

impl<T: Server> Connection<T> {
    fn outage(&self) -> Option<Outage> {
        *self.outage.lock().unwrap()
    }

    async fn fail(outage: Outage, deadline: Option<Instant>) -> T::Error {
        if outage == Outage::Hangs {
            sleep_until(deadline.into_iter().fold(Instant::now() + TIMEOUT, Instant::min)).await;
        }
        T::error(outage)
    }

    async fn reach(&self, deadline: Option<Instant>) -> Result<&T, T::Error> {
        match self.outage() {
            Some(outage @ (Outage::Errors | Outage::Hangs)) => {
                Err(Self::fail(outage, deadline).await)
            }
            Some(Outage::DeniesWrites | Outage::DelaysWrites { .. }) | None => Ok(&self.server),
        }
    }

    async fn exchange<R>(
        &self,
        deadline: Option<Instant>,
        call: impl Future<Output = Result<R, T::Error>>,
    ) -> Result<R, T::Error> {
        sleep(ONE_WAY).await;
        self.reach(deadline).await?;
        let result = call.await;
        sleep(ONE_WAY).await;
        self.reach(deadline).await.and(result)
    }

    /// Fails a write that the outage denies or delays. `effect` returns the delayed write, whose caller alternately gets a timeout
    /// and an immediate error.
    async fn admit<F: Future<Output = ()> + Send + 'static>(
        &self,
        deadline: Option<Instant>,
        effect: impl FnOnce(Arc<T>) -> F,
    ) -> Result<(), T::Error> {
        let failure = match &mut *self.outage.lock().unwrap() {
            Some(Outage::DeniesWrites) => Outage::DeniesWrites,
            Some(Outage::DelaysWrites { after: 0 }) => {
                let mut late = self.late.lock().unwrap();
                late.push(Box::pin(effect(Arc::clone(&self.server))));
                [Outage::Hangs, Outage::Errors][(late.len() + self.host) % 2]
            }
            Some(Outage::DelaysWrites { after }) => {
                *after -= 1;
                return Ok(());
            }
            Some(Outage::Errors | Outage::Hangs) | None => return Ok(()),
        };
        Err(Self::fail(failure, deadline).await)
    }
}

impl Connection<SimBlob> {
    async fn admit_upload(
        &self,
        key: &BlobKey,
        body: &BlobBody,
        is_create: bool,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        if self.outage().is_none() {
            return Ok(());
        }
        let bytes = body.read(0..body.bytes()).await?.concat();
        let effect = |server: Arc<SimBlob>| {
            let (key, ledger) = (key.to_string(), self.ledger.clone());
            ledger.enter().note(format!("{self:?} delays {key}"));
            // When it lands, the host may have another volume.
            if key.ends_with("/manifest.json") {
                ledger.enter().wrote(self.host, self.link, &key);
            }
            let was_absent = self.tests_condition_early.then(|| !server.keys().contains(&key));
            async move {
                let old = server.objects().remove(&key);
                if !is_create || was_absent.unwrap_or(old.is_none()) {
                    let verb =
                        if old.is_some_and(|old| old != bytes) { "replaces" } else { "stores" };
                    ledger.enter().note(format!("a late write {verb} {key}"));
                    if verb == "replaces" && key.ends_with(".seg") {
                        ledger.enter().replaced_segment(&bytes);
                    }
                    server.plant(&key, bytes);
                }
            }
        };
        self.admit(deadline, effect).await
    }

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

#[async_trait]
impl Blob for Connection<SimBlob> {
    async fn put(
        &self,
        key: &BlobKey,
        body: BlobBody,
        deadline: Option<Instant>,
    ) -> Result<(), BlobError> {
        self.exchange(deadline, async {
            self.admit_upload(key, &body, false, deadline).await?;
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
        self.exchange(deadline, async {
            self.admit_upload(key, &body, true, deadline).await?;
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
        self.exchange(deadline, async {
            let late = key.clone();
            self.admit(deadline, |server| async move { drop(server.delete(&late, None).await) })
                .await?;
            self.server.delete(key, deadline).await?;
            self.ledger.enter().deleted(self.host, self.link, key.as_str());
            Ok(())
        })
        .await
    }

    async fn get(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<Bytes, BlobError> {
        self.reach(deadline).await?.get(key, deadline).await
    }

    async fn get_range(
        &self,
        key: &BlobKey,
        offset: u64,
        length: u64,
        deadline: Option<Instant>,
    ) -> Result<Bytes, BlobError> {
        self.reach(deadline).await?.get_range(key, offset, length, deadline).await
    }

    async fn head(&self, key: &BlobKey, deadline: Option<Instant>) -> Result<BlobMeta, BlobError> {
        self.reach(deadline).await?.head(key, deadline).await
    }

    /// A listing is slow, so it can be outdated when it arrives.
    async fn list(
        &self,
        prefix: &str,
        deadline: Option<Instant>,
    ) -> Result<Vec<BlobEntry>, BlobError> {
        self.exchange(deadline, self.server.list(prefix, deadline)).await
    }
}

#[async_trait]
impl IntakeLog for Connection<SimLog> {
    async fn publish(&self, partition: u32, records: Vec<LogRecord>) -> Result<u64, IntakeError> {
        self.exchange(None, async {
            let (late, ledger) = (records.clone(), self.ledger.clone());
            self.admit(None, |server| async move {
                late.iter().for_each(|record| ledger.enter().landed_record(&record.value));
                drop(server.publish(partition, late).await);
            })
            .await?;
            self.server.publish(partition, records).await
        })
        .await
    }

    async fn positions(&self, partition: u32) -> Result<LogPositions, IntakeError> {
        self.reach(None).await?.positions(partition).await
    }

    async fn read(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogPage, IntakeError> {
        self.exchange(None, self.server.read(partition, from, max_records)).await
    }

    async fn topic(&self) -> Result<TopicSettings, IntakeError> {
        self.reach(None).await?.topic().await
    }

    async fn identity(&self) -> Result<LogIdentity, IntakeError> {
        self.reach(None).await?.identity().await
    }
}
