//! The operations that tests and drills perform on every broker.

use std::collections::BTreeMap;

use async_trait::async_trait;
use serde_json::Value;

use crate::Result;

/// A message as a consumer receives it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    pub payload: Vec<u8>,
    /// The headers or attributes.
    pub metadata: BTreeMap<String, String>,
    /// The broker's own key: a record key, subject, routing key, message group or ordering key.
    pub key: Option<String>,
}

/// A running broker with one destination (a topic, stream, queue or channel) that is ready for messages.
#[async_trait]
pub trait Broker: Send {
    /// The configuration of a sink that publishes to the destination.
    fn sink(&self) -> Value;

    /// The configuration of a sink that publishes to a destination that does not exist.
    fn sink_without_destination(&self) -> Value;

    /// Whether a confirmed message survives [`Broker::kill`].
    fn is_durable(&self) -> bool {
        true
    }

    /// Stops the broker without warning, and keeps its data.
    async fn kill(&mut self) -> Result<()>;

    /// Starts a killed broker on the same port, and waits until the destination accepts messages.
    async fn restart(&mut self) -> Result<()>;

    /// Freezes the broker. Its connections stay open.
    async fn pause(&mut self) -> Result<()>;

    async fn resume(&mut self) -> Result<()>;

    /// Returns the messages that arrived since the last call, which may be none. The consumer shares no code with the
    /// node's sinks except the broker's client library. A message may be returned again after a restart.
    async fn receive(&mut self) -> Result<Vec<Message>>;
}
