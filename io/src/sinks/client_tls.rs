//! The sinks' TLS client, for other clients in this binary.

use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use url::Url;

use super::tls::{TlsClient, Trust, system_roots};

pub struct ClientTls(TlsClient);

impl ClientTls {
    /// Trusts the authorities in `files.ca_file`, or else those of the system.
    pub fn new(files: SinkTls) -> Result<Self, SinkSpecError> {
        let trust = match files.ca_file {
            Some(_) => Trust::CaFile,
            None => Trust::System(system_roots().map_err(|error| {
                let problem = format!("is required, because the system has no roots: {error}");
                SinkSpecError::new("tls.ca_file", problem)
            })?),
        };
        TlsClient::new(files, trust).map(Self)
    }

    pub async fn config(&self) -> rustls::ClientConfig {
        rustls::ClientConfig::clone(&*self.0.config().await)
    }

    /// Performs the handshake on `stream`, and verifies the peer's certificate for the host of `url`.
    pub async fn connect(
        &self,
        url: &Url,
        stream: TcpStream,
    ) -> Result<impl AsyncRead + AsyncWrite + Send + Unpin + use<>, String> {
        self.0.connect(url, Box::new(stream)).await.map_err(|error| error.to_string())
    }
}
