//! Opens connections for the sinks: only to addresses that passed the egress check, with TLS if the URL requires it, and
//! with a timeout.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use rustls::crypto::aws_lc_rs;
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::BuilderVerifierExt;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::ServiceExt;

use super::egress::GuardedResolver;

/// The connect timeout in milliseconds, from the DNS lookup to the end of the TLS handshake.
const CONNECT_TIMEOUT_MS: u64 = 10_000;

/// The interval of TCP keepalive probes in seconds. They check that a slow worker is still reachable.
const KEEPALIVE_S: u64 = 15;

/// The connection is closed after this many unanswered probes.
const KEEPALIVES_MAX: u32 = 3;

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// An open connection, before any HTTP.
pub(super) type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;

/// The trusted roots of TLS connections.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trust {
    Nobody,
    /// The system's root certificates, all of which are loaded.
    Machine,
}

#[derive(Clone)]
pub(super) struct Connector(HttpsConnector<HttpConnector<GuardedResolver>>);

impl Connector {
    /// # Errors
    /// TLS setup failed, most likely because the host has no root certificates.
    pub(super) fn new(resolver: GuardedResolver, trust: Trust) -> Result<Self, rustls::Error> {
        let keepalive = Some(Duration::from_secs(KEEPALIVE_S));
        let mut tcp = HttpConnector::new_with_resolver(resolver);
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(keepalive);
        tcp.set_keepalive_interval(keepalive);
        tcp.set_keepalive_retries(Some(KEEPALIVES_MAX));
        let tls = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()));
        let tls = tls.with_safe_default_protocol_versions()?;
        let tls = match trust {
            Trust::Nobody => tls.with_root_certificates(RootCertStore::empty()),
            Trust::Machine => tls.with_platform_verifier()?,
        };
        let mut tls = tls.with_no_client_auth();
        tls.alpn_protocols = vec![b"http/1.1".to_vec()];
        Ok(Self(HttpsConnector::from((tcp, tls))))
    }

    /// # Errors
    /// The DNS lookup, the TCP connect or the TLS handshake failed or timed out.
    pub(super) async fn connect(&self, to: &Uri) -> Result<Stream, BoxError> {
        let connected = self.0.clone().oneshot(to.clone());
        timeout(Duration::from_millis(CONNECT_TIMEOUT_MS), connected).await?
    }
}
