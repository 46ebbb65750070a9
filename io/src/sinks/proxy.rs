//! The HTTP proxy for deliveries (`egress.proxy`).
//!
//! A proxy that resolved the worker's name itself could reach an address that the egress guard denies. The node therefore
//! resolves and checks the name, and requests a tunnel to the checked address. Only `egress.proxy_dns` passes names to the
//! proxy. The proxy's own address is not checked.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderMap, HeaderValue, Request, StatusCode, Uri};
use http_body_util::Empty;
use hyper::client::conn::http1;
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use url::Url;

use super::connector::{BoxError, Route, connect_unchecked};
use super::egress::GuardedResolver;
use super::failure::RequestFailure;
use super::stream::Stream;
use super::tls::TlsClient;
use super::urls;

/// The maximum number of a worker's addresses for which one attempt requests a tunnel.
const MAX_ADDRESSES: usize = 4;

/// The proxy settings of the `egress` section.
pub struct ProxyOptions {
    /// `http://` or `https://`, with optional credentials.
    pub url: Url,
    /// The hosts that are reached directly, in the syntax of `NO_PROXY`.
    pub no_proxy: String,
    /// Whether the proxy resolves host names, and is therefore responsible for checking their addresses.
    pub resolves_names: bool,
}

/// A failure between the node and the proxy. The text is the attempt's failure reason.
#[derive(Debug, thiserror::Error)]
pub(super) enum ProxyError {
    #[error("proxy: {0}")]
    Failed(String),
    #[error("proxy: {proxy} returned {status} to CONNECT {target}")]
    Rejected { proxy: String, status: StatusCode, target: String },
}

/// The proxy's response to `CONNECT`.
enum TunnelResponse {
    Opened(Stream),
    Rejected(StatusCode),
}

pub(super) struct Proxy {
    /// The URL without its credentials.
    origin: Url,
    authorization: Option<HeaderValue>,
    /// `None` for an `http://` proxy.
    tls: Option<Arc<TlsClient>>,
    matcher: Matcher,
    resolves_names: bool,
}

impl Proxy {
    pub(super) fn new(options: &ProxyOptions, tls: Option<Arc<TlsClient>>) -> Self {
        // The matcher only evaluates `no_proxy`, so its proxy URL is a placeholder.
        let matcher =
            Matcher::builder().all("http://proxy").no(options.no_proxy.clone()).build_lossy();
        Self {
            origin: urls::origin(&options.url),
            authorization: urls::basic_authorization(&options.url),
            tls,
            matcher,
            resolves_names: options.resolves_names,
        }
    }

    /// Selects the route to `url`. A proxy replaces the `host` header of a forwarded request with the host of its target,
    /// so plain HTTP also needs a tunnel if the two differ.
    pub(super) fn route(self: &Arc<Self>, url: &Url, overrides_host: bool) -> Route {
        let origin = urls::origin(url).as_str().parse::<Uri>();
        if origin.is_ok_and(|origin| self.matcher.intercept(&origin).is_none()) {
            Route::Direct
        } else if url.scheme() == "http" && self.name_to_check(url).is_none() && !overrides_host {
            Route::Forward(Arc::clone(self))
        } else {
            Route::Tunnel(Arc::clone(self))
        }
    }

    /// Adds the proxy's credentials to a request that is addressed to it.
    pub(super) fn authorize(&self, headers: &mut HeaderMap) {
        if let Some(authorization) = &self.authorization {
            headers.insert(PROXY_AUTHORIZATION, authorization.clone());
        }
    }

    /// Opens a connection to the proxy.
    pub(super) async fn connect(&self) -> Result<Stream, ProxyError> {
        let stream = connect_unchecked(&self.origin).await.map_err(|error| self.failed(&error))?;
        let Some(tls) = &self.tls else { return Ok(stream) };
        tls.connect(&self.origin, stream).await.map_err(|error| self.failed(&error))
    }

    /// Opens a tunnel to `worker`. If the proxy cannot reach one of its addresses, tries the next.
    pub(super) async fn tunnel(
        &self,
        worker: &Url,
        resolver: &GuardedResolver,
    ) -> Result<Stream, BoxError> {
        let Some(name) = self.name_to_check(worker) else {
            return Ok(self.tunnel_to(urls::authority(worker)).await?);
        };

        let port = worker.port_or_known_default().unwrap_or_default();
        let mut addresses = resolver.resolve(name).await?;
        // IPv4 first, because the node cannot know whether the proxy has IPv6.
        addresses.sort_by_key(IpAddr::is_ipv6);

        let mut last = ProxyError::Failed(format!("{name} has no address"));
        for address in addresses.into_iter().take(MAX_ADDRESSES) {
            match self.tunnel_to(SocketAddr::new(address, port).to_string()).await {
                Err(error @ ProxyError::Rejected { .. }) => last = error,
                result => return Ok(result?),
            }
        }
        Err(last.into())
    }

    /// Returns the host of `url` if the node must resolve it. An IP literal was checked when the URL was parsed.
    fn name_to_check<'u>(&self, url: &'u Url) -> Option<&'u str> {
        if self.resolves_names { None } else { url.domain() }
    }

    async fn tunnel_to(&self, target: String) -> Result<Stream, ProxyError> {
        let stream = self.connect().await?;
        match self.request_tunnel(stream, &target).await {
            Ok(TunnelResponse::Opened(tunnel)) => Ok(tunnel),
            Ok(TunnelResponse::Rejected(status)) => {
                Err(ProxyError::Rejected { proxy: urls::authority(&self.origin), status, target })
            }
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Sends `CONNECT`.
    async fn request_tunnel(
        &self,
        stream: Stream,
        target: &str,
    ) -> Result<TunnelResponse, BoxError> {
        let mut request =
            Request::connect(target).header(HOST, target).body(Empty::<Bytes>::new())?;
        self.authorize(request.headers_mut());

        // The exchange advances only while the connection is polled, so both run together.
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let drive = async {
            // The request receives any error.
            let _ = connection.with_upgrades().await;
            std::future::pending().await
        };
        let exchange = async {
            let response = sender.send_request(request).await?;
            if !response.status().is_success() {
                return Ok(TunnelResponse::Rejected(response.status()));
            }
            let tunnel: Stream = Box::new(TokioIo::new(hyper::upgrade::on(response).await?));
            Ok::<_, BoxError>(TunnelResponse::Opened(tunnel))
        };
        tokio::select! {
            biased;
            result = exchange => result,
            never = drive => never,
        }
    }

    fn failed(&self, error: &BoxError) -> ProxyError {
        let authority = urls::authority(&self.origin);
        ProxyError::Failed(RequestFailure::of(&**error, &authority, self.tls.is_some()).reason)
    }
}
