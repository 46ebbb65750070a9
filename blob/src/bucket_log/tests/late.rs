//! Requests that are slow, and writes that land after their caller has left.

use std::sync::Mutex;

use ankusa_core::ports::{BlobBody, BlobEntry, BlobKey, lock};

use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

/// Fails the creates whose key contains a text, and later stores them without a condition.
#[derive(Default)]
struct Late {
    bucket: Arc<SimBlob>,
    create_takes: Duration,
    stalls: Mutex<Option<&'static str>>,
    stalled: Mutex<Vec<(BlobKey, BlobBody)>>,
}

impl Late {
    fn open(self: &Arc<Self>, seed: u64) -> BucketLog {
        open_with(Arc::clone(self) as _, seed, BucketLogSettings::default())
    }

    async fn stall<T>(
        &self,
        part: &'static str,
        call: impl Future<Output = Result<T, IntakeError>>,
    ) {
        *lock(&self.stalls) = Some(part);
        assert!(call.await.is_err());
        *lock(&self.stalls) = None;
    }

    /// Returns the contents of the log afterwards.
    async fn land(&self) -> String {
        let stalled = std::mem::take(&mut *lock(&self.stalled));
        for (key, body) in stalled {
            self.put(&key, body, None).await.unwrap();
        }
        contents(&open(&self.bucket, 9)).await
    }
}

type Reply<T> = Result<T, BlobError>;

#[async_trait]
impl Blob for Late {
    async fn put(&self, key: &BlobKey, body: BlobBody, by: Option<Instant>) -> Reply<()> {
        self.bucket.put(key, body, by).await
    }

    async fn put_if_absent(&self, key: &BlobKey, body: BlobBody, by: Option<Instant>) -> Reply<()> {
        if lock(&self.stalls).is_some_and(|part| key.as_str().contains(part)) {
            lock(&self.stalled).push((key.clone(), body));
            return Err(BlobError::Deadline);
        }
        sleep(self.create_takes).await;
        self.bucket.put_if_absent(key, body, by).await
    }

    async fn get(&self, key: &BlobKey, by: Option<Instant>) -> Reply<Bytes> {
        self.bucket.get(key, by).await
    }

    async fn get_range(&self, key: &BlobKey, at: u64, n: u64, by: Option<Instant>) -> Reply<Bytes> {
        self.bucket.get_range(key, at, n, by).await
    }

    async fn delete(&self, key: &BlobKey, by: Option<Instant>) -> Reply<()> {
        self.bucket.delete(key, by).await
    }

    async fn list(&self, prefix: &str, by: Option<Instant>) -> Reply<Vec<BlobEntry>> {
        sleep(Duration::from_millis(2_200)).await;
        self.bucket.list(prefix, by).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_batch_replaces_no_confirmed_record() {
    for (is_abandoned, restarts) in [(false, false), (true, false), (true, true)] {
        let store = Arc::new(Late::default());
        let log = store.open(1);
        publish(&log, "a").await;
        sleep(HOUR).await;
        let call = timeout(if is_abandoned { LATENCY } else { HOUR }, log.publish(0, records("x")));
        store.stall("/records/", async { call.await.unwrap_or_else(|_| Err(interrupted())) }).await;
        publish(&if restarts { store.open(2) } else { log }, "bc").await;
        assert_eq!(store.land().await, "axbc");
    }
}

#[tokio::test(start_paused = true)]
async fn a_late_id_skip_or_floor_changes_nothing() {
    let store = Arc::new(Late::default());
    let log = store.open(1);
    store.stall("/id", log.identity()).await;
    let identity = log.identity().await.unwrap();
    store.stall("/records/", log.skip_to(&identity, 3 * STRIDE)).await;
    publish(&log, "abcd").await;
    assert_eq!(store.land().await, "abcd");
    store.stall("/floors/", log.trim(&identity, STRIDE, u64::MAX)).await;
    trim(&store.open(2), 2, u64::MAX).await;
    assert_eq!(store.land().await, "cd");
}

#[tokio::test(start_paused = true)]
async fn a_spacer_does_not_hide_the_loss_of_the_last_object() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    publish(&log, "ab").await;
    bucket.lose(&keys_in(&bucket, "/records/")[1]);
    sleep(HOUR).await;
    log.identity().await.unwrap();
    publish(&log, "c").await;
    assert!(log.take_loss().await);
}

#[tokio::test(start_paused = true)]
async fn one_failed_or_hanging_request_fails_no_publish() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    for verb in [BlobVerb::List, BlobVerb::PutIfAbsent, BlobVerb::GetRange] {
        bucket.fail(BlobFault::answer_lost(verb, BlobError::Deadline));
        publish(&log, "a").await;
    }
    bucket.slow(HOUR);
    let heal = async {
        sleep(5 * LATENCY).await;
        bucket.slow(Duration::ZERO);
    };
    tokio::join!(timeout(Duration::from_secs(2), publish(&log, "b")), heal).0.unwrap();
    assert_eq!(contents(&log).await, "aaab");
}

#[tokio::test(start_paused = true)]
async fn a_hanging_poll_delays_no_publish() {
    let bucket = SimBlob::empty();
    let log = open(&bucket, 1);
    log.positions(0).await.unwrap();
    bucket.slow(HOUR);
    let hook = async {
        sleep(LATENCY).await;
        bucket.slow(Duration::ZERO);
        timeout(LATENCY, publish(&log, "a")).await.unwrap();
    };
    assert_eq!(tokio::join!(log.positions(0), hook).0.unwrap().end, STRIDE);
}

#[tokio::test(start_paused = true)]
async fn publishes_succeed_again_although_a_spacer_and_a_batch_exceed_their_limit_together() {
    let limit = BucketLogSettings::default().timeout;
    let store = Arc::new(Late { create_takes: limit / 5 * 3, ..Late::default() });
    publish(&store.open(1), "a").await;
    let log = store.open(2);
    log.identity().await.unwrap();
    for succeeds in [false, true, true] {
        assert_eq!(
            matches!(timeout(limit, log.publish(0, records("b"))).await, Ok(Ok(_))),
            succeeds
        );
    }
}
