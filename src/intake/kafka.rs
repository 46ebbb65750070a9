//! The intake log on Kafka. A position is an offset.
//!
//! The producer is not idempotent: recovery ignores repeated and reordered records, and a plain producer has no state that
//! can fail permanently.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ankusa_actors::model::intake::LogRecord;
use ankusa_actors::model::sink_spec::SinkTls;
use ankusa_actors::model::sink_spec::broker::KafkaSpec;
use ankusa_actors::ports::{
    IntakeClass, IntakeError, IntakeLog, LogPage, LogPositions, TopicSettings,
};
use async_trait::async_trait;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, ConfigResource, ResourceSpecifier};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};

use super::reader::Reader;
use crate::kafka::{self, Context, Detached, Failure, Producer, Record};

/// The time limit of a request for the topic's metadata or settings.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The values of `compression.type` whose records this build cannot decompress.
const UNREADABLE_CODECS: [&str; 2] = ["gzip", "zstd"];

pub(super) struct KafkaLog(Arc<Shared>);

/// The state that blocking calls need.
struct Shared {
    topic: String,
    config: ClientConfig,
    timeout: Duration,
    producer: Producer,
    /// The consumer of the last read. It prefetches the next page.
    reader: Mutex<Option<Reader>>,
}

impl fmt::Debug for KafkaLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KafkaLog").field(&self.0.topic).finish()
    }
}

impl KafkaLog {
    pub(super) fn start(spec: &KafkaSpec, tls: Option<&SinkTls>) -> Result<Self, Failure> {
        let mut config = kafka::client_config(&spec.brokers, tls, spec.sasl.as_ref());
        // Otherwise another client's open transaction would hide the end of the partition.
        config.set("isolation.level", "read_uncommitted");
        let (mut producing, timeout) =
            (config.clone(), Duration::from_millis(spec.publish_timeout_ms));
        kafka::confirm_within(&mut producing, spec.publish_timeout_ms, spec.max_record_bytes);
        // Two retries hide a planned change of leader, and still report a lasting error instead of a timeout.
        producing.set("retries", "2").set("max.in.flight", "5");
        let producer = Producer::start(producing, Context::default())?;
        let (topic, reader) = (spec.topic.clone(), Mutex::default());
        Ok(Self(Arc::new(Shared { topic, config, timeout, producer, reader })))
    }

    async fn blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Shared) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, IntakeError> {
        let shared = Arc::clone(&self.0);
        let result = tokio::task::spawn_blocking(move || call(&shared)).await;
        result.unwrap_or_else(|error| Err(Failure::local(error))).map_err(classify)
    }

    async fn describe(&self) -> Result<ConfigResource, IntakeError> {
        let admin = self.blocking(|shared| {
            let admin = shared.config.create_with_context(Context::default());
            admin.map(Detached::<AdminClient<Context>>::new).map_err(Failure::local)
        });
        let (admin, topic) = (admin.await?, &self.0.topic);
        let options = AdminOptions::new().request_timeout(Some(DESCRIBE_TIMEOUT));
        let described = admin.describe_configs([&ResourceSpecifier::Topic(topic)], &options).await;
        let described = described.map_err(|error| classify(self.0.failure(&error)))?;
        // The bindings report a denied request as an empty list.
        described.into_iter().flatten().find(|found| !found.entries.is_empty()).ok_or_else(|| {
            let detail = format!(
                "cannot read the settings of topic {topic}; the user needs its DescribeConfigs permission"
            );
            IntakeError::new(IntakeClass::Permanent, detail)
        })
    }
}

impl Shared {
    fn failure(&self, error: &KafkaError) -> Failure {
        self.producer.client().context().failure(&self.topic, error)
    }

    /// Returns the number of replicas of each partition, for at least one partition.
    fn replicas(&self) -> Result<Vec<u32>, Failure> {
        let metadata = self.producer.client().fetch_metadata(Some(&self.topic), DESCRIBE_TIMEOUT);
        let metadata = metadata.map_err(|error| self.failure(&error))?;
        let topic = metadata.topics().first();
        let partitions = topic.map(|topic| topic.partitions()).unwrap_or_default();
        if partitions.is_empty() {
            let code = topic.and_then(|topic| topic.error()).map(RDKafkaErrorCode::from);
            let code = code.unwrap_or(RDKafkaErrorCode::UnknownTopicOrPartition);
            return Err(self.failure(&KafkaError::MetadataFetch(code)));
        }
        Ok(partitions.iter().map(|partition| count(partition.replicas().len())).collect())
    }
}

