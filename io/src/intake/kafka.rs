//! The intake log on Kafka. A position is an offset.
//!
//! The producer is not idempotent: recovery ignores repeated and reordered records, and a plain producer has no state that
//! can fail permanently.
//!
//! A client that outlives its topic keeps prefetched records, and ignores the new topic's leaders because their epochs are
//! lower. The clients are therefore replaced when the topic's identity changes. They are also replaced when a call fails
//! after a TLS file has changed.

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use ankusa_actors::model::intake::{LogIdentity, LogRecord};
use ankusa_actors::model::sink_spec::SinkTls;
use ankusa_actors::model::sink_spec::broker::KafkaSpec;
use ankusa_actors::ports::lock;
use ankusa_actors::ports::{
    IntakeClass, IntakeError, IntakeLog, LogPage, LogPositions, TopicSettings,
};
use async_trait::async_trait;
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, ConfigResource, ResourceSpecifier};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::metadata::MetadataPartition;
use tracing::warn;

use super::describe::{TopicDescription, describe};
use super::reader::TopicReader;
use super::settings::{Partition, count, topic_settings};
use crate::kafka::{
    self, DetachedClient, KafkaContext, KafkaFailure, KafkaProducer, OutgoingRecord, TlsFiles,
};

/// The time limit of a request for the topic's metadata or settings.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct KafkaLog(Arc<SharedTopic>);

/// The state that blocking calls need.
struct SharedTopic {
    topic: String,
    /// The settings of the consumers and of the admin client.
    config: ClientConfig,
    producer_config: ClientConfig,
    tls: Option<SinkTls>,
    timeout: Duration,
    clients: Mutex<Arc<TopicClients>>,
    /// The partition of the last query of positions. Its leader is the first to know of a new topic that gets records.
    partition: AtomicU32,
    warned_of_unreported: Once,
}

/// The clients of one incarnation of the topic.
struct TopicClients {
    producer: KafkaProducer,
    tls: TlsFiles,
    /// The consumer of the last read.
    reader: Mutex<Option<TopicReader>>,
    seen: Mutex<SeenTopic>,
}

/// The results of earlier descriptions.
#[derive(Default)]
struct SeenTopic {
    identity: Option<LogIdentity>,
    was_missing: bool,
    /// `None` after a failure.
    leader: Option<i32>,
}

impl TopicClients {
    fn start(
        producer_config: &ClientConfig,
        tls: Option<&SinkTls>,
        seen: SeenTopic,
    ) -> Result<Arc<Self>, KafkaFailure> {
        let tls = TlsFiles::now(tls);
        let producer = KafkaProducer::start(producer_config.clone(), KafkaContext::default())?;
        Ok(Arc::new(Self { producer, tls, reader: Mutex::default(), seen: Mutex::new(seen) }))
    }
}

impl fmt::Debug for KafkaLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KafkaLog").field(&self.0.topic).finish()
    }
}

impl KafkaLog {
    pub(super) fn start(spec: &KafkaSpec, tls: Option<&SinkTls>) -> Result<Self, KafkaFailure> {
        let mut config = kafka::client_config(&spec.brokers, tls, spec.sasl.as_ref());
        // Otherwise another client's open transaction would hide the end of the partition.
        config.set("isolation.level", "read_uncommitted");

        let mut producer_config = config.clone();
        kafka::confirm_within(&mut producer_config, spec.publish_timeout_ms, spec.max_record_bytes);
        // Two retries hide a planned change of leader, and still report a lasting error instead of a timeout.
        producer_config.set("retries", "2").set("max.in.flight", "5");

        Ok(Self(Arc::new(SharedTopic {
            topic: spec.topic.clone(),
            clients: Mutex::new(TopicClients::start(&producer_config, tls, SeenTopic::default())?),
            config,
            producer_config,
            tls: tls.cloned(),
            timeout: Duration::from_millis(spec.publish_timeout_ms),
            partition: AtomicU32::new(0),
            warned_of_unreported: Once::new(),
        })))
    }

