//! A throwaway certificate authority, with one server certificate and one client certificate.

use std::fs;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::{Value, json};

use crate::Result;

/// PEM files. The server's certificate is valid only for the name `localhost`, and the client's common name is `client`.
#[derive(Clone, Debug)]
pub struct Certificates {
    pub ca: PathBuf,
    pub server: PathBuf,
    pub server_key: PathBuf,
    pub client: PathBuf,
    pub client_key: PathBuf,
}

impl Certificates {
    /// # Errors
    /// A file cannot be written to `dir`.
    pub fn create(dir: &Path) -> Result<Self> {
        let write = |name: &str, pem: String| -> Result<PathBuf> {
            let path = dir.join(name);
            fs::write(&path, pem)?;
            Ok(path)
        };
        let mut authority = CertificateParams::default();
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        authority.distinguished_name.push(DnType::CommonName, "test authority");
        let key = KeyPair::generate()?;
        let ca = write("ca.pem", authority.self_signed(&key)?.pem())?;
        let issuer = Issuer::new(authority, key);
        let issue = |name: &str| -> Result<(PathBuf, PathBuf)> {
            let mut params = CertificateParams::new(vec!["localhost".to_owned()])?;
            params.distinguished_name.push(DnType::CommonName, name);
            let key = KeyPair::generate()?;
            let certificate = params.signed_by(&key, &issuer)?.pem();
            let key = write(&format!("{name}.key"), key.serialize_pem())?;
            Ok((write(&format!("{name}.pem"), certificate)?, key))
        };
        let ((server, server_key), (client, client_key)) = (issue("server")?, issue("client")?);
        Ok(Self { ca, server, server_key, client, client_key })
    }

    /// The `tls` section of a sink that trusts the authority and presents the client certificate.
    pub fn sink_tls(&self) -> Value {
        json!({"ca_file": self.ca, "cert_file": self.client, "key_file": self.client_key})
    }
}
