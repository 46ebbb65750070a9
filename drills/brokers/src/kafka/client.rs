//! Administers, reads and writes topics through the plaintext listeners.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::admin::{AdminClient, AdminOptions, NewPartitions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{BorrowedMessage, Header, Headers, OwnedHeaders};
use rdkafka::producer::{FutureProducer, FutureRecord};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;

use super::{Kafka, KafkaSecurity};
use crate::{Message, PATIENCE, Result, wait_for};

/// The timeout of one request. Failed requests are repeated.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// A poll ends after this much silence, or with [`POLL_RECORDS`] records.
const POLL_SILENCE: Duration = Duration::from_millis(50);
const POLL_RECORDS: usize = 10_000;

/// A message, and its location in a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KafkaRecord {
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: Option<i64>,
    pub message: Message,
}

/// The state of a partition.
struct Partition {
    leader: Option<usize>,
    is_in_sync: bool,
}

impl Kafka {
    pub(super) fn client(&self) -> ClientConfig {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", self.addresses().join(","));
        config.set("reconnect.backoff.max.ms", "500").set("allow.auto.create.topics", "false");
        config
    }

    fn admin(&self) -> Result<AdminClient<DefaultClientContext>> {
        Ok(self.client().create()?)
    }

    /// Waits until the SASL listener serves a request. The first login loads the JVM's TLS classes, which can outlast a
    /// node's timeout.
    pub(super) async fn wait_for_login(&self) -> Result<()> {
        let (mut config, security) = (self.client(), self.security());
        config
            .set("bootstrap.servers", security.sasl_address)
            .set("security.protocol", "sasl_ssl")
            .set("ssl.ca.location", security.ca_file.to_string_lossy())
            .set("sasl.mechanism", "PLAIN")
            .set("sasl.username", KafkaSecurity::WRITER)
            .set("sasl.password", KafkaSecurity::PASSWORD);
        let client: BaseConsumer = config.create()?;
        let login = move || client.fetch_metadata(Some(Self::TOPIC), PATIENCE).map(drop);
        Ok(spawn_blocking(login).await??)
    }

