//! An adapter that follows a sink's credential files.
//!
//! The files are read before each connection and after each failure, because brokers differ in how a rejected login
//! shows: as an error of the connect, as an error of a request, or only as a timeout.

use std::sync::Arc;

use async_trait::async_trait;

use super::{BrokerAdapter, BrokerClient, ErrorClass, Message, Pace, PublishError, Published};
use crate::credentials::Rotating;

pub(super) struct RotatingAdapter {
    pub(super) adapters: Arc<Rotating<dyn BrokerAdapter>>,
    /// Whether each request carries the credentials. Such a client is replaced after a reload, which interrupts nothing.
    pub(super) is_stateless: bool,
}

#[async_trait]
impl BrokerAdapter for RotatingAdapter {
    async fn connect(&self) -> Result<Box<dyn BrokerClient>, PublishError> {
        let adapter = self.adapters.reread().await;
        let client = adapter.connect().await?;
        let adapters = Arc::clone(&self.adapters);
        Ok(Box::new(RotatingClient { client, adapter, adapters, is_stateless: self.is_stateless }))
    }
}

struct RotatingClient {
    client: Box<dyn BrokerClient>,
    /// The adapter that opened the client.
    adapter: Arc<dyn BrokerAdapter>,
    adapters: Arc<Rotating<dyn BrokerAdapter>>,
    is_stateless: bool,
}

impl RotatingClient {
    /// Makes an error transient if the credentials have changed, so that the delivery is retried with the new ones.
    async fn review(&self, error: &mut PublishError) {
        if matches!(error.class, ErrorClass::Config | ErrorClass::Transient)
            && !Arc::ptr_eq(&self.adapters.reread().await, &self.adapter)
        {
            error.class = ErrorClass::Transient;
        }
    }
}

#[deny(clippy::missing_trait_methods)]
#[async_trait]
impl BrokerClient for RotatingClient {
    async fn publish(&self, message: &Message) -> Published {
        let mut published = self.client.publish(message).await;
        if let Err(error) = &mut published {
            self.review(error).await;
        }
        published
    }

    async fn publish_batch(&self, messages: &[Message]) -> Result<Vec<Published>, PublishError> {
        let mut published = self.client.publish_batch(messages).await;
        let errors = match &mut published {
            Ok(results) => results.iter_mut().filter_map(|result| result.as_mut().err()).collect(),
            Err(error) => vec![error],
        };
        futures_util::future::join_all(errors.into_iter().map(|error| self.review(error))).await;
        published
    }

    fn pace(&self) -> Pace {
        self.client.pace()
    }

    fn is_closed(&self) -> bool {
        self.client.is_closed()
            || !Arc::ptr_eq(&self.adapters.current(), &self.adapter)
            || (self.is_stateless && self.adapters.is_stale())
    }

    async fn close(&self) {
        self.client.close().await;
    }
}