    /// Runs `call` on a blocking thread. A failure makes the next call use the current TLS files.
    async fn blocking<T: Send + 'static>(
        &self,
        call: impl FnOnce(&SharedTopic) -> Result<T, KafkaFailure> + Send + 'static,
    ) -> Result<T, IntakeError> {
        let shared = Arc::clone(&self.0);
        let call = move || {
            // Some calls have a client of their own, so they succeed while the producer still has the old files.
            if !shared.clients().producer.client().context().is_working() {
                shared.follow_tls_files();
            }
            call(&shared).inspect_err(|_| shared.follow_tls_files())
        };

        match tokio::task::spawn_blocking(call).await {
            Ok(result) => result.map_err(classify),
            Err(error) => Err(classify(KafkaFailure::local(error))),
        }
    }

    /// Reads the topic's settings, with a client of its own.
    async fn settings(&self) -> Result<ConfigResource, IntakeError> {
        let start_admin = |shared: &SharedTopic| {
            let admin = shared.config.create_with_context(KafkaContext::default());
            admin.map(DetachedClient::<AdminClient<KafkaContext>>::new).map_err(KafkaFailure::local)
        };
        let admin = self.blocking(start_admin).await?;

        let topic = &self.0.topic;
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

impl SharedTopic {
    fn clients(&self) -> Arc<TopicClients> {
        Arc::clone(&lock(&self.clients))
    }

    /// Replaces the clients if a TLS file has changed since they were created.
    fn follow_tls_files(&self) {
        let clients = self.clients();
        if !clients.tls.have_changed() {
            return;
        }

        let seen = lock(&clients.seen);
        // The new client knows no broker id yet.
        let kept = SeenTopic { identity: seen.identity.clone(), leader: None, ..*seen };
        match TopicClients::start(&self.producer_config, self.tls.as_ref(), kept) {
            Ok(started) => *lock(&self.clients) = started,
            Err(KafkaFailure { reason, .. }) => {
                warn!(reason, "cannot use the changed files of intake.kafka.tls")
            }
        }
    }

    fn failure(&self, error: &KafkaError) -> KafkaFailure {
        self.clients().producer.client().context().failure(&self.topic, error)
    }

    /// Queries any broker for the partitions, of which there is at least one.
    fn partitions(&self) -> Result<Vec<Partition>, KafkaFailure> {
        let metadata =
            self.clients().producer.client().fetch_metadata(Some(&self.topic), DESCRIBE_TIMEOUT);
        let metadata = metadata.map_err(|error| self.failure(&error))?;

        let topic = metadata.topics().first();
        let partitions = topic.map(|topic| topic.partitions()).unwrap_or_default();
        if partitions.is_empty() {
            let code = topic.and_then(|topic| topic.error()).map(RDKafkaErrorCode::from);
            let code = code.unwrap_or(RDKafkaErrorCode::UnknownTopicOrPartition);
            return Err(self.failure(&KafkaError::MetadataFetch(code)));
        }

        let convert = |partition: &MetadataPartition| Partition {
            id: partition.id(),
            leader: partition.leader(),
            replicas: count(partition.replicas().len()),
        };
        Ok(partitions.iter().map(convert).collect())
    }

    /// Returns the broker that leads `partition`, or else any other partition, because a new topic may lack this one.
    fn find_leader(&self, partition: i32) -> Result<i32, KafkaFailure> {
        let partitions = self.partitions()?;
        let with_leader = || partitions.iter().filter(|candidate| candidate.leader >= 0);
        let wanted = with_leader().find(|candidate| candidate.id == partition);
        match wanted.or_else(|| with_leader().next()) {
            Some(found) => Ok(found.leader),
            None => {
                Err(self.failure(&KafkaError::MetadataFetch(RDKafkaErrorCode::LeaderNotAvailable)))
            }
        }
    }

    /// Queries the partition's leader, so that the failure of another broker has no effect.
    fn query_leader(
        &self,
        clients: &TopicClients,
        partition: i32,
    ) -> Result<TopicDescription, KafkaFailure> {
        // Only a successful description stores the leader again, so the call after a failure looks it up.
        let known = lock(&clients.seen).leader.take();
        let leader = match known {
            Some(leader) => leader,
            None => self.find_leader(partition)?,
        };

        let described = describe(clients.producer.client(), &self.topic, leader, self.timeout);
        described.map_err(|code| self.failure(&KafkaError::MetadataFetch(code)))
    }

    /// Describes the topic, and replaces the clients if it is not the one that they have used.
    fn describe(&self) -> Result<TopicDescription, KafkaFailure> {
        let clients = self.clients();
        let partition = self.partition.load(Ordering::Relaxed).cast_signed();
        let described = self.query_leader(&clients, partition);

        // A topic that was missing and exists again is a new one, even if the brokers report no id.
        let mut seen = lock(&clients.seen);
        let described =
            described.inspect_err(|failure| seen.was_missing |= is_missing(failure.code))?;
        let identity = Some(described.identity.clone());
        let is_new_topic =
            seen.was_missing || (seen.identity.is_some() && seen.identity != identity);

        if is_new_topic {
            // The new client knows no broker id yet.
            *lock(&self.clients) = TopicClients::start(
                &self.producer_config,
                self.tls.as_ref(),
                SeenTopic { identity, ..SeenTopic::default() },
            )?;
        } else {
            seen.identity = identity;
            seen.leader = described.leaders.get(&partition).copied();
        }
        Ok(described)
    }

    /// Tests the Read permission with a read at `offset`, by a consumer of its own.
    fn may_read(&self, partition: u32, offset: u64) -> Result<bool, KafkaFailure> {
        match TopicReader::open(&self.config, &self.topic)?.read(partition, offset, 1) {
            Ok(_) => Ok(true),
            Err(failure) if failure.code == RDKafkaErrorCode::TopicAuthorizationFailed => Ok(false),
            // The leader checks the permission before the offset.
            Err(failure) if failure.code == RDKafkaErrorCode::AutoOffsetReset => Ok(true),
            Err(failure) => Err(failure),
        }
    }
}

#[async_trait]
impl IntakeLog for KafkaLog {
    async fn publish(&self, partition: u32, records: Vec<LogRecord>) -> Result<u64, IntakeError> {
        let records = records.iter().map(|record| outgoing(partition, record));
        let clients = self.0.clients();
        let sent = clients.producer.send(&self.0.topic, records).wait().await;

        if sent.is_err() {
            let shared = Arc::clone(&self.0);
            tokio::task::spawn_blocking(move || shared.follow_tls_files());
        }
        sent.and_then(position).map_err(classify)
    }

    async fn positions(&self, partition: u32) -> Result<LogPositions, IntakeError> {
        self.0.partition.store(partition, Ordering::Relaxed);
        self.blocking(move |shared| {
            let clients = shared.clients();
            let client = clients.producer.client();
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
            let clients = shared.clients();
            let mut slot = lock(&clients.reader);

            // The reader returns to its slot only after a success, because it must be dropped after an error.
            let mut reader = match slot.take() {
                Some(reader) => reader,
                None => TopicReader::open(&shared.config, &shared.topic)?,
            };
            let page = reader.read(partition, from, max_records)?;
            *slot = Some(reader);
            Ok(page)
        })
        .await
    }

    async fn partitions(&self) -> Result<u32, IntakeError> {
        Ok(count(self.blocking(SharedTopic::partitions).await?.len()))
    }

    async fn topic(&self) -> Result<TopicSettings, IntakeError> {
        let (settings, unreported) = self.topic_with_unreported().await?;
        self.0.warned_of_unreported.call_once(|| {
            for setting in unreported {
                warn!(setting, "the brokers do not report this setting of the intake topic, so it is not checked");
            }
        });
        Ok(settings)
    }

    async fn topic_with_unreported(
        &self,
    ) -> Result<(TopicSettings, Vec<&'static str>), IntakeError> {
        let partitions = self.blocking(SharedTopic::partitions).await?;
        let found = self.settings().await?;
        Ok(topic_settings(&partitions, |name| found.get(name)?.value.as_deref()))
    }

    async fn identity(&self) -> Result<LogIdentity, IntakeError> {
        Ok(self.blocking(SharedTopic::describe).await?.identity)
    }

    async fn check_access(&self, partition: u32) -> Result<(), IntakeError> {
        let lacks = |denied: &str| {
            let topic = &self.0.topic;
            let detail = format!(
                "permission denied for topic {topic}; the user needs its {denied} permission"
            );
            IntakeError::new(IntakeClass::Permanent, detail)
        };

        let end = self.positions(partition).await?.end;
        let denied = self.blocking(SharedTopic::describe).await?.denied;
        if !denied.is_empty() {
            return Err(lacks(&denied.join(" and ")));
        }

        // Not every broker reports permissions. A missing Write then shows at the first publish, before any ack.
        let may_read = self.blocking(move |shared| shared.may_read(partition, end)).await?;
        if may_read { Ok(()) } else { Err(lacks("Read")) }
    }
}

fn outgoing(partition: u32, record: &LogRecord) -> OutgoingRecord<'_> {
    let mut headers = OwnedHeaders::new_with_capacity(record.headers.len());
    for (name, value) in &record.headers {
        headers =
            headers.insert(Header { key: &String::from_utf8_lossy(name), value: Some(&**value) });
    }

    OutgoingRecord {
        partition: Some(partition.cast_signed()),
        key: Some(&*record.key),
        value: &record.value,
        headers,
        timestamp_ms: None,
    }
}

