//! The URLs of `health.notify`, `health.heartbeat_url` and `http.public_url`, as the notifier sees them.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::time::timeout;

use super::message::Message;
use super::public_url::PublicUrl;
use crate::health::Severity;

/// The time limit of one request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A URL that the node requests.
#[async_trait]
pub trait NotifyEndpoint: Send + Sync + 'static {
    /// Sends one request. `message` is JSON, or empty for a heartbeat.
    async fn request(&self, message: Bytes) -> Result<(), NotifyFailure>;
}

/// A request that was not confirmed.
#[derive(Clone, Debug, Default)]
pub struct NotifyFailure {
    /// It is logged and listed, so it must not contain any part of the URL.
    pub reason: String,
    /// The start of the response. Only the test command shows it.
    pub response: Option<String>,
    /// The wait that the server has requested.
    pub retry_after: Duration,
}

impl NotifyFailure {
    pub fn new(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), ..Self::default() }
    }
}

/// An element of `health.notify`.
#[derive(Clone)]
pub struct NotifyTarget {
    /// Identifies the target in the record, whatever its position in the list. It has 16 characters.
    pub fingerprint: String,
    pub min_severity: Severity,
    /// The service adds a message to the open alert with its id, and stays silent if that is acknowledged. PagerDuty does so.
    pub merges_by_id: bool,
    pub endpoint: Arc<dyn NotifyEndpoint>,
}

impl NotifyTarget {
    /// Sends a message that belongs to no entry.
    ///
    /// # Errors
    /// The URL has not confirmed it.
    pub async fn send_test(&self, node: &str) -> Result<(), NotifyFailure> {
        request(&*self.endpoint, Message::test(node, self.min_severity).encode()).await
    }
}

/// The settings that a reload replaces.
#[derive(Clone, Default)]
pub struct NotifySetup {
    /// The name of the node in its messages.
    pub node: String,
    pub targets: Vec<NotifyTarget>,
    pub heartbeat: Option<Arc<dyn NotifyEndpoint>>,
    pub public_url: Option<Arc<dyn PublicUrl>>,
}

/// Sends one request, within the time limit.
pub(super) async fn request(
    endpoint: &dyn NotifyEndpoint,
    message: Bytes,
) -> Result<(), NotifyFailure> {
    timeout(REQUEST_TIMEOUT, endpoint.request(message)).await.unwrap_or_else(|_elapsed| {
        Err(NotifyFailure::new(format!("no response within {} seconds", REQUEST_TIMEOUT.as_secs())))
    })
}
