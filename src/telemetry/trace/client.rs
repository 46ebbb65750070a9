//! The HTTP client of the OTLP exporter. It follows no redirects and uses no proxy.

use std::error::Error;

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use opentelemetry_http::{HttpClient, HttpError};
use reqwest::redirect::Policy;
use reqwest::{Certificate, Identity};
use tokio::sync::watch;

use super::settings::{Settings, exporter_variable};

#[derive(Debug)]
pub(super) struct Client {
    http: reqwest::Client,
    /// The cause of the latest request's failure, if it got no response. The exporter's own error omits it.
    pub(super) cause: watch::Sender<Option<String>>,
}

impl Client {
    pub(super) fn new(settings: &Settings) -> Result<Self, String> {
        let mut builder = reqwest::Client::builder()
            .no_proxy()
            .redirect(Policy::none())
            .timeout(settings.timeout);
        if settings.endpoint.scheme() == "http" {
            // The host may have no trust store.
            builder = builder.tls_certs_only(Vec::<Certificate>::new());
        } else if let Some(pem) = file("CERTIFICATE")? {
            let roots = Certificate::from_pem_bundle(&pem).ok().filter(|roots| !roots.is_empty());
            let roots = roots.ok_or("OTEL_EXPORTER_OTLP_CERTIFICATE has no PEM certificate")?;
            builder = builder.tls_certs_only(roots);
        }
        if let Some(certificate) = file("CLIENT_CERTIFICATE")? {
            let pem = [certificate, file("CLIENT_KEY")?.unwrap_or_default()].join(&b'\n');
            builder = builder.identity(Identity::from_pem(&pem).map_err(|_invalid| {
                "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and _CLIENT_KEY must name a PEM certificate and its key"
            })?);
        }
        let http = builder.build().map_err(|error| root_cause(&error))?;
        Ok(Self { http, cause: watch::Sender::new(None) })
    }

    async fn send(&self, request: Request<Bytes>) -> reqwest::Result<Response<Bytes>> {
        let mut received = self.http.execute(request.try_into()?).await?;
        let mut response = Response::new(Bytes::new());
        *response.status_mut() = received.status();
        *response.headers_mut() = std::mem::take(received.headers_mut());
        // The body is not needed, but the connection is reused only if it has been read.
        let _ = received.chunk().await;
        Ok(response)
    }
}

#[async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let sent = self.send(request).await;
        self.cause.send_replace(sent.as_ref().err().map(|error| root_cause(error)));
        Ok(sent?)
    }
}

/// Reads the file that an exporter's variable names.
fn file(suffix: &str) -> Result<Option<Vec<u8>>, String> {
    let read = |(name, path): (String, String)| {
        std::fs::read(path).map_err(|error| format!("cannot read the file in {name}: {error}"))
    };
    exporter_variable(suffix).map(read).transpose()
}

fn root_cause(mut error: &dyn Error) -> String {
    while let Some(cause) = error.source() {
        error = cause;
    }
    error.to_string()
}
