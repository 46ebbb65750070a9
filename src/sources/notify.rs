//! Builds the endpoints of `health.notify`, `health.heartbeat_url` and `http.public_url`, under the same egress rules as the sinks.

use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::edge::Routing;
use ankusa_actors::notify::{NotifyEndpoint, NotifyFailure, NotifySetup, NotifyTarget, PublicUrl};
use ankusa_actors::ports::Outcome;
use async_trait::async_trait;
use bytes::Bytes;

use super::SourceRules;
use crate::config::key::element;
use crate::config::sections::health::{HEARTBEAT_URL, NOTIFY};
use crate::config::sections::http::PUBLIC_URL;
use crate::config::{Config, ConfigError, ConfigErrors};
use crate::sinks::notify::{HeartbeatEndpoint, MessageEndpoint};
use crate::sinks::public_url::PublicUrlClient;

impl SourceRules {
    /// # Errors
    /// Each URL, header or template that is invalid, and each URL that the egress rules deny.
    pub(crate) fn notify_setup(&self, config: &Config) -> Result<NotifySetup, ConfigErrors> {
        let routes = self.routes();
        let mut setup = NotifySetup { node: node_name(config), ..NotifySetup::default() };
        let mut errors = Vec::new();

        for (index, target) in config.health.notify.iter().enumerate() {
            match MessageEndpoint::new(&target.sink(), &routes.outbound) {
                Ok(endpoint) => setup.targets.push(NotifyTarget {
                    fingerprint: target.fingerprint(),
                    min_severity: target.min_severity,
                    merges_by_id: target.has_dedup_key(),
                    endpoint: Arc::new(ForNotifier(endpoint)),
                }),
                Err(error) => {
                    let key = format!("{}.{}", element(NOTIFY, index), error.key);
                    errors.push(ConfigError::at(key, error.problem));
                }
            }
        }

        if let Some(url) = &config.health.heartbeat_url {
            match HeartbeatEndpoint::new(url.reveal(), &routes.outbound) {
                Ok(endpoint) => setup.heartbeat = Some(Arc::new(ForNotifier(endpoint))),
                Err(error) => errors.push(ConfigError::at(HEARTBEAT_URL, error.problem)),
            }
        }

        if let Some(address) = config.http.public_address() {
            let prefix = config.http.ingest().prefix;
            let has_tenant = config.http.routing == Routing::TenantPath;
            match PublicUrlClient::new(address, prefix, has_tenant, &routes.outbound) {
                Ok(client) => setup.public_url = Some(Arc::new(ForNotifier(client))),
                Err(error) => errors.push(ConfigError::at(PUBLIC_URL, error.problem)),
            }
        }
        ConfigErrors::none_of(errors).map(|()| setup)
    }
}

/// Gives the client of one URL the interface that the Notifier calls.
struct ForNotifier<T>(T);

#[async_trait]
impl NotifyEndpoint for ForNotifier<MessageEndpoint> {
    async fn request(&self, message: Bytes) -> Result<(), NotifyFailure> {
        // No failure is permanent: the operator can repair the URL's other end, and the message is still wanted then.
        let attempted = self.0.post(message).await;
        let (reason, retry_after) = match attempted.outcome {
            Outcome::Ok => return Ok(()),
            Outcome::Retry(reason) | Outcome::Permanent(reason) => (reason, Duration::ZERO),
            Outcome::RetryAfter { ms, reason } | Outcome::Deferred { ms, reason } => {
                (reason, Duration::from_millis(ms))
            }
        };
        Err(NotifyFailure { reason, response: attempted.response, retry_after })
    }
}

#[async_trait]
impl NotifyEndpoint for ForNotifier<HeartbeatEndpoint> {
    async fn request(&self, _message: Bytes) -> Result<(), NotifyFailure> {
        self.0.get().await.map_err(NotifyFailure::new)
    }
}

#[async_trait]
impl PublicUrl for ForNotifier<PublicUrlClient> {
    fn address(&self) -> &str {
        &self.0.address
    }

    async fn check(&self, tenant: &str, source_id: &str) -> Result<(), String> {
        self.0.request_source(tenant, source_id).await
    }
}

/// Returns `intake.node_id` or else the host's name, followed by the instance unless that is the default.
fn node_name(config: &Config) -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    // A chat would turn a complete host name into a link.
    let host = host.trim().split('.').next().filter(|name| !name.is_empty());
    let name = config.intake.node_id.as_deref().or(host).unwrap_or("ankusa");

    match config.node.instance.as_str() {
        "default" => name.to_owned(),
        instance => format!("{name}/{instance}"),
    }
}
