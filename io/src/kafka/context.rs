//! The callbacks of a client. They remember why the brokers are unreachable, because a request reports only a timeout.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ankusa_actors::model::phash2;
use ankusa_actors::ports::lock;
use rdkafka::ClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::consumer::ConsumerContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::Partitioner;
use tracing::debug;

use super::AddressGuard;

/// A longer throttle is cut short, so that a wrong value cannot stop a sink for days.
const MAX_THROTTLE: Duration = Duration::from_secs(300);

/// A failed request. The reason contains no secret.
#[derive(Clone, Debug)]
pub(crate) struct KafkaFailure {
    pub(crate) code: RDKafkaErrorCode,
    pub(crate) reason: String,
}

impl KafkaFailure {
    /// A failure on this side of the connection.
    pub(crate) fn local(reason: impl ToString) -> Self {
        Self { code: RDKafkaErrorCode::Fail, reason: reason.to_string() }
    }

    /// Whether the broker rejected the content of a batch. It has then stored none of its records.
    pub(crate) const fn is_invalid_record(&self) -> bool {
        use RDKafkaErrorCode as Code;
        matches!(
            self.code,
            Code::MessageSizeTooLarge
                | Code::MessageBatchTooLarge
                | Code::InvalidMessage
                | Code::InvalidRecord
                | Code::InvalidTimestamp
        )
    }

    pub(crate) const fn is_throttle(&self) -> bool {
        matches!(self.code, RDKafkaErrorCode::ThrottlingQuotaExceeded | RDKafkaErrorCode::QueueFull)
    }
}

#[derive(Default)]
pub(crate) struct KafkaContext {
    pub(super) guard: Option<AddressGuard>,
    pub(super) partitioner: Option<Phash2Partitioner>,
    causes: Mutex<ErrorCauses>,
    throttled_until: Mutex<Option<Instant>>,
}

/// The errors since the last confirmed record.
#[derive(Default)]
pub(super) struct ErrorCauses {
    /// The guard's reason for the last address that it denied.
    pub(super) denied: Option<String>,
    /// The last error that the client reported outside a request.
    connection: Option<String>,
    has_confirmed: bool,
}

impl ErrorCauses {
    pub(super) fn confirmed() -> Self {
        Self { has_confirmed: true, ..Self::default() }
    }
}

impl KafkaContext {
    /// Checks every address before the client connects to it.
    pub(crate) fn guarded_by(self, guard: Option<AddressGuard>) -> Self {
        Self { guard, ..self }
    }

    /// Replaces the configured partitioner by the Elixir implementation's.
    pub(crate) fn with_phash2(self, is_used: bool) -> Self {
        Self { partitioner: is_used.then_some(Phash2Partitioner), ..self }
    }

    pub(super) fn causes(&self) -> MutexGuard<'_, ErrorCauses> {
        lock(&self.causes)
    }

    /// Whether a record has been confirmed, and no connection has failed since.
    pub(crate) fn is_working(&self) -> bool {
        let causes = self.causes();
        causes.has_confirmed && causes.connection.is_none()
    }

    /// The end of the latest throttle of any broker.
    pub(crate) fn throttled_until(&self) -> Option<Instant> {
        *lock(&self.throttled_until)
    }

    pub(super) fn throttle(&self, time: Duration) {
        let mut until = lock(&self.throttled_until);
        *until = until.max(Some(Instant::now() + time.min(MAX_THROTTLE)));
    }

    /// Describes an error of a request for `topic`.
    pub(crate) fn failure(&self, topic: &str, error: &KafkaError) -> KafkaFailure {
        let code = if let KafkaError::AdminOp(code) = error {
            Some(*code)
        } else {
            error.rdkafka_error_code()
        };
        match code {
            Some(code) => KafkaFailure { code, reason: self.reason(topic, code) },
            None => KafkaFailure::local(error),
        }
    }

    fn reason(&self, topic: &str, code: RDKafkaErrorCode) -> String {
        use RDKafkaErrorCode as Code;
        if matches!(code, Code::UnknownTopicOrPartition | Code::UnknownTopic) {
            return format!("topic {topic} does not exist (unknown_topic_or_partition)");
        }
        if code == Code::UnknownPartition {
            return format!(
                "topic {topic} does not exist, or lacks the partition (unknown_topic_or_partition)"
            );
        }
        if code == Code::TopicAuthorizationFailed {
            return format!("permission denied for topic {topic} (topic_authorization_failed)");
        }

        // The client's own errors, such as a timeout, have negative codes. Only they need a remembered cause.
        let is_from_client = (code as i32) < 0;
        let causes = self.causes();
        match causes.denied.as_ref().or(causes.connection.as_ref()) {
            Some(cause) if is_from_client => format!("{cause}; topic {topic}: {code}"),
            Some(_) | None => format!("topic {topic}: {code}"),
        }
    }
}

impl ClientContext for KafkaContext {
    fn log(&self, _: RDKafkaLogLevel, facility: &str, message: &str) {
        debug!(facility, detail = message, "Kafka client log");
    }

    fn error(&self, error: KafkaError, reason: &str) {
        use RDKafkaErrorCode as Code;
        // Neither of these is a cause.
        if !matches!(error.rdkafka_error_code(), Some(Code::AllBrokersDown | Code::PartitionEOF)) {
            self.causes().connection = Some(reason.to_owned());
        }
    }
}

impl ConsumerContext for KafkaContext {}

/// The partitioner of the Elixir implementation.
pub(crate) struct Phash2Partitioner;

impl Partitioner for Phash2Partitioner {
    fn partition(&self, _: &str, key: Option<&[u8]>, count: i32, _: impl Fn(i32) -> bool) -> i32 {
        phash2::partition(key.unwrap_or_default(), count.cast_unsigned()).cast_signed()
    }
}