fn count(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

#[async_trait]
impl IntakeLog for KafkaLog {
    async fn publish(&self, partition: u32, records: Vec<LogRecord>) -> Result<u64, IntakeError> {
        let records = records.iter().map(|record| outgoing(partition, record));
        let sent = self.0.producer.send(&self.0.topic, records);
        position(sent.wait().await.map_err(classify)?).map_err(classify)
    }

    async fn positions(&self, partition: u32) -> Result<LogPositions, IntakeError> {
        self.blocking(move |shared| {
            let client = shared.producer.client();
            let found =
                client.fetch_watermarks(&shared.topic, partition.cast_signed(), shared.timeout);
            let (earliest, end) = found.map_err(|error| shared.failure(&error))?;
            Ok(LogPositions { earliest: position(earliest)?, end: position(end)? })
        })
        .await
    }

    async fn read(
        &self,
        partition: u32,
        from: u64,
        max_records: usize,
    ) -> Result<LogPage, IntakeError> {
        self.blocking(move |shared| {
            let mut slot = shared.reader.lock().unwrap_or_else(PoisonError::into_inner);
            let mut reader = match slot.take().filter(|reader| reader.is_at(partition, from)) {
                Some(reader) => reader,
                None => Reader::open(&shared.config, &shared.topic, partition, from)?,
            };
            let page = reader.read(max_records)?;
            *slot = Some(reader);
            Ok(page)
        })
        .await
    }

    async fn partitions(&self) -> Result<u32, IntakeError> {
        Ok(count(self.blocking(Shared::replicas).await?.len()))
    }

    async fn topic(&self) -> Result<TopicSettings, IntakeError> {
        let replicas = self.blocking(Shared::replicas).await?;
        let found = self.describe().await?;
        let codec: String = setting(&found, "compression.type").unwrap_or_default();
        if UNREADABLE_CODECS.contains(&codec.as_str()) {
            let detail = format!(
                "compression.type is {codec}, which recovery cannot read; use producer, lz4 or snappy"
            );
            return Err(IntakeError::new(IntakeClass::Permanent, detail));
        }
        // A negative limit is unlimited.
        let limit = |name| setting::<i64>(&found, name).map(|value| u64::try_from(value).ok());
        Ok(TopicSettings {
            partitions: count(replicas.len()),
            replicas: replicas.into_iter().min().unwrap_or(0),
            min_insync_replicas: setting(&found, "min.insync.replicas")?,
            unclean_leader_election: setting(&found, "unclean.leader.election.enable")?,
            retention_ms: limit("retention.ms")?,
            retention_bytes: limit("retention.bytes")?,
            is_compacted: setting::<String>(&found, "cleanup.policy")?.contains("compact"),
            max_message_bytes: setting(&found, "max.message.bytes")?,
        })
    }
}

fn outgoing(partition: u32, record: &LogRecord) -> Record<'_> {
    let headers = OwnedHeaders::new_with_capacity(record.headers.len());
    let headers = record.headers.iter().fold(headers, |headers, (name, value)| {
        headers.insert(Header { key: &String::from_utf8_lossy(name), value: Some(&**value) })
    });
    let (partition, key) = (Some(partition.cast_signed()), Some(&*record.key));
    Record { partition, key, value: &record.value, headers, timestamp_ms: None }
}

fn setting<T: FromStr>(topic: &ConfigResource, name: &str) -> Result<T, IntakeError> {
    let value = topic.get(name).and_then(|entry| entry.value.as_deref()?.parse().ok());
    value.ok_or_else(|| {
        IntakeError::new(
            IntakeClass::Permanent,
            format!("the brokers do not report a valid {name}"),
        )
    })
}

/// A broker reports a negative offset if it does not know the real one.
pub(super) fn position(offset: i64) -> Result<u64, Failure> {
    u64::try_from(offset)
        .map_err(|_| Failure::local(format!("the broker reported offset {offset}")))
}

fn classify(failure: Failure) -> IntakeError {
    use RDKafkaErrorCode as Code;
    let code = failure.code;
    let class = if failure.is_invalid_record()
        || matches!(
            code,
            Code::TopicAuthorizationFailed | Code::AutoOffsetReset | Code::NotImplemented
        ) {
        IntakeClass::Permanent
    } else if matches!(
        code,
        Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::UnknownPartition
    ) {
        IntakeClass::NotFound
    } else if failure.is_throttle() {
        IntakeClass::Throttled
    } else {
        IntakeClass::Unavailable
    };
    IntakeError::new(class, failure.reason)
}
