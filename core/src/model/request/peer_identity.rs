//! The authenticated identity of a TLS client.

use std::net::IpAddr;

use super::certificate::{BadCertificate, Certificate};
use crate::model::digest::sha256;

/// The identity in a client certificate that a configured CA has signed. A client without a certificate has no identity,
/// and one with an invalid certificate fails the TLS handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The distinguished name as text, the most specific part first: `CN=billing,O=Acme`.
    pub subject: String,
    /// The subject's common names, in order.
    pub common_names: Vec<String>,
    /// The subjectAltName entries, by kind.
    pub dns_names: Vec<String>,
    pub emails: Vec<String>,
    pub uris: Vec<String>,
    pub ips: Vec<IpAddr>,
    /// The digest of the complete certificate as it was sent.
    pub certificate_sha256: [u8; 32],
    /// The digest of its SubjectPublicKeyInfo, which is unchanged when a certificate is renewed with the same key.
    pub public_key_sha256: [u8; 32],
}

impl PeerIdentity {
    /// Extracts the identity from a verified leaf certificate in DER.
    ///
    /// # Errors
    /// The certificate cannot be parsed.
    pub fn from_certificate(der: &[u8]) -> Result<Self, BadCertificate> {
        let certificate = Certificate::from_der(der)?;
        Ok(Self {
            subject: certificate.subject,
            common_names: certificate.common_names,
            dns_names: certificate.alt_names.dns,
            emails: certificate.alt_names.emails,
            uris: certificate.alt_names.uris,
            ips: certificate.alt_names.ips,
            certificate_sha256: sha256(der),
            public_key_sha256: certificate.public_key_sha256,
        })
    }
}
