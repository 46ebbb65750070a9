//! The way from a broker sink to its servers: the egress guard and TLS.
//!
//! The operator chooses the addresses in the configuration file, so they are not checked. The author of an API-managed
//! source is not trusted, so every address that its sink connects to is, including those that a server names.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::model::message::PublishError;
use ankusa_actors::model::sink_spec::SinkTls;
use ankusa_actors::model::sink_spec::broker::Address;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::sinks::egress::GuardedResolver;
use crate::sinks::stream::Stream;
use crate::sinks::tls::TlsClient;

/// The idle time before the first TCP keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(15);

#[derive(Clone)]
pub(in crate::sinks) struct Network {
    pub(super) resolver: GuardedResolver,
    pub(super) is_guarded: bool,
    pub(super) tls: Option<(SinkTls, Arc<TlsClient>)>,
}

impl Network {
    /// Whether the egress guard applies. An adapter must then connect only to addresses that [`Self::check`] or
    /// [`Self::resolve`] has permitted, or else reject the sink.
    pub(in crate::sinks) const fn is_guarded(&self) -> bool {
        self.is_guarded
    }

    /// Checks an address that is about to be used. It does not block, so a client's callback can call it.
    pub(in crate::sinks) fn check(&self, address: IpAddr) -> Result<(), PublishError> {
        let checked = if self.is_guarded { self.resolver.egress.check(address) } else { Ok(()) };
        checked.map_err(|denied| {
            PublishError::transient(format!("egress denied: {denied}, unless egress.allow names it"))
        })
    }

    /// Returns the permitted addresses of a name or an IP literal, at least one.
    pub(in crate::sinks) async fn resolve(
        &self,
        host: &str,
        port: u16,
    ) -> Result<Vec<SocketAddr>, PublishError> {
        let found = if let Ok(literal) = host.trim_matches(['[', ']']).parse() {
            self.check(literal).map(|()| vec![literal])?
        } else if self.is_guarded {
            self.resolver.resolve(host).await.map_err(PublishError::transient)?
        } else {
            let found = self.resolver.lookup.lookup(host).await;
            found.map_err(|error| PublishError::transient(format!("cannot resolve {host}: {error}")))?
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
    pub(in crate::sinks) async fn connect(&self, address: &Address) -> Result<Stream, PublishError> {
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
        self.tls.as_ref().map(|(files, _)| files)
    }

    /// Returns the TLS settings with the current content of the files, or `None` if the sink does not use TLS.
    pub(in crate::sinks) async fn tls_config(&self) -> Option<ClientConfig> {
        let (_, client) = self.tls.as_ref()?;
        let mut config = ClientConfig::clone(&*client.config().await);
        config.alpn_protocols.clear();
        Some(config)
    }

    /// Builds an HTTP client that applies the guard and the TLS files, and uses no redirects or proxy.
    pub(in crate::sinks) async fn http_client(&self) -> Result<reqwest::Client, PublishError> {
        let builder = reqwest::Client::builder()
            .no_proxy()
            .redirect(reqwest::redirect::Policy::none())
            .tcp_keepalive(KEEPALIVE)
            .dns_resolver(Arc::new(self.clone()));
        let builder = match self.tls_config().await {
            Some(config) => builder.tls_backend_preconfigured(config),
            // The system's roots are not loaded, because a host that needs none may have none.
            None => builder.tls_certs_only([]),
        };
        builder.build().map_err(|error| PublishError::transient(format!("cannot build the HTTP client: {error}")))
    }
}

// The client does not resolve an IP literal. Those are checked when the sink is built.
impl Resolve for Network {
    fn resolve(&self, name: Name) -> Resolving {
        let network = self.clone();
        Box::pin(async move {
            let permitted = Self::resolve(&network, name.as_str(), 0).await?;
            Ok(Box::new(permitted.into_iter()) as Addrs)
        })
    }
}
