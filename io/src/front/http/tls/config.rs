//! The TLS settings of a listener.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// Section `http.tls` or `admin.tls`: TLS 1.2 and 1.3 on that listener.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TlsConfig {
    /// The certificate chain in PEM, leaf first. Without it the listener serves plain HTTP.
    pub cert_file: Option<PathBuf>,
    /// The private key in PEM.
    pub key_file: Option<PathBuf>,
    /// The CA certificates in PEM that verify client certificates. Without them no client certificate is requested.
    pub client_ca_file: Option<PathBuf>,
    pub client_auth: ClientAuth,
    /// The timeout from the connect to the end of the handshake, in milliseconds, > 0.
    pub handshake_timeout_ms: u64,
    /// The interval at which the files are checked for changes, in milliseconds, > 0.
    pub reload_interval_ms: u64,
}

/// Whether a client may connect without a certificate when `client_ca_file` is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuth {
    /// A client without a certificate is accepted as unauthenticated.
    Optional,
    Required,
}

impl Default for TlsConfig {
    fn default() -> Self {
        Self {
            cert_file: None,
            key_file: None,
            client_ca_file: None,
            client_auth: ClientAuth::Optional,
            handshake_timeout_ms: 10_000,
            reload_interval_ms: 10_000,
        }
    }
}
