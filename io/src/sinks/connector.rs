//! Opens connections to one worker: only to addresses that passed the egress check, through the proxy if there is one, with
//! TLS if the URL requires it, and with a timeout.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::ServiceExt;
use url::Url;

use super::egress::GuardedResolver;
use super::proxy::Proxy;
use super::stream::Stream;
use super::tls::TlsClient;

/// The connect timeout in milliseconds, from the DNS lookup to the end of the TLS handshake.
const CONNECT_TIMEOUT_MS: u64 = 10_000;

/// The interval of TCP keepalive probes in seconds. They check that a slow worker is still reachable.
const KEEPALIVE_S: u64 = 15;

/// The connection is closed after this many unanswered probes.
const KEEPALIVES_MAX: u32 = 3;

/// The limit on unsent bytes in a socket. Without it the kernel accepts megabytes that the worker has not read, and a
/// request that the worker cuts off would appear to be completely written.
#[cfg(target_os = "linux")]
const MAX_UNSENT_BYTES: u32 = 64 << 10;

pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// The way from the node to a worker.
#[derive(Clone)]
pub(super) enum Route {
    Direct,
    /// Through a `CONNECT` tunnel.
    Tunnel(Arc<Proxy>),
    /// Plain HTTP requests are sent to the proxy, with the absolute URL as their target.
    Forward(Arc<Proxy>),
}

pub(super) struct Connector {
    /// The worker's scheme, host and port.
    pub(super) origin: Url,
    pub(super) resolver: GuardedResolver,
    pub(super) route: Route,
    /// `None` for plain HTTP.
    pub(super) tls: Option<Arc<TlsClient>>,
}

impl Connector {
    /// # Errors
    /// The DNS lookup, the TCP connect, the proxy or the TLS handshake failed or timed out.
    pub(super) async fn connect(&self) -> Result<Stream, BoxError> {
        timeout(Duration::from_millis(CONNECT_TIMEOUT_MS), self.open()).await?
    }

    async fn open(&self) -> Result<Stream, BoxError> {
        let stream = match &self.route {
            Route::Direct => {
                let tcp = configured(HttpConnector::new_with_resolver(self.resolver.clone()));
                into_stream(tcp.oneshot(self.origin.as_str().parse::<Uri>()?).await?.into_inner())
            }
            Route::Tunnel(proxy) => proxy.tunnel(&self.origin, &self.resolver).await?,
            Route::Forward(proxy) => proxy.connect().await?,
        };
        match &self.tls {
            Some(tls) => tls.connect(&self.origin, stream).await,
            None => Ok(stream),
        }
    }
}

/// Connects to `url` without the egress check. Only for the proxy, whose address the operator has configured.
pub(super) async fn connect_unchecked(url: &Url) -> Result<Stream, BoxError> {
    let tcp = configured(HttpConnector::new());
    Ok(into_stream(tcp.oneshot(url.as_str().parse::<Uri>()?).await?.into_inner()))
}

fn configured<R>(mut tcp: HttpConnector<R>) -> HttpConnector<R> {
    let keepalive = Some(Duration::from_secs(KEEPALIVE_S));
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_keepalive(keepalive);
    tcp.set_keepalive_interval(keepalive);
    tcp.set_keepalive_retries(Some(KEEPALIVES_MAX));
    tcp
}

fn into_stream(socket: TcpStream) -> Stream {
    // Some sandboxes lack the option. The connection works without it.
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(MAX_UNSENT_BYTES);
    Box::new(socket)
}