/// A broker reports a negative offset if it does not know the real one.
pub(super) fn position(offset: i64) -> Result<u64, KafkaFailure> {
    u64::try_from(offset)
        .map_err(|_| KafkaFailure::local(format!("the broker reported offset {offset}")))
}

const fn is_missing(code: RDKafkaErrorCode) -> bool {
    use RDKafkaErrorCode as Code;
    matches!(code, Code::UnknownTopicOrPartition | Code::UnknownTopic | Code::UnknownPartition)
}

fn classify(failure: KafkaFailure) -> IntakeError {
    use RDKafkaErrorCode as Code;
    let code = failure.code;
    // The client reports a batch with several such timestamps as an invalid record.
    if matches!(code, Code::InvalidTimestamp | Code::InvalidRecord) {
        return IntakeError::wrong_clock();
    }

    let is_permanent = failure.is_invalid_record()
        || matches!(
            code,
            Code::TopicAuthorizationFailed | Code::AutoOffsetReset | Code::NotImplemented
        );
    let class = if is_permanent {
        IntakeClass::Permanent
    } else if is_missing(code) {
        IntakeClass::NotFound
    } else if failure.is_throttle() {
        IntakeClass::Throttled
    } else {
        IntakeClass::Unavailable
    };
    IntakeError::new(class, failure.reason)
}
