//! The way from a broker sink to its servers: the egress guard and TLS.
//!
//! The operator chooses the addresses in the configuration file, so they are not checked. The author of an API-managed
//! source is not trusted, so every address that its sink connects to is, including those that a server names.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::model::message::PublishError;
use ankusa_actors::model::sink_spec::broker::{Address, Broker, BrokerSinkSpec};
use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use url::Url;

use crate::sinks::connector::Route;
use crate::sinks::egress::{GuardedResolver, check_url};
use crate::sinks::outbound::Outbound;
use crate::sinks::stream::Stream;
use crate::sinks::tls::TlsClient;

/// The idle time before the first TCP keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(15);

const UNGUARDED_PROXY: &str = "egress denied: egress.proxy would resolve this name, so the guard cannot check it; list \
                               the host in egress.no_proxy, or set egress.proxy_dns if the proxy checks addresses";

#[derive(Clone)]
pub(in crate::sinks) struct BrokerNetwork {
    resolver: GuardedResolver,
    is_guarded: bool,
    tls: Option<BrokerTls>,
    /// The proxy of HTTP requests, with its credentials.
    proxy: Option<Url>,
}

#[derive(Clone)]
struct BrokerTls {
    files: SinkTls,
    client: Arc<TlsClient>,
}

impl BrokerNetwork {
    /// Loads the TLS files, and checks `addresses` as far as is possible without a DNS lookup.
    pub(super) fn new(
        spec: &BrokerSinkSpec,
        addresses: &[Address],
        outbound: &Outbound,
        is_guarded: bool,
    ) -> Result<Self, SinkSpecError> {
        let is_http = matches!(spec.broker, Broker::Sqs(_) | Broker::PubSub(_));
        let mut proxy = None;
        for address in addresses {
            let invalid = |problem: String| SinkSpecError::new(&address.key, problem);
            // `egress.allow_http` concerns only HTTP.
            let scheme = if is_http && !address.is_tls { "http" } else { "https" };
            let url = Url::parse(&format!("{scheme}://{address}"))
                .map_err(|error| invalid(error.to_string()))?;
            if is_guarded {
                check_url(outbound.egress(), &url).map_err(invalid)?;
            }

            if let Some(configured) = &outbound.brokers.proxy
                && is_http
                && !matches!(outbound.route(&url, false), Route::Direct)
            {
                if is_guarded && !configured.resolves_names && url.domain().is_some() {
                    return Err(invalid(UNGUARDED_PROXY.to_owned()));
                }
                proxy = Some(configured.url.clone());
            }
        }

        let tls = match spec.tls_files() {
            Some(files) => Some(BrokerTls { client: outbound.tls(&files)?, files }),
            None => None,
        };
        Ok(Self { resolver: outbound.resolver.clone(), is_guarded, tls, proxy })
    }

    /// Whether the egress guard applies. An adapter must then connect only to addresses that [`Self::check`] or
    /// [`Self::resolve`] has permitted, or else reject the sink.
    pub(in crate::sinks) const fn is_guarded(&self) -> bool {
        self.is_guarded
    }

    /// Checks an address that is about to be used. It does not block, so a client's callback can call it.
    pub(in crate::sinks) fn check(&self, address: IpAddr) -> Result<(), PublishError> {
        if !self.is_guarded {
            return Ok(());
        }
        self.resolver.egress.check(address).map_err(|denied| {
            PublishError::transient(format!(
                "egress denied: {denied}, unless egress.allow lists this IP address"
            ))
        })
    }

    /// Returns the permitted addresses of a name or an IP literal, at least one.
    pub(in crate::sinks) async fn resolve(
        &self,
        host: &str,
        port: u16,
    ) -> Result<Vec<SocketAddr>, PublishError> {
        let found = if let Ok(literal) = host.trim_matches(['[', ']']).parse() {
            self.check(literal)?;
            vec![literal]
        } else if self.is_guarded {
            self.resolver.resolve(host).await.map_err(PublishError::transient)?
        } else {
            let found = self.resolver.lookup.lookup(host).await;
            found.map_err(|error| {
                PublishError::transient(format!("cannot resolve {host}: {error}"))
            })?
        };
        Ok(found.into_iter().map(|address| SocketAddr::new(address, port)).collect())
    }

    /// Opens a TCP connection to the first permitted address that accepts it.
    pub(in crate::sinks) async fn tcp(&self, address: &Address) -> Result<TcpStream, PublishError> {
        let permitted = self.resolve(&address.host, address.port).await?;
        let socket = TcpStream::connect(&*permitted).await.map_err(|error| {
            PublishError::transient(format!("cannot connect to {address}: {error}"))
        })?;
        // The connection works without these options.
        let _ = socket.set_nodelay(true);
        let _ = SockRef::from(&socket).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
        Ok(socket)
    }

    /// [`Self::tcp`], followed by the TLS handshake if the sink uses TLS.
    pub(in crate::sinks) async fn connect(
        &self,
        address: &Address,
    ) -> Result<Stream, PublishError> {
        let socket = self.tcp(address).await?;
        let Some(config) = self.tls_config().await else { return Ok(Box::new(socket)) };

        let failed = |error: &dyn std::error::Error| {
            PublishError::transient(format!("TLS handshake with {address} failed: {error}"))
        };
        let name = ServerName::try_from(address.host.clone()).map_err(|error| failed(&error))?;
        let stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await;
        Ok(Box::new(stream.map_err(|error| failed(&error))?))
    }

    /// Returns the validated TLS files, which may all be unset, or `None` if the sink does not use TLS.
    pub(in crate::sinks) fn tls_files(&self) -> Option<&SinkTls> {
        self.tls.as_ref().map(|tls| &tls.files)
    }

    /// Returns the TLS settings with the current content of the files, or `None` if the sink does not use TLS.
    pub(in crate::sinks) async fn tls_config(&self) -> Option<ClientConfig> {
        let client = &self.tls.as_ref()?.client;
        let mut config = ClientConfig::clone(&*client.config().await);
        config.alpn_protocols.clear();
        Some(config)
    }

    /// Builds an HTTP client that applies the guard, `egress.proxy` and the TLS files, and follows no redirects.
    pub(in crate::sinks) async fn http_client(&self) -> Result<reqwest::Client, PublishError> {
        let builder = reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .tcp_keepalive(KEEPALIVE);
        let failed = |error: reqwest::Error| {
            PublishError::transient(format!(
                "cannot build the HTTP client: {}",
                error.without_url()
            ))
        };

        let builder = match &self.proxy {
            Some(proxy) => builder.proxy(reqwest::Proxy::all(proxy.clone()).map_err(failed)?),
            None => builder.dns_resolver(Arc::new(self.clone())),
        };
        let builder = match self.tls_config().await {
            Some(config) => builder.tls_backend_preconfigured(config),
            // The system's roots are not loaded, because a host that needs none may have none.
            None => builder.tls_certs_only([]),
        };
        builder.build().map_err(failed)
    }
}

// The client does not resolve an IP literal. Those are checked when the sink is built.
impl Resolve for BrokerNetwork {
    fn resolve(&self, name: Name) -> Resolving {
        let network = self.clone();
        Box::pin(async move {
            let permitted = Self::resolve(&network, name.as_str(), 0).await?;
            Ok(Box::new(permitted.into_iter()) as Addrs)
        })
    }
}
