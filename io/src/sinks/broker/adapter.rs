//! The traits that each broker implements. An adapter holds only wire code: the caller builds the message, applies the
//! timeout, forms batches, keeps lanes in order, and shares, replaces and closes clients.

use async_trait::async_trait;
use tokio::time::Instant;

pub(in crate::sinks) use ankusa_actors::model::message::{ErrorClass, Message, PublishError};

/// `Ok` means that the broker has confirmed the message.
pub(in crate::sinks) type Published = Result<(), PublishError>;

/// The limits that a broker currently imposes on a client. Messages wait for them in the publisher's queue.
#[derive(Clone, Copy)]
pub(in crate::sinks) struct Pace {
    /// Requests in flight, at least 1.
    pub(in crate::sinks) max_inflight: usize,
    /// No request starts before this time.
    pub(in crate::sinks) paused_until: Option<Instant>,
}

/// The validated settings of a connection. Building one must not connect, resolve a name or need a runtime.
///
/// Sinks that differ only in what a [`Message`] carries share one adapter, so the topic, subject, routing key or channel
/// must come from [`Message::destination`].
#[async_trait]
pub(in crate::sinks) trait BrokerAdapter: Send + Sync + 'static {
    /// Opens a client. Called for the first message and after a client has closed, never concurrently. The future is
    /// dropped at the sink's timeout.
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError>;
}

/// A connection. Its methods are called concurrently.
#[async_trait]
pub(in crate::sinks) trait BrokerClient: Send + Sync + 'static {
    /// Sends a message, and waits for the broker's confirmation.
    ///
    /// It must not return while the client may still send the message, because the next message of the lane follows
    /// immediately. It needs no timeout: the future keeps running after the attempt has timed out, and holds up the lane.
    /// If it never completes, it is dropped and the client is closed.
    async fn publish(&self, message: &Message) -> Published;

    /// Sends two or more messages in one request, and returns one result for each, in order. Only called for a broker that
    /// has batch limits.
    ///
    /// # Errors
    /// The request failed as a whole. After [`ErrorClass::Permanent`], the batch is split to find the invalid message.
    async fn publish_batch(&self, messages: &[Message]) -> Result<Vec<Published>, PublishError> {
        let mut results = Vec::with_capacity(messages.len());
        for message in messages {
            results.push(self.publish(message).await);
        }
        Ok(results)
    }

    /// Called before requests are started, and after each has ended.
    fn pace(&self) -> Pace {
        Pace { max_inflight: usize::MAX, paused_until: None }
    }

    /// Whether the connection is lost permanently, so that the next message needs a new client.
    fn is_closed(&self) -> bool {
        false
    }

    /// Discards unsent messages and disconnects. It may be called more than once. The client is dropped afterwards, on a runtime thread.
    async fn close(&self) {}
}
