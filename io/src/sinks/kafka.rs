//! The Kafka sink: an idempotent producer whose records every in-sync replica confirms.
//!
//! The client batches the concurrent messages of a partition, and keeps their order across retries. If a record expires
//! while its request is on the network, the client raises its producer epoch, so the broker rejects that request once it
//! has stored a later one. A timed-out message therefore cannot overtake its lane, as long as the client is not replaced.

mod topic;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ankusa_actors::model::sink_spec::SinkSpecError;
use ankusa_actors::model::sink_spec::broker::{Address, KafkaSpec, Partitioner};
use async_trait::async_trait;
use rdkafka::ClientConfig;
use rdkafka::error::RDKafkaErrorCode;
use rdkafka::message::{Header, OwnedHeaders};
use tokio::sync::RwLock;
use tokio::task::spawn_blocking;

use self::topic::TopicChecker;
use super::broker::{
    BrokerAdapter, BrokerClient, BrokerNetwork, Message, Pace, PublishError, Published,
};
use crate::kafka::{
    self, AddressGuard, KafkaContext, KafkaFailure, KafkaProducer, OutgoingRecord, TlsFiles,
};

/// The client reports an expired record up to a second late. Records expire this much before the sink's timeout, so that
/// the attempt fails with the cause instead of a bare timeout.
const EARLY_EXPIRY_MS: u64 = 1_200;

/// A delivery is late if its hook was received more than this long ago, in milliseconds.
const LATE_MS: u128 = 3_000;

/// The time without a throttle after which a client may again have many records in flight.
const QUOTA_CALM: Duration = Duration::from_secs(30);

pub(super) fn adapter(
    spec: &KafkaSpec,
    addresses: Vec<Address>,
    network: BrokerNetwork,
) -> Result<impl BrokerAdapter + use<>, SinkSpecError> {
    let brokers: Vec<String> = addresses.iter().map(Address::to_string).collect();
    let mut config = kafka::client_config(&brokers, network.tls_files(), spec.sasl.as_ref());
    let topics = TopicChecker::new(config.clone(), network.clone());

    let early_ms = EARLY_EXPIRY_MS.min(spec.publish_timeout_ms / 4);
    kafka::confirm_within(&mut config, spec.publish_timeout_ms - early_ms, spec.max_record_bytes);
    // librdkafka's own default is CRC32, which differs from the Java client's.
    config.set("enable.idempotence", "true").set("partitioner", "murmur2_random");
    Ok(KafkaAdapter { config, partitioner: spec.partitioner, network, topics })
}

struct KafkaAdapter {
    config: ClientConfig,
    partitioner: Partitioner,
    network: BrokerNetwork,
    topics: Arc<TopicChecker>,
}

/// Builds a client's callbacks, which apply the egress guard to each address that the client connects to.
fn context(network: &BrokerNetwork) -> KafkaContext {
    let guard: Option<AddressGuard> = if network.is_guarded() {
        let network = network.clone();
        Some(Box::new(move |address| network.check(address).map_err(|denied| denied.reason)))
    } else {
        None
    };
    KafkaContext::default().guarded_by(guard)
}

#[async_trait]
impl BrokerAdapter for KafkaAdapter {
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError> {
        let config = self.config.clone();
        let context = context(&self.network).with_phash2(self.partitioner == Partitioner::Phash2);
        let tls = self.network.tls_files().cloned();
        let start = move || (TlsFiles::now(tls.as_ref()), KafkaProducer::start(config, context));
        let (tls, producer) = spawn_blocking(start).await.map_err(PublishError::transient)?;
        let producer = producer.map_err(classify)?;

        Ok(Box::new(KafkaClient {
            producer,
            topics: Arc::clone(&self.topics),
            batching: RwLock::default(),
            tls,
            is_outdated: AtomicBool::new(false),
            is_over_quota: AtomicBool::new(false),
        }))
    }
}

