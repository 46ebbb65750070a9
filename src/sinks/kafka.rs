//! The Kafka sink: an idempotent producer whose records every in-sync replica confirms.
//!
//! The client batches the concurrent messages of a partition, and keeps their order across retries. If a record expires
//! while its request is on the network, the client raises its producer epoch, so the broker rejects that request once it
//! has stored a later one. A timed-out message therefore cannot overtake its lane, as long as the client is not replaced.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use ankusa_actors::model::sink_spec::broker::{Address, KafkaSpec, Partitioner};
use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use async_trait::async_trait;
use rdkafka::ClientConfig;
use rdkafka::message::{Header, OwnedHeaders};
use tokio::sync::RwLock;

use super::broker::{Adapter, Client, Message, Network, PublishError, Published};
use crate::kafka::{self, Context, Failure, Guard, Producer, Record};

/// The client reports an expired record up to a second late. Records expire this much before the sink's timeout, so that
/// the attempt fails with the cause instead of a bare timeout.
const EARLY_EXPIRY_MS: u64 = 1_200;

pub(super) fn adapter(
    spec: &KafkaSpec,
    addresses: Vec<Address>,
    network: Network,
) -> Result<impl Adapter + use<>, SinkSpecError> {
    let brokers: Vec<String> = addresses.iter().map(Address::to_string).collect();
    let mut config = kafka::client_config(&brokers, network.tls_files(), spec.sasl.as_ref());
    let early_ms = EARLY_EXPIRY_MS.min(spec.publish_timeout_ms / 4);
    kafka::confirm_within(&mut config, spec.publish_timeout_ms - early_ms, spec.max_record_bytes);
    // librdkafka's own default is CRC32, which differs from the Java client's.
    config.set("enable.idempotence", "true").set("partitioner", "murmur2_random");
    Ok(Kafka { config, partitioner: spec.partitioner, network })
}

struct Kafka {
    config: ClientConfig,
    partitioner: Partitioner,
    network: Network,
}

#[async_trait]
impl Adapter for Kafka {
    async fn connect(&self) -> Result<Box<dyn Client>, PublishError> {
        let (config, network) = (self.config.clone(), self.network.clone());
        let guard = network.is_guarded().then(|| -> Guard {
            Box::new(move |address| network.check(address).map_err(|denied| denied.reason))
        });
        let context = Context::default().guarded_by(guard);
        let context = context.with_phash2(self.partitioner == Partitioner::Phash2);
        let tls = self.network.tls_files().cloned().unwrap_or_default();
        let tls_modified = modified(&tls).await;
        let producer = tokio::task::spawn_blocking(move || Producer::start(config, context));
        let producer = producer.await.map_err(PublishError::transient)?.map_err(classify)?;
        let (batching, is_outdated) = (RwLock::new(()), AtomicBool::new(false));
        Ok(Box::new(KafkaClient { producer, batching, tls, tls_modified, is_outdated }))
    }
}

struct KafkaClient {
    producer: Producer,
    /// Shared by the messages that may form a batch. A message that holds it exclusively is sent alone.
    batching: RwLock<()>,
    tls: SinkTls,
    tls_modified: Vec<Option<SystemTime>>,
    /// A message failed after a TLS file had changed. Only a new client reads the files again.
    is_outdated: AtomicBool,
}

async fn modified(SinkTls { ca_file, cert_file, key_file }: &SinkTls) -> Vec<Option<SystemTime>> {
    let mut times = Vec::new();
    for path in [ca_file, cert_file, key_file] {
        let Some(path) = path else { continue };
        times.push(tokio::fs::metadata(path).await.and_then(|file| file.modified()).ok());
    }
    times
}

impl KafkaClient {
    async fn send(&self, message: &Message) -> Result<(), Failure> {
        let headers = OwnedHeaders::new_with_capacity(message.metadata.len());
        let headers = message.metadata.iter().fold(headers, |headers, (key, value)| {
            headers.insert(Header { key, value: Some(value) })
        });
        let record = Record {
            partition: None,
            key: message.key.as_deref().map(str::as_bytes),
            value: &message.body,
            headers,
            timestamp_ms: i64::try_from(message.received_at_ms).ok(),
        };
        self.producer.send(&message.destination, [record]).wait().await.map(drop)
    }
}

#[async_trait]
impl Client for KafkaClient {
    async fn publish(&self, message: &Message) -> Published {
        let shared = self.batching.read().await;
        let mut sent = self.send(message).await;
        drop(shared);
        // A broker rejects a batch as a whole, so the cause may be another message or the size of the batch.
        if sent.as_ref().is_err_and(Failure::is_invalid_record) {
            let _alone = self.batching.write().await;
            sent = self.send(message).await;
        }
        if sent.is_err() && modified(&self.tls).await != self.tls_modified {
            self.is_outdated.store(true, Ordering::Relaxed);
        }
        sent.map_err(classify)
    }

    fn is_closed(&self) -> bool {
        self.is_outdated.load(Ordering::Relaxed) || self.producer.client().fatal_error().is_some()
    }

    async fn close(&self) {
        self.producer.discard();
    }
}

/// A missing topic or permission is transient, because the hooks should wait for an operator to add it.
fn classify(failure: Failure) -> PublishError {
    if failure.is_invalid_record() {
        PublishError::permanent(failure.reason)
    } else if failure.is_throttle() {
        PublishError::throttled(failure.reason)
    } else {
        PublishError::transient(failure.reason)
    }
}