    /// Creates a topic with a replica on every broker, and waits until it accepts records.
    ///
    /// # Errors
    /// The cluster rejected the topic or did not respond.
    pub async fn create_topic(
        &self,
        topic: &str,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<()> {
        let replication = TopicReplication::Fixed(i32::try_from(self.brokers.len())?);
        let new =
            NewTopic { config: settings.to_vec(), ..NewTopic::new(topic, partitions, replication) };
        let (admin, options) = (self.admin()?, admin_options());
        wait_for("a new Kafka topic", || async {
            match admin.create_topics([&new], &options).await?.pop() {
                Some(Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists))) => Ok(()),
                other => Err(format!("{other:?}").into()),
            }
        })
        .await?;
        self.wait_until_in_sync(topic).await
    }

    /// Deletes a topic, and waits until the broker no longer knows it.
    ///
    /// # Errors
    /// The cluster did not respond.
    pub async fn delete_topic(&self, topic: &str) -> Result<()> {
        self.admin()?.delete_topics(&[topic], &admin_options()).await?;
        self.query("the deletion of a Kafka topic", topic, |client, topic| {
            let metadata = client.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
            let is_gone = metadata.topics().iter().all(|it| it.partitions().is_empty());
            Ok(is_gone.ok_or("the topic still exists")?)
        })
        .await
    }

    /// Increases the number of a topic's partitions to `partitions`.
    ///
    /// # Errors
    /// The cluster rejected the change or did not respond.
    pub async fn add_partitions(&self, topic: &str, partitions: i32) -> Result<()> {
        let new = NewPartitions::new(topic, usize::try_from(partitions)?);
        for result in self.admin()?.create_partitions([&new], &admin_options()).await? {
            result.map_err(|(_, code)| code)?;
        }
        self.all_bounds(topic, 0..partitions).await.map(drop)
    }

    /// Waits until every partition has a leader that serves requests, and all its replicas are in sync.
    ///
    /// # Errors
    /// That did not happen in time.
    pub async fn wait_until_in_sync(&self, topic: &str) -> Result<()> {
        let partitions = self.partitions(topic, |partition| partition.is_in_sync).await?;
        self.all_bounds(topic, 0..i32::try_from(partitions.len())?).await.map(drop)
    }

    /// Returns the broker that leads a partition.
    ///
    /// # Errors
    /// A partition of the topic has no leader.
    pub async fn leader(&self, topic: &str, partition: i32) -> Result<usize> {
        let partitions = self.partitions(topic, |partition| partition.leader.is_some()).await?;
        let found = partitions.get(usize::try_from(partition)?).and_then(|found| found.leader);
        Ok(found.ok_or("the topic has no such partition")?)
    }

    /// Returns the partitions once all of them pass `is_ready`.
    async fn partitions(
        &self,
        topic: &str,
        is_ready: fn(&Partition) -> bool,
    ) -> Result<Vec<Partition>> {
        self.query("the partitions of a Kafka topic", topic, move |client, topic| {
            let metadata = client.fetch_metadata(Some(topic), REQUEST_TIMEOUT)?;
            let mut found: Vec<_> =
                metadata.topics().iter().flat_map(|it| it.partitions()).collect();
            found.sort_by_key(|partition| partition.id());
            let partitions = found.into_iter().map(|partition| Partition {
                leader: usize::try_from(partition.leader()).ok(),
                is_in_sync: partition.isr().len() == partition.replicas().len(),
            });
            let partitions: Vec<_> = partitions.collect();
            let are_ready = !partitions.is_empty() && partitions.iter().all(is_ready);
            Ok(are_ready.then_some(partitions).ok_or("a partition is not ready")?)
        })
        .await
    }

    /// Returns the offsets that a partition contains.
    ///
    /// # Errors
    /// The partition has no leader.
    pub async fn bounds(&self, topic: &str, partition: i32) -> Result<Range<i64>> {
        Ok(self.all_bounds(topic, partition..partition + 1).await?.pop().unwrap_or_default())
    }

    async fn all_bounds(&self, topic: &str, partitions: Range<i32>) -> Result<Vec<Range<i64>>> {
        self.query("the offsets of a Kafka topic", topic, move |client, topic| {
            let bounds = |partition| {
                let (low, high) = client.fetch_watermarks(topic, partition, REQUEST_TIMEOUT)?;
                Ok(low..high)
            };
            partitions.clone().map(bounds).collect()
        })
        .await
    }

    /// Repeats a blocking request until it succeeds.
    async fn query<T: Send + 'static>(
        &self,
        what: &str,
        topic: &str,
        request: impl Fn(&BaseConsumer, &str) -> Result<T> + Clone + Send + Sync + 'static,
    ) -> Result<T> {
        wait_for(what, || {
            let (config, topic, request) = (self.client(), topic.to_owned(), request.clone());
            async move { spawn_blocking(move || request(&config.create()?, &topic)).await? }
        })
        .await
    }

    /// Deletes the records of a partition below the offset `before`, as retention does.
    ///
    /// # Errors
    /// The records were not deleted.
    pub async fn truncate(&self, topic: &str, partition: i32, before: i64) -> Result<()> {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(topic, partition, Offset::Offset(before))?;
        let (admin, options) = (self.admin()?, admin_options());
        let deleted = admin.delete_records(&offsets, &options).await?;
        Ok(deleted.elements().iter().try_for_each(|partition| partition.error())?)
    }

    /// Sets the quota of the producers with this client id, in bytes per second.
    ///
    /// # Errors
    /// The broker rejected the quota.
    pub async fn limit_producer(&self, client_id: &str, rate: f64) -> Result<()> {
        // The client library lacks this request: AlterClientQuotas, version 0, with one entry.
        const HEADER: [u8; 10] = [0, 49, 0, 0, 0, 0, 0, 1, 0, 0];
        const ONE: [u8; 4] = 1_u32.to_be_bytes();
        let text = |text: &str| -> Result<Vec<u8>> {
            Ok([&u16::try_from(text.len())?.to_be_bytes(), text.as_bytes()].concat())
        };
        let entity = [&ONE[..], &text("client-id")?, &text(client_id)?].concat();
        let change = [&ONE[..], &text("producer_byte_rate")?, &rate.to_be_bytes(), &[0]].concat();
        let request = [&HEADER[..], &ONE, &entity, &change, &[0]].concat();
        let mut stream = TcpStream::connect(&self.addresses()[0]).await?;
        stream.write_u32(u32::try_from(request.len())?).await?;
        stream.write_all(&request).await?;
        // The size, the correlation id, the throttle time and the number of entries precede the error code.
        stream.read_exact(&mut [0; 16]).await?;
        match stream.read_i16().await? {
            0 => Ok(()),
            code => Err(format!("Kafka rejected the quota with error {code}").into()),
        }
    }

    /// Appends a record to a partition.
    ///
    /// # Errors
    /// The record was not confirmed.
    pub async fn append(&self, topic: &str, partition: i32, message: &Message) -> Result<()> {
        let headers = message.metadata.iter().fold(OwnedHeaders::new(), |headers, (key, value)| {
            headers.insert(Header { key, value: Some(value) })
        });
        let record = FutureRecord::to(topic).partition(partition).payload(&message.payload);
        let record = FutureRecord { key: message.key.as_ref(), ..record.headers(headers) };
        let producer: FutureProducer = self.client().set("message.timeout.ms", "60000").create()?;
        producer.send(record, REQUEST_TIMEOUT).await.map_err(|(error, _)| error)?;
        Ok(())
    }

    /// Reads a whole topic. The records of each partition are in order.
    ///
    /// # Errors
    /// A partition cannot be read.
    pub async fn records(&self, topic: &str) -> Result<Vec<KafkaRecord>> {
        let partitions = 0..i32::try_from(self.partitions(topic, |_| true).await?.len())?;
        let bounds = self.all_bounds(topic, partitions.clone()).await?;
        let expected = usize::try_from(bounds.iter().map(|it| it.end - it.start).sum::<i64>())?;
        let consumer = Arc::new(consumer(&self.client(), topic, partitions)?);
        let mut records = Vec::new();
        while records.len() < expected {
            let batch = wait_for("the records of a Kafka topic", || {
                let consumer = Arc::clone(&consumer);
                async move {
                    let batch = spawn_blocking(move || poll(&consumer)).await?;
                    Ok(Some(batch).filter(|batch| !batch.is_empty()).ok_or("no record arrived")?)
                }
            });
            records.extend(batch.await?);
        }
        Ok(records)
    }
}