struct KafkaClient {
    producer: KafkaProducer,
    topics: Arc<TopicChecker>,
    /// Shared by the messages that may form a batch. A message that holds it exclusively is sent alone.
    batching: RwLock<()>,
    tls: TlsFiles,
    /// A message failed after a TLS file had changed. Only a new client reads the files again.
    is_outdated: AtomicBool,
    /// A record expired during a throttle. The broker may still store such a record, so that its repeat is a duplicate. The
    /// client therefore sends one record at a time, which never waits behind a throttled one.
    is_over_quota: AtomicBool,
}

/// Returns a record's timestamp, where `None` is the current time. Kafka counts retention from the timestamp, so only a
/// prompt delivery has the time of receipt. A time in the future, which a broker may reject, is replaced too.
fn timestamp_ms(message: &Message) -> Option<i64> {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).ok()?.as_millis();
    let is_replay = message.metadata.iter().any(|(name, _)| *name == "ankusa_replay_id");
    let is_prompt = !is_replay && now_ms.abs_diff(message.received_at_ms.into()) <= LATE_MS;
    if is_prompt { i64::try_from(message.received_at_ms).ok() } else { None }
}

impl KafkaClient {
    async fn send(&self, message: &Message) -> Result<(), KafkaFailure> {
        let mut headers = OwnedHeaders::new_with_capacity(message.metadata.len());
        for (key, value) in &message.metadata {
            headers = headers.insert(Header { key, value: Some(value) });
        }
        let record = OutgoingRecord {
            partition: None,
            key: message.key.as_deref().map(str::as_bytes),
            value: &message.body,
            headers,
            timestamp_ms: timestamp_ms(message),
        };

        let sent_at = Instant::now();
        let sent = self.producer.send(&message.destination, [record]).wait().await;
        match &sent {
            Ok(_offset) => self.topics.check(&message.destination),
            Err(KafkaFailure { code: RDKafkaErrorCode::MessageTimedOut, .. })
                if self.throttled_until() > Some(sent_at) =>
            {
                self.is_over_quota.store(true, Ordering::Relaxed);
            }
            Err(_other) => {}
        }
        sent.map(drop)
    }

    async fn have_tls_files_changed(&self) -> bool {
        let tls = self.tls.clone();
        spawn_blocking(move || tls.have_changed()).await.unwrap_or(false)
    }

    fn throttled_until(&self) -> Option<Instant> {
        self.producer.client().context().throttled_until()
    }
}

#[async_trait]
impl BrokerClient for KafkaClient {
    async fn publish(&self, message: &Message) -> Published {
        let shared = self.batching.read().await;
        let mut sent = self.send(message).await;
        drop(shared);

        // A broker rejects a batch as a whole, so the cause may be another message or the size of the batch.
        if sent.as_ref().is_err_and(KafkaFailure::is_invalid_record) {
            let _alone = self.batching.write().await;
            sent = self.send(message).await;
        }

        if sent.is_err() && self.have_tls_files_changed().await {
            self.is_outdated.store(true, Ordering::Relaxed);
        }
        sent.map_err(classify)
    }

    fn pace(&self) -> Pace {
        let until = self.throttled_until();
        if until.is_some_and(|until| until.elapsed() > QUOTA_CALM) {
            self.is_over_quota.store(false, Ordering::Relaxed);
        }
        let max_inflight = if self.is_over_quota.load(Ordering::Relaxed) { 1 } else { usize::MAX };
        Pace { max_inflight, paused_until: until.map(Into::into) }
    }

    fn is_closed(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed) || self.producer.client().fatal_error().is_some()
    }

    async fn close(&self) {
        self.producer.discard();
    }
}

/// A missing topic or permission is transient, because the hooks should wait for an operator to add it.
fn classify(failure: KafkaFailure) -> PublishError {
    if failure.is_invalid_record() {
        PublishError::permanent(failure.reason)
    } else if failure.is_throttle() {
        PublishError::throttled(failure.reason)
    } else {
        PublishError::transient(failure.reason)
    }
}
