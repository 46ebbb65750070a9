//! TLS for a listener: the active certificate, which is reloaded without dropping connections.
//!
//! An unusable certificate and key pair fails the boot. On a reload, the active pair stays, and the failure is logged and
//! counted in the metrics. An expired certificate is still served: the operator needs the node to report the expiry, and
//! senders reject the certificate themselves.

mod config;
mod load;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_actors::edge::ConnectionFailure;
use ankusa_actors::model::peer_identity::PeerIdentity;
use ankusa_actors::ports::{lock, panics};
use rustls::ServerConfig;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tracing::{error, info};

use load::{LoadedTls, PemFiles};
pub use load::{TlsError, load};

pub use self::config::{ClientAuth, TlsConfig};
use super::series::{HandshakeFailure, ListenerSeries};

/// Enough for the request line of a client that does not use TLS.
const OPENING_BYTES: usize = 256;

/// The ALPN id with which a client selects HTTP/2 over TLS.
const ALPN_HTTP2: &[u8] = b"h2";

/// The TLS of one listener. Outlives every incarnation of its server.
pub struct Tls {
    config: TlsConfig,
    http2: bool,
    active: watch::Sender<Arc<ServerConfig>>,
    /// Digest of the files at the last check, valid or not, so that each change is logged once.
    last_digest: Mutex<[u8; 32]>,
    series: Arc<ListenerSeries>,
}

/// The result of a successful handshake.
pub(super) struct EncryptedStream {
    pub(super) stream: TlsStream<TcpStream>,
    /// The client chose HTTP/2.
    pub(super) is_http2: bool,
    pub(super) peer: Option<Arc<PeerIdentity>>,
}

impl Tls {
    /// Loads the files that `config` names. Returns `None` if it names none.
    ///
    /// # Errors
    /// A file is unusable. The error names its configuration key.
    pub fn open(
        config: &TlsConfig,
        http2: bool,
        series: Arc<ListenerSeries>,
    ) -> Result<Option<Arc<Self>>, TlsError> {
        let files = PemFiles::read(config);
        let Some(LoadedTls { server, not_after_s }) = files.load(config, http2)? else {
            return Ok(None);
        };
        series.certificate_ends(not_after_s);
        Ok(Some(Arc::new(Self {
            config: config.clone(),
            http2,
            active: watch::Sender::new(server),
            last_digest: Mutex::new(files.digest()),
            series,
        })))
    }

    /// Polls the files and activates changed ones, until the future is dropped.
    pub(super) async fn reload_forever(self: Arc<Self>) {
        while panics(self.poll_files()).await {}
    }

    async fn poll_files(&self) {
        loop {
            sleep(Duration::from_millis(self.config.reload_interval_ms)).await;
            let config = self.config.clone();
            // A hung file system then blocks only this check, not a runtime worker.
            let read = tokio::task::spawn_blocking(move || PemFiles::read(&config)).await;
            if let Ok(files) = read {
                self.reload_if_changed(&files);
            }
        }
    }

    fn reload_if_changed(&self, files: &PemFiles) {
        let digest = files.digest();
        let mut last_digest = lock(&self.last_digest);
        if *last_digest == digest {
            return;
        }
        *last_digest = digest;

        match files.load(&self.config, self.http2) {
            Ok(Some(LoadedTls { server, not_after_s })) => {
                self.active.send_replace(server);
                self.series.certificate_ends(not_after_s);
                self.series.reloaded(true);
                info!(not_after_s, "TLS certificate reloaded");
            }
            // Unreachable in practice: the configured file names do not change while the node runs.
            Ok(None) => {}
            Err(error) => {
                self.series.reloaded(false);
                error!(%error, "the new certificate cannot be used; still serving the previous TLS certificate");
            }
        }
    }

    /// Performs the handshake of one connection, within its timeout. `report` gets a failure of the TLS protocol, and
    /// the first bytes that the client sent.
    pub(super) async fn handshake(
        &self,
        stream: TcpStream,
        report: impl Fn(ConnectionFailure, &[u8]),
    ) -> Option<EncryptedStream> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.active.borrow()));
        let limit = Duration::from_millis(self.config.handshake_timeout_ms);
        let failed = |failure| {
            self.series.handshake_failed(failure);
            None
        };

        // The handshake consumes the first bytes, so peek at them for the report.
        let mut opening = [0; OPENING_BYTES];
        let mut peeked = 0;
        let accept = async {
            peeked = stream.peek(&mut opening).await?;
            acceptor.accept(stream).await
        };
        let stream = match timeout(limit, accept).await {
            Ok(Ok(stream)) => stream,
            Ok(Err(error)) => {
                if let Some(failure) = reportable_failure(&error) {
                    report(failure, &opening[..peeked]);
                }
                return failed(metric_of(&error));
            }
            Err(_elapsed) => return failed(HandshakeFailure::Timeout),
        };

        let (_, session) = stream.get_ref();
        let is_http2 = session.alpn_protocol() == Some(ALPN_HTTP2);
        let peer = match session.peer_certificates() {
            Some([leaf, ..]) => match PeerIdentity::from_certificate(leaf) {
                Ok(peer) => Some(Arc::new(peer)),
                // Signed by a CA but unparsable: reject the connection rather than accept an unidentified client.
                Err(_) => return failed(HandshakeFailure::ClientCertificate),
            },
            Some([]) | None => None,
        };
        Some(EncryptedStream { stream, is_http2, peer })
    }
}

/// Classifies a failed handshake for the service. Returns `None` for a client that only closed its connection, as a TCP
/// health check does.
fn reportable_failure(error: &std::io::Error) -> Option<ConnectionFailure> {
    use rustls::AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRevoked, CertificateUnknown, UnknownCA,
    };
    let error = error.get_ref()?.downcast_ref::<rustls::Error>()?;
    let is_certificate = matches!(
        error,
        rustls::Error::AlertReceived(
            BadCertificate
                | CertificateExpired
                | CertificateRevoked
                | CertificateUnknown
                | UnknownCA
        )
    );
    Some(if is_certificate { ConnectionFailure::Certificate } else { ConnectionFailure::Tls })
}

/// Classifies a failed handshake for the metrics.
fn metric_of(error: &std::io::Error) -> HandshakeFailure {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    match inner {
        Some(
            rustls::Error::InvalidCertificate(_)
            | rustls::Error::NoCertificatesPresented
            | rustls::Error::InvalidCertRevocationList(_),
        ) => HandshakeFailure::ClientCertificate,
        Some(_other) => HandshakeFailure::Protocol,
        None => HandshakeFailure::Closed,
    }
}
