//! Parses the names, validity period and public key of an X.509 certificate.
//!
//! Trust is established elsewhere, before these fields are relied on. `x509-parser` reads the certificate; this module
//! extracts the few fields that are compared or displayed.

mod der;
mod name;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use x509_parser::asn1_rs::{Class, Tag};
use x509_parser::certificate::X509CertificateParser;
use x509_parser::error::X509Error;
use x509_parser::nom::Parser;
use x509_parser::oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME;

use crate::model::digest::sha256;

/// The maximum number of names per certificate. A certificate with more is rejected.
const MAX_NAMES: usize = 1_000;

/// The members of a certificate's outer sequence: the signed part, the signature algorithm and the signature.
const OUTER_MEMBERS: usize = 3;

/// The reason that a certificate cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadCertificate {
    #[error("the certificate is truncated")]
    Short,
    #[error("the certificate is not valid DER")]
    Encoding,
    #[error("the certificate does not have the X.509 structure")]
    Structure,
    #[error("the certificate has an invalid date")]
    Date,
    #[error("the certificate has more than {MAX_NAMES} names")]
    Names,
}

/// One certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The distinguished name as text, the most specific part first: `CN=billing,O=Acme`.
    pub subject: String,
    /// The subject's common names, in certificate order.
    pub common_names: Vec<String>,
    /// The names in the subjectAltName extension, in certificate order.
    pub alt_names: AltNames,
    /// SHA-256 of the SubjectPublicKeyInfo: the same for every certificate of one key.
    pub public_key_sha256: [u8; 32],
    /// The start of the validity period, in Unix seconds.
    pub not_before_s: i64,
    /// The inclusive end of the validity period, in Unix seconds.
    pub not_after_s: i64,
}

/// The names in the subjectAltName extension. Names of other kinds are ignored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AltNames {
    pub dns: Vec<String>,
    pub uris: Vec<String>,
    pub emails: Vec<String>,
    pub ips: Vec<IpAddr>,
}

impl Certificate {
    /// Reads a certificate in DER.
    ///
    /// # Errors
    /// The first problem found.
    pub fn from_der(bytes: &[u8]) -> Result<Self, BadCertificate> {
        // The parser ignores extra bytes after and inside the outer sequence.
        if der::children(bytes, Tag::Sequence)?.len() != OUTER_MEMBERS {
            return Err(BadCertificate::Structure);
        }

        let mut parser = X509CertificateParser::new().with_deep_parse_extensions(false);
        let (_, certificate) = parser.parse(bytes).map_err(|error| {
            let is_date = X509Error::from(error) == X509Error::InvalidDate;
            if is_date { BadCertificate::Date } else { BadCertificate::Structure }
        })?;

        // The names are read from their raw bytes, because the parser is too lenient with them: see `der`.
        let subject = name::parse(certificate.subject().as_raw())?;
        let mut alt_names = AltNames::default();
        for extension in certificate.extensions() {
            if extension.oid == OID_X509_EXT_SUBJECT_ALT_NAME {
                alt_names.add(extension.value)?;
            }
        }

        Ok(Self {
            subject: subject.text,
            common_names: subject.common_names,
            alt_names,
            public_key_sha256: sha256(certificate.public_key().raw),
            not_before_s: certificate.validity().not_before.timestamp(),
            not_after_s: certificate.validity().not_after.timestamp(),
        })
    }
}

impl AltNames {
    /// Returns the total number of names.
    pub fn len(&self) -> usize {
        self.dns.len() + self.uris.len() + self.emails.len() + self.ips.len()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds the names in the value of a subjectAltName extension.
    fn add(&mut self, value: &[u8]) -> Result<(), BadCertificate> {
        for name in der::children(value, Tag::Sequence)? {
            let name = der::element(name)?;
            // The tag numbers of GeneralName in RFC 5280.
            match der::primitive_tag(&name, Class::ContextSpecific) {
                Some(Tag(1)) => self.emails.push(ia5(name.data)?),
                Some(Tag(2)) => self.dns.push(ia5(name.data)?),
                Some(Tag(6)) => self.uris.push(ia5(name.data)?),
                Some(Tag(7)) => self.ips.push(ip(name.data)?),
                Some(_) | None => {}
            }
            if self.len() > MAX_NAMES {
                return Err(BadCertificate::Names);
            }
        }
        Ok(())
    }
}

/// Decodes printable ASCII.
fn ia5(content: &[u8]) -> Result<String, BadCertificate> {
    match std::str::from_utf8(content) {
        Ok(text) if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) => Ok(text.to_owned()),
        Ok(_) | Err(_) => Err(BadCertificate::Encoding),
    }
}

fn ip(content: &[u8]) -> Result<IpAddr, BadCertificate> {
    if let Ok(four) = <[u8; 4]>::try_from(content) {
        return Ok(IpAddr::V4(Ipv4Addr::from(four)));
    }
    let sixteen = <[u8; 16]>::try_from(content).map_err(|_| BadCertificate::Encoding)?;
    Ok(IpAddr::V6(Ipv6Addr::from(sixteen)))
}

#[cfg(test)]
mod tests;