fn admin_options() -> AdminOptions {
    AdminOptions::new().request_timeout(Some(REQUEST_TIMEOUT * 4))
}

/// Returns a consumer at the start of the partitions.
pub(super) fn consumer(
    config: &ClientConfig,
    topic: &str,
    partitions: Range<i32>,
) -> Result<BaseConsumer> {
    let mut config = config.clone();
    config.set("group.id", "test").set("enable.auto.commit", "false");
    config.set("auto.offset.reset", "earliest").set("fetch.wait.max.ms", "100");
    let consumer: BaseConsumer = config.set("fetch.queue.backoff.ms", "10").create()?;
    let mut assignment = TopicPartitionList::new();
    for partition in partitions {
        assignment.add_partition_offset(topic, partition, Offset::Beginning)?;
    }
    consumer.assign(&assignment)?;
    Ok(consumer)
}

/// Returns the records that are available. Errors are skipped, because the consumer reconnects by itself.
pub(super) fn poll(consumer: &BaseConsumer) -> Vec<KafkaRecord> {
    let polled = std::iter::from_fn(|| consumer.poll(POLL_SILENCE)?.ok());
    polled.take(POLL_RECORDS).map(|message| record(&message)).collect()
}

fn record(message: &BorrowedMessage<'_>) -> KafkaRecord {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let headers = message.headers().into_iter().flat_map(Headers::iter);
    let metadata = headers.map(|it| (it.key.to_owned(), text(it.value.unwrap_or_default())));
    KafkaRecord {
        partition: message.partition(),
        offset: message.offset(),
        timestamp_ms: message.timestamp().to_millis(),
        message: Message {
            payload: message.payload().unwrap_or_default().to_vec(),
            metadata: metadata.collect(),
            key: message.key().map(text),
        },
    }
}
