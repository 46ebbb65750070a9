//! The configuration of a broker sink: the keys that all brokers share.

mod address;
mod batch;
mod check;
mod forms;
mod types;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::address::Address;
pub use self::batch::{BatchLimits, BatchSpec};
pub use self::forms::Credential;
pub use self::types::{
    ExchangeType, KafkaSasl, KafkaSpec, NatsAuth, NatsSpec, Partitioner, PubSubAuth, PubSubSpec,
    RabbitMqSpec, RedisSpec, SaslMechanism, SqsSpec,
};
use super::{SinkSpecError, SinkTls, enabled_by_default, is_enabled, is_zero};
use crate::model::ordering::{self, Ordered};
use crate::model::sink_policy::{SinkPolicy, SinkRateLimit, SinkRetry};

/// The values of `type` that name a broker.
pub const TYPES: [&str; 6] = ["google_pubsub", "kafka", "nats", "rabbitmq", "redis", "sqs"];

/// The maximum of `inline_max_bytes` and of a message size limit.
pub const MAX_MESSAGE_BYTES: u64 = 1 << 30;

/// A sink that publishes the queue message to a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct BrokerSinkSpec {
    /// Must precede `broker`, which rejects every key that is left.
    #[serde(flatten)]
    pub batch: BatchSpec,
    #[serde(flatten)]
    pub broker: Broker,
    /// See [`super::HttpSinkSpec::name`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// See [`super::HttpSinkSpec::enabled`].
    #[serde(default = "enabled_by_default", skip_serializing_if = "is_enabled")]
    pub enabled: bool,
    /// See [`super::HttpSinkSpec::ordered`].
    #[serde(default, with = "ordering", skip_serializing_if = "Option::is_none")]
    pub ordered: Option<Ordered>,
    /// A larger body is checked in to the object store, and the message carries its claim.
    #[serde(default = "forms::size::<65_536>")]
    pub inline_max_bytes: usize,
    /// The client is closed after this time without a message, in milliseconds. 0 keeps it open.
    #[serde(default = "forms::millis::<600_000>")]
    pub idle_timeout_ms: u64,
    /// `true`, or the files of a private certificate authority and a client certificate. See [`Self::tls_files`].
    #[serde(default, deserialize_with = "forms::tls", skip_serializing_if = "Option::is_none")]
    pub tls: Option<SinkTls>,
    /// The limit of unconfirmed messages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate_limit: Option<SinkRateLimit>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry: Option<SinkRetry>,
    /// See [`super::HttpSinkSpec::filter`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub filter: Option<Value>,
    /// See [`super::HttpSinkSpec::delay_ms`].
    #[serde(default, skip_serializing_if = "is_zero")]
    pub delay_ms: u64,
    /// The end of each delivery id. Not a key: [`crate::model::message::with_distinct_ids`] derives it.
    #[serde(skip)]
    pub id_suffix: String,
}

/// A broker, by its `type`, with its own keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Broker {
    Kafka(KafkaSpec),
    Nats(NatsSpec),
    RabbitMq(RabbitMqSpec),
    Redis(RedisSpec),
    Sqs(SqsSpec),
    #[serde(rename = "google_pubsub")]
    PubSub(PubSubSpec),
}

