//! OCI request signatures, version 1: RSA-SHA256 over selected headers, following draft-cavage-http-signatures-08.
//!
//! A request without a body signs its date, its target and its host. One with a body also signs `content-length`,
//! `content-type` and `x-content-sha256`. Uploads of an object or a part are exempt from the digest, and sign whichever
//! of the three they send.

use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use ankusa_core::ports::BlobError;
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::{KeyPair as _, RSA_PKCS1_SHA256};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, DATE, HOST};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use reqwest::Request;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::{Value, json};
use url::{Position, Url};

/// The header with the body's SHA-256, in standard base64.
pub const CONTENT_SHA256: HeaderName = HeaderName::from_static("x-content-sha256");

/// The headers that every request signs.
pub const GENERIC: &[&str] = &["date", "(request-target)", "host"];

/// The headers that a federation request signs. Its servers do not expect `host`.
pub(crate) const GENERIC_FEDERATION: &[&str] = &["date", "(request-target)"];

/// The body headers, which are signed if present.
const BODY_HEADERS: [HeaderName; 3] = [CONTENT_LENGTH, CONTENT_TYPE, CONTENT_SHA256];

/// An RSA key of 2048 to 8192 bits.
#[derive(Clone)]
pub struct SigningKey(Arc<KeyPair>);

/// The reason why a private key is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadKey {
    #[error("must be a private key in PEM, not encrypted")]
    Pem,
    #[error("must be an RSA key of 2048 to 8192 bits, in PKCS#1 or PKCS#8")]
    Rsa,
}

/// A key id and its signing key.
#[derive(Clone)]
pub struct Identity {
    /// `<tenancy>/<user>/<fingerprint>`, or `ST$<token>`.
    pub key_id: String,
    pub key: SigningKey,
}

impl SigningKey {
    /// # Errors
    /// `pem` has no private key, or its first one is not a valid RSA key.
    pub fn from_pem(pem: &str) -> Result<Self, BadKey> {
        let der = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| BadKey::Pem)?;
        let pair = if let PrivateKeyDer::Pkcs1(der) = &der {
            KeyPair::from_der(der.secret_pkcs1_der())
        } else if let PrivateKeyDer::Pkcs8(der) = &der {
            KeyPair::from_pkcs8(der.secret_pkcs8_der())
        } else {
            return Err(BadKey::Rsa);
        };
        pair.map(|pair| Self(Arc::new(pair))).map_err(|_| BadKey::Rsa)
    }

    /// Generates a 2048-bit key.
    ///
    /// # Errors
    /// The kernel provides no randomness.
    pub(crate) async fn generate() -> Result<Self, BlobError> {
        // This takes roughly 100 ms.
        match tokio::task::spawn_blocking(|| KeyPair::generate(KeySize::Rsa2048)).await {
            Ok(Ok(pair)) => Ok(Self(Arc::new(pair))),
            Ok(Err(_)) | Err(_) => Err(failed("cannot generate a key")),
        }
    }

    /// Returns the public key as a DER SubjectPublicKeyInfo.
    ///
    /// # Errors
    /// The key cannot be encoded.
    pub fn public_der(&self) -> Result<Vec<u8>, BlobError> {
        let der = self.0.public_key().as_der().map_err(|_| failed("cannot encode a key"))?;
        Ok(der.as_ref().to_vec())
    }

    /// Signs `text` with PKCS#1 v1.5 and SHA-256, and returns standard base64.
    ///
    /// # Errors
    /// Signing failed.
    pub async fn sign(&self, text: String) -> Result<String, BlobError> {
        let pair = Arc::clone(&self.0);
        // Signing takes about a millisecond, which would block other tasks on this thread.
        let signing = tokio::task::spawn_blocking(move || {
            let mut signature = vec![0; pair.public_modulus_len()];
            pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), text.as_bytes(), &mut signature)
                .map(|()| STANDARD.encode(&signature))
        });
        match signing.await {
            Ok(Ok(signature)) => Ok(signature),
            Ok(Err(_)) | Err(_) => Err(failed("cannot sign with the key")),
        }
    }

    /// Signs `claims` as a JWT with RS256.
    ///
    /// # Errors
    /// Signing failed.
    pub async fn jwt(&self, key_id: Option<&str>, claims: &Value) -> Result<String, BlobError> {
        let mut header = json!({"alg": "RS256", "typ": "JWT"});
        if let Some(id) = key_id {
            header["kid"] = id.into();
        }
        let signed =
            [&header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");

        // `sign` returns standard base64, and a JWT uses the URL alphabet without padding.
        let signature = self.sign(signed.clone()).await?;
        let signature = signature.trim_end_matches('=').replace('+', "-").replace('/', "_");
        Ok(format!("{signed}.{signature}"))
    }
}

/// Returns the names to sign, in order: `generic`, then the body headers that are present.
pub fn names(generic: &[&'static str], headers: &HeaderMap) -> Vec<String> {
    let body_names = BODY_HEADERS.into_iter().filter(|name| headers.contains_key(name));
    let body_names = body_names.map(|name| name.as_str().to_owned());
    generic.iter().map(|name| (*name).to_owned()).chain(body_names).collect()
}

/// Builds the string to sign, with one line per name. A missing header has an empty value.
pub fn signing_string(method: &Method, url: &Url, headers: &HeaderMap, names: &[String]) -> String {
    let mut text = String::new();
    for name in names {
        if !text.is_empty() {
            text.push('\n');
        }
        text.push_str(name);
        text.push_str(": ");
        if name == "(request-target)" {
            let target = &url[Position::BeforePath..Position::AfterQuery];
            // Writing to a string cannot fail.
            let _ = write!(text, "{} {target}", method.as_str().to_ascii_lowercase());
        } else {
            let value = headers.get(name).and_then(|value| value.to_str().ok());
            text.push_str(value.unwrap_or_default());
        }
    }
    text
}

/// The value of the header `authorization`.
pub fn authorization(key_id: &str, names: &[String], signature: &str) -> String {
    let names = names.join(" ");
    let who = format!("keyId=\"{key_id}\",algorithm=\"rsa-sha256\"");
    format!("Signature version=\"1\",headers=\"{names}\",{who},signature=\"{signature}\"")
}

/// Sets the request's date to `now_ms` and signs it.
///
/// # Errors
/// Signing failed, or the key id is not valid in a header.
pub async fn sign(
    request: &mut Request,
    identity: &Identity,
    generic: &[&'static str],
    now_ms: u64,
) -> Result<(), BlobError> {
    // The HTTP client would add `host` only after the signature is computed.
    let host = request.url()[Position::BeforeHost..Position::AfterPort].to_owned();
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_millis(now_ms));
    let headers = request.headers_mut();
    headers.insert(HOST, header_value(&host)?);
    headers.insert(DATE, header_value(&date)?);

    let names = names(generic, request.headers());
    let text = signing_string(request.method(), request.url(), request.headers(), &names);
    let signature = identity.key.sign(text).await?;

    let mut authorization = header_value(&authorization(&identity.key_id, &names, &signature))?;
    authorization.set_sensitive(true);
    request.headers_mut().insert(AUTHORIZATION, authorization);
    Ok(())
}

/// # Errors
/// `text` is not a valid header value.
pub(super) fn header_value(text: &str) -> Result<HeaderValue, BlobError> {
    HeaderValue::from_str(text).map_err(|_| failed("invalid header value"))
}

fn failed(why: &str) -> BlobError {
    BlobError::Misconfigured(why.to_owned())
}
