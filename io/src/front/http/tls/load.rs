//! Builds a rustls server configuration from PEM files.

use std::fs::File;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use ankusa_actors::model::certificate::Certificate;
use ankusa_actors::model::digest::sha256;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig};

use super::{ClientAuth, TlsConfig};

/// Size limit for a certificate chain, key or CA bundle.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// An unusable file or setting, with its configuration key under `tls`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("tls.{key}: {problem}")]
pub struct TlsError {
    pub key: &'static str,
    pub problem: String,
}

impl TlsError {
    fn new(key: &'static str, problem: impl Into<String>) -> Self {
        Self { key, problem: problem.into() }
    }
}

/// The contents of the configured files, or their read errors.
pub(super) struct PemFiles {
    certificates: Option<FileContents>,
    key: Option<FileContents>,
    authorities: Option<FileContents>,
}

/// The bytes of a file, or the reason that it cannot be read.
type FileContents = Result<Vec<u8>, String>;

pub(super) struct LoadedTls {
    pub(super) server: Arc<ServerConfig>,
    /// Expiry of the server certificate, in Unix seconds.
    pub(super) not_after_s: i64,
}

/// Checks that the files that `config` names are usable.
///
/// # Errors
/// The first problem found.
pub fn load(config: &TlsConfig) -> Result<(), TlsError> {
    PemFiles::read(config).load(config, false).map(|_loaded| ())
}

impl PemFiles {
    pub(super) fn read(config: &TlsConfig) -> Self {
        Self {
            certificates: config.cert_file.as_deref().map(read),
            key: config.key_file.as_deref().map(read),
            authorities: config.client_ca_file.as_deref().map(read),
        }
    }

    /// Returns a digest that is equal if the files have the same contents or the same read errors.
    pub(super) fn digest(&self) -> [u8; 32] {
        let parts = [&self.certificates, &self.key, &self.authorities].map(|file| match file {
            None => [0; 32],
            Some(Ok(bytes)) => sha256(bytes),
            Some(Err(problem)) => sha256(problem),
        });
        sha256(parts.as_flattened())
    }

    /// Builds the server configuration. Returns `None` if no files are configured.
    pub(super) fn load(
        &self,
        config: &TlsConfig,
        http2: bool,
    ) -> Result<Option<LoadedTls>, TlsError> {
        let (certificates, key) = match (&self.certificates, &self.key) {
            (Some(certificates), Some(key)) => (certificates, key),
            (Some(_), None) => return Err(TlsError::new("key_file", "is required with cert_file")),
            (None, Some(_)) => return Err(TlsError::new("cert_file", "is required with key_file")),
            (None, None) if self.authorities.is_some() => {
                return Err(TlsError::new("cert_file", "is required with client_ca_file"));
            }
            (None, None) => return Ok(None),
        };

        let chain = certificates_in("cert_file", certificates)?;
        let not_after_s = match chain.first() {
            Some(leaf) => Certificate::from_der(leaf).map_err(certificate_error)?.not_after_s,
            None => 0,
        };
        let key = PrivateKeyDer::from_pem_slice(bytes_of("key_file", key)?)
            .map_err(|error| TlsError::new("key_file", format!("holds no private key: {error}")))?;

        let provider = Arc::new(aws_lc_rs::default_provider());
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(certificate_error)?;
        let builder = match self.client_verifier(config, provider)? {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut server = builder.with_single_cert(chain, key).map_err(|error| {
            if matches!(error, rustls::Error::InconsistentKeys(_)) {
                TlsError::new("key_file", "is not the key of the certificate in cert_file")
            } else {
                certificate_error(error)
            }
        })?;

        let protocols: &[&[u8]] = if http2 { &[b"h2", b"http/1.1"] } else { &[b"http/1.1"] };
        server.alpn_protocols = protocols.iter().map(|name| name.to_vec()).collect();
        if self.authorities.is_some() {
            // A resumed session would reuse a client certificate without verifying it again.
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        }
        Ok(Some(LoadedTls { server: Arc::new(server), not_after_s }))
    }

    /// Returns the verifier of client certificates, or `None` without `client_ca_file`.
    fn client_verifier(
        &self,
        config: &TlsConfig,
        provider: Arc<CryptoProvider>,
    ) -> Result<Option<Arc<dyn ClientCertVerifier>>, TlsError> {
        const KEY: &str = "client_ca_file";
        let Some(authorities) = &self.authorities else { return Ok(None) };

        let mut roots = RootCertStore::empty();
        for authority in certificates_in(KEY, authorities)? {
            roots.add(authority).map_err(|error| TlsError::new(KEY, error.to_string()))?;
        }

        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let builder = match config.client_auth {
            ClientAuth::Optional => builder.allow_unauthenticated(),
            ClientAuth::Required => builder,
        };
        let built = builder.build().map_err(|error| TlsError::new(KEY, error.to_string()))?;
        Ok(Some(built))
    }
}

fn certificate_error(error: impl std::fmt::Display) -> TlsError {
    TlsError::new("cert_file", error.to_string())
}

fn read(path: &Path) -> FileContents {
    let cannot = |error: std::io::Error| format!("{} cannot be read: {error}", path.display());
    let mut bytes = Vec::new();
    let mut bounded = File::open(path).map_err(cannot)?.take(MAX_FILE_BYTES + 1);
    bounded.read_to_end(&mut bytes).map_err(cannot)?;

    if u64::try_from(bytes.len()).is_ok_and(|length| length <= MAX_FILE_BYTES) {
        Ok(bytes)
    } else {
        Err(format!("{} is larger than {MAX_FILE_BYTES} bytes", path.display()))
    }
}

fn bytes_of<'a>(key: &'static str, file: &'a FileContents) -> Result<&'a [u8], TlsError> {
    file.as_deref().map_err(|problem| TlsError::new(key, problem))
}

/// Parses the certificates in a PEM file, and requires at least one.
fn certificates_in(
    key: &'static str,
    file: &FileContents,
) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(bytes_of(key, file)?).collect();
    match found {
        Ok(found) if !found.is_empty() => Ok(found),
        Ok(_none) => Err(TlsError::new(key, "holds no certificate in PEM")),
        Err(error) => Err(TlsError::new(key, format!("is not PEM: {error}"))),
    }
}