impl Broker {
    /// Returns the value of `type`.
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Kafka(_) => "kafka",
            Self::Nats(_) => "nats",
            Self::RabbitMq(_) => "rabbitmq",
            Self::Redis(_) => "redis",
            Self::Sqs(_) => "sqs",
            Self::PubSub(_) => "google_pubsub",
        }
    }

    /// Returns the module atom that delivery rows store.
    pub const fn module(&self) -> &'static str {
        match self {
            Self::Kafka(_) => "Elixir.Ankusa.Sink.Kafka",
            Self::Nats(_) => "Elixir.Ankusa.Sink.NATS",
            Self::RabbitMq(_) => "Elixir.Ankusa.Sink.RabbitMQ",
            Self::Redis(_) => "Elixir.Ankusa.Sink.Redis",
            Self::Sqs(_) => "Elixir.Ankusa.Sink.SQS",
            Self::PubSub(_) => "Elixir.Ankusa.Sink.GooglePubSub",
        }
    }

    /// Whether the broker stores a confirmed message. Redis only passes it to the current subscribers.
    pub const fn is_durable(&self) -> bool {
        !matches!(self, Self::Redis(_))
    }

    /// Returns the key and the value of the timeout of an attempt, in milliseconds.
    pub const fn timeout_ms(&self) -> (&'static str, u64) {
        match self {
            Self::Kafka(KafkaSpec { publish_timeout_ms, .. })
            | Self::Nats(NatsSpec { publish_timeout_ms, .. })
            | Self::RabbitMq(RabbitMqSpec { publish_timeout_ms, .. })
            | Self::Redis(RedisSpec { publish_timeout_ms, .. }) => {
                ("publish_timeout_ms", *publish_timeout_ms)
            }
            Self::Sqs(SqsSpec { timeout_ms, .. }) | Self::PubSub(PubSubSpec { timeout_ms, .. }) => {
                ("timeout_ms", *timeout_ms)
            }
        }
    }

    /// Returns the key and the value of the size limit of a message.
    pub const fn max_message_bytes(&self) -> (&'static str, usize) {
        match self {
            Self::Kafka(spec) => ("max_record_bytes", spec.max_record_bytes),
            Self::Nats(NatsSpec { max_message_bytes, .. })
            | Self::RabbitMq(RabbitMqSpec { max_message_bytes, .. })
            | Self::Redis(RedisSpec { max_message_bytes, .. })
            | Self::Sqs(SqsSpec { max_message_bytes, .. })
            | Self::PubSub(PubSubSpec { max_message_bytes, .. }) => {
                ("max_message_bytes", *max_message_bytes)
            }
        }
    }

    /// Returns the topic, subject, routing key, channel or queue URL that receives the hooks of a source.
    pub fn destination(&self, source_id: &str) -> String {
        match self {
            Self::Kafka(KafkaSpec { topic, .. }) | Self::PubSub(PubSubSpec { topic, .. }) => {
                topic.clone()
            }
            Self::Nats(spec) => spec.subject.clone(),
            Self::RabbitMq(spec) => {
                spec.routing_key.clone().unwrap_or_else(|| format!("ankusa.{source_id}"))
            }
            Self::Redis(spec) => spec.channel.clone(),
            Self::Sqs(spec) => spec.queue_url.clone(),
        }
    }

    /// Describes the servers and the destination, without credentials.
    pub fn location(&self) -> String {
        let servers: Vec<_> = self.addresses().iter().flatten().map(Address::to_string).collect();
        let namespace = match self {
            Self::RabbitMq(spec) => spec.exchange.as_str(),
            Self::PubSub(spec) => spec.project.as_str(),
            Self::Kafka(_) | Self::Nats(_) | Self::Redis(_) | Self::Sqs(_) => "",
        };
        format!("{}/{namespace}/{}", servers.join(","), self.destination(""))
    }

    /// Returns the settings without those that each message carries. Sinks for which they are equal can share a client.
    #[must_use]
    pub fn connection(&self) -> Self {
        let mut shared = self.clone();
        match &mut shared {
            Self::Kafka(spec) => {
                spec.topic.clear();
                spec.key = None;
            }
            Self::Nats(spec) => spec.subject.clear(),
            Self::RabbitMq(spec) => spec.routing_key = None,
            Self::Redis(spec) => spec.channel.clear(),
            Self::Sqs(spec) => spec.message_group_id = None,
            Self::PubSub(spec) => spec.ordering_key = None,
        }
        shared
    }
}

impl BrokerSinkSpec {
    /// Builds the settings that dispatch applies.
    ///
    /// # Errors
    /// The first of their keys that is out of bounds.
    pub fn policy(&self) -> Result<SinkPolicy, SinkSpecError> {
        let (_, timeout_ms) = self.broker.timeout_ms();
        let policy = super::policy(self.concurrency, self.rate_limit, self.retry, timeout_ms)?;
        SinkPolicy { is_pipelined: true, ..policy }.with_delay(self.delay_ms)
    }

    /// Returns the TLS files, which may all be unset, or `None` for a connection without TLS. An address, `tls` or
    /// Kafka's `ssl` turns TLS on.
    pub fn tls_files(&self) -> Option<SinkTls> {
        let is_on = matches!(&self.broker, Broker::Kafka(spec) if spec.ssl)
            || self.broker.addresses().is_ok_and(|all| all.iter().any(|address| address.is_tls));
        self.tls.clone().or_else(|| is_on.then(SinkTls::default))
    }
}
