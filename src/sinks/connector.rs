//! Opens connections for the sinks: to addresses that were judged, with TLS where the URL asks for it, and within a
//! bound.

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

/// How long a connection may take to open, in milliseconds, from the look-up to the end of the TLS handshake.
const CONNECT_TIMEOUT_MS: u64 = 10_000;

/// A worker that takes long to answer is asked by TCP in between whether it is still there, this often, in seconds.
const KEEPALIVE_S: u64 = 15;

/// After so many without an answer the connection is given up.
const KEEPALIVES_MAX: u32 = 3;

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// An open connection, before any HTTP.
pub(super) type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;

/// Whom a TLS connection trusts.
#[derive(Clone, Copy, Debug)]
pub(super) enum Trust {
    Nobody,
    /// Whom the machine trusts: every root certificate of it is read.
    Machine,
}

#[derive(Clone)]
pub(super) struct Connector(HttpsConnector<HttpConnector<GuardedResolver>>);

impl Connector {
    /// # Errors
    /// Most likely the machine has no root certificates.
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
    /// Of the look-up, of TCP or of TLS, or that they took too long.
    pub(super) async fn connect(&self, to: &Uri) -> Result<Stream, BoxError> {
        let connected = self.0.clone().oneshot(to.clone());
        timeout(Duration::from_millis(CONNECT_TIMEOUT_MS), connected).await?
    }
}
