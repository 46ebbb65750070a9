//! Real message brokers on loopback, for tests, drills and benchmarks. `make servers` installs them.
//!
//! Each broker runs in a temporary directory of its own, and is killed when its value is dropped.

mod broker;
mod certificates;
#[cfg(feature = "clients")]
mod kafka;
#[cfg(feature = "clients")]
mod nats;
mod process;
mod pubsub;
#[cfg(feature = "clients")]
mod rabbitmq;
#[cfg(feature = "clients")]
mod redis_server;
mod relay;
mod sqs;

pub use ankusa_drills_proxy::free_port;
pub use broker::{Broker, Message};
pub use certificates::Certificates;
#[cfg(feature = "clients")]
pub use kafka::{Kafka, KafkaOptions, KafkaRecord, KafkaSecurity};
#[cfg(feature = "clients")]
pub use nats::Nats;
pub use process::{PATIENCE, Process, cache_dir, program, wait_for};
pub use pubsub::{Fake, FakeState, PubSub};
#[cfg(feature = "clients")]
pub use rabbitmq::RabbitMq;
#[cfg(feature = "clients")]
pub use redis_server::{Redis, RedisOptions, RedisTls};
pub use relay::Relay;
pub use sqs::Sqs;
// For the tests of NATS logins.
#[cfg(feature = "clients")]
pub use {async_nats, nkeys};

/// A failure to start or query a broker.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

pub type Result<T> = std::result::Result<T, Error>;
