//! Delivery destinations: the adapters that implement [`ankusa_actors::ports::Sink`].

pub mod as_provider;
mod auth;
// Only the adapters use some of it, and each of those is optional.
#[cfg_attr(not(feature = "brokers"), allow(dead_code, unused))]
mod broker;
mod client_tls;
#[cfg(any(feature = "google-pubsub", feature = "sqs"))]
mod cloud;
mod connection;
mod connector;
mod egress;
mod endpoint;
mod failure;
pub mod github;
mod headers;
mod html;
mod http;
#[cfg(feature = "kafka")]
mod kafka;
mod key_client;
mod log;
mod missing;
#[cfg(feature = "nats")]
mod nats;
pub mod notify;
mod outbound;
mod pool;
mod proxy;
pub mod public_host;
pub mod public_url;
#[cfg(feature = "google-pubsub")]
mod pubsub;
mod pull;
#[cfg(feature = "rabbitmq")]
mod rabbitmq;
#[cfg(feature = "redis")]
mod redis;
mod reply;
mod response;
mod spelling;
#[cfg(feature = "sqs")]
mod sqs;
mod stream;
mod target;
mod tls;
mod transform;
mod urls;

use std::sync::Arc;

use ankusa_actors::model::sink_spec::broker::Credential;
use ankusa_actors::model::sink_spec::{SinkKind, SinkSpec, SinkSpecError};
use ankusa_actors::model::verify::Resigner;
use ankusa_actors::ports::Sink;

pub use self::auth::SharedLogin;
pub use self::client_tls::ClientTls;
pub use self::egress::SystemLookup;
pub use self::egress::denial;
pub use self::egress::{Lookup, check_url};
pub use self::http::HttpSink;
pub use self::key_client::HttpKeyClient;
use self::log::ConfiguredLogSink;
pub use self::log::LogSink;
pub use self::missing::MissingDestination;
pub use self::outbound::Outbound;
pub use self::proxy::ProxyOptions;
use self::pull::PullSink;
use crate::credentials::CredentialFiles;

/// Copies the text of an optional credential, for a client library's settings.
fn exposed(secret: &Option<Credential>) -> Option<String> {
    secret.as_ref().map(|secret| secret.expose().to_owned())
}

/// Builds a sink of the configuration file.
///
/// # Errors
/// The invalid key of `spec`, relative to the sink.
pub fn build(spec: &SinkSpec, outbound: &Outbound) -> Result<Arc<dyn Sink>, SinkSpecError> {
    build_as(spec, outbound, Some(CredentialFiles::default()), None, None)
}

/// Builds a sink of an API-managed source. The egress guard applies also to a broker, and the sink cannot use the node's
/// own cloud credentials.
///
/// # Errors
/// As [`build`].
pub fn build_guarded(spec: &SinkSpec, outbound: &Outbound) -> Result<Arc<dyn Sink>, SinkSpecError> {
    build_as(spec, outbound, None, None, None)
}

/// Builds a sink whose credentials may be in `files`, which is `None` for an API-managed source. `signer` is its source's,
/// and `login` its destination's.
pub fn build_as(
    spec: &SinkSpec,
    outbound: &Outbound,
    files: Option<CredentialFiles>,
    signer: Option<Arc<Resigner>>,
    login: Option<&SharedLogin>,
) -> Result<Arc<dyn Sink>, SinkSpecError> {
    if let Some(ordered) = spec.ordered() {
        ordered.check()?;
    }
    match spec.kind() {
        SinkKind::Log => Ok(Arc::new(ConfiguredLogSink::new(spec)?)),
        SinkKind::Pull(pull) => Ok(Arc::new(PullSink::new(pull)?)),
        SinkKind::Http(spec) => {
            Ok(Arc::new(HttpSink::with_files(spec, outbound, files, signer)?.sharing(login)))
        }
        SinkKind::Broker(spec) => Ok(Arc::new(broker::build(spec, outbound, files)?)),
        _ => Err(SinkSpecError::new("type", "is not supported by this build")),
    }
}
