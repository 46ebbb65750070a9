//! The TLS client of the sinks, with the system's root certificates or a sink's own `tls` files.
//!
//! Certificates are renewed on disk while the node runs, so the files are reread for a new connection once they are
//! [`RELOAD_AFTER`] old. Errors never quote a file, because it may contain a private key.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rustls::client::WantsClientCert;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use rustls_platform_verifier::Verifier;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tracing::warn;
use url::Url;

use ankusa_actors::model::sink_spec::{SinkSpecError, SinkTls};
use ankusa_actors::ports::lock;

use super::connector::BoxError;
use super::stream::Stream;

/// The age at which a sink's files are reread.
const RELOAD_AFTER: Duration = Duration::from_secs(10);

/// The size limit of a certificate chain, key or CA bundle, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;

const CA_FILE: &str = "tls.ca_file";
const CERT_FILE: &str = "tls.cert_file";
const KEY_FILE: &str = "tls.key_file";

/// The authorities that a worker's certificate is verified against.
#[derive(Clone)]
pub(super) enum Trust {
    System(Arc<Verifier>),
    /// Those in `ca_file`.
    CaFile,
}

/// Loads the system's root certificates.
///
/// # Errors
/// The host has none.
pub(super) fn system_roots() -> Result<Arc<Verifier>, rustls::Error> {
    Verifier::new(Arc::new(aws_lc_rs::default_provider())).map(Arc::new)
}

pub(super) struct TlsClient {
    files: SinkTls,
    trust: Trust,
    loaded: Mutex<LoadedConfig>,
}

struct LoadedConfig {
    config: Arc<ClientConfig>,
    read_at: Instant,
}

impl TlsClient {
    /// # Errors
    /// The first file that is missing or unusable.
    pub(super) fn new(files: SinkTls, trust: Trust) -> Result<Self, SinkSpecError> {
        let loaded = LoadedConfig { config: load(&files, &trust)?, read_at: Instant::now() };
        Ok(Self { files, trust, loaded: Mutex::new(loaded) })
    }

    /// Performs the handshake on `stream`, and verifies the peer's certificate for the host of `url`.
    pub(super) async fn connect(&self, url: &Url, stream: Stream) -> Result<Stream, BoxError> {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let connector = TlsConnector::from(self.config().await);
        Ok(Box::new(connector.connect(name, stream).await?))
    }

    /// Returns the settings for a new connection.
    pub(super) async fn config(&self) -> Arc<ClientConfig> {
        if self.claim_reload() {
            self.reload().await;
        }
        Arc::clone(&lock(&self.loaded).config)
    }

    /// Returns true to one caller each time that the files are due to be reread.
    fn claim_reload(&self) -> bool {
        let mut loaded = lock(&self.loaded);
        let is_due = !self.files.is_empty() && loaded.read_at.elapsed() >= RELOAD_AFTER;
        if is_due {
            loaded.read_at = Instant::now();
        }
        is_due
    }

    async fn reload(&self) {
        let files = self.files.clone();
        let trust = self.trust.clone();
        match tokio::task::spawn_blocking(move || load(&files, &trust)).await {
            Ok(Ok(config)) => lock(&self.loaded).config = config,
            Ok(Err(error)) => {
                warn!(%error, "cannot reload a sink's TLS files; using the previous certificates");
            }
            // The runtime is shutting down.
            Err(_cancelled) => {}
        }
    }
}

fn load(files: &SinkTls, trust: &Trust) -> Result<Arc<ClientConfig>, SinkSpecError> {
    let builder = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .map_err(|error| SinkSpecError::new("tls", error.to_string()))?;
    let builder = match trust {
        Trust::System(roots) => {
            builder.dangerous().with_custom_certificate_verifier(Arc::<Verifier>::clone(roots))
        }
        Trust::CaFile => builder.with_root_certificates(authorities(files.ca_file.as_deref())?),
    };

    let mut config = match (&files.cert_file, &files.key_file) {
        (None, None) => builder.with_no_client_auth(),
        (Some(_), None) => return Err(SinkSpecError::new(KEY_FILE, "is required with cert_file")),
        (None, Some(_)) => return Err(SinkSpecError::new(CERT_FILE, "is required with key_file")),
        (Some(cert_file), Some(key_file)) => with_client_certificate(builder, cert_file, key_file)?,
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

fn with_client_certificate(
    builder: ConfigBuilder<ClientConfig, WantsClientCert>,
    cert_file: &Path,
    key_file: &Path,
) -> Result<ClientConfig, SinkSpecError> {
    let chain = certificates(CERT_FILE, cert_file)?;
    let key = PrivateKeyDer::from_pem_slice(&read(KEY_FILE, key_file)?).map_err(|_| {
        unusable(KEY_FILE, key_file, "contains no unencrypted private key in PEM format")
    })?;

    builder.with_client_auth_cert(chain, key).map_err(|error| {
        if matches!(error, rustls::Error::InconsistentKeys(_)) {
            unusable(KEY_FILE, key_file, "is not the key of the first certificate in cert_file")
        } else {
            unusable(CERT_FILE, cert_file, &format!("cannot be used with its key: {error}"))
        }
    })
}

fn authorities(path: Option<&Path>) -> Result<RootCertStore, SinkSpecError> {
    let mut roots = RootCertStore::empty();
    let Some(path) = path else { return Ok(roots) };
    for authority in certificates(CA_FILE, path)? {
        let added = roots.add(authority);
        added.map_err(|_| unusable(CA_FILE, path, "contains an invalid certificate"))?;
    }
    Ok(roots)
}

/// Parses the certificates in a PEM file, and requires at least one.
fn certificates(key: &str, path: &Path) -> Result<Vec<CertificateDer<'static>>, SinkSpecError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(key, path)?).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_none) => Err(unusable(key, path, "contains no certificate in PEM format")),
        Err(_) => Err(unusable(key, path, "is not valid PEM")),
    }
}

/// Reads a file, without the byte order mark that Windows editors add.
fn read(key: &str, path: &Path) -> Result<Vec<u8>, SinkSpecError> {
    let unreadable = |error: io::Error| unusable(key, path, &format!("cannot be read: {error}"));
    // Checked before the open, which would block on a FIFO.
    let metadata = path.metadata().map_err(unreadable)?;
    if !metadata.is_file() {
        return Err(unusable(key, path, "is not a regular file"));
    }
    if metadata.len() > MAX_FILE_BYTES {
        return Err(unusable(key, path, &format!("is larger than {MAX_FILE_BYTES} bytes")));
    }

    let mut bytes = Vec::new();
    let mut file = File::open(path).map_err(unreadable)?.take(MAX_FILE_BYTES);
    file.read_to_end(&mut bytes).map_err(unreadable)?;
    Ok(bytes.trim_prefix("\u{feff}".as_bytes()).to_vec())
}

fn unusable(key: &str, path: &Path, problem: &str) -> SinkSpecError {
    SinkSpecError::new(key, format!("{path:?} {problem}"))
}
