//! `ankusa ctl --url`: requests to a node's admin port or routes port, over HTTP or HTTPS.
//!
//! No error quotes the token or a rejected URL, which may contain one. Redirects are not followed and proxy variables are
//! ignored, so the token goes only to the host in the URL.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ankusa_actors::api::{Listener, Route};
use ankusa_actors::model::input::{decode_text, trimmed};
use ankusa_actors::model::sink_spec::SinkTls;
use clap::Args;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use reqwest::Body;
use url::{Position, Url};

use super::super::http::{self, RequestError};
use super::super::print_error;
use super::error::{ClientError, CtlError};
use crate::front::api::names::LENIENT;
use crate::sinks::ClientTls;

const TOKEN_VARIABLE: &str = "ANKUSA_TOKEN";

/// The most bytes read from a token file.
const MAX_TOKEN_BYTES: u64 = 16 << 10;

/// The credentials for `--url`.
#[derive(Debug, Args)]
pub(super) struct CredentialArgs {
    /// The bearer token for --url. Other users can see arguments, so prefer ANKUSA_TOKEN or --token-file
    #[arg(long, global = true, value_name = "TOKEN")]
    token: Option<String>,
    /// Read the bearer token for --url from this file
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Verify an https URL with the authorities in this PEM file instead of the system's
    #[arg(long, global = true, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Present the client certificate in this PEM file to an https URL
    #[arg(long, global = true, value_name = "FILE")]
    cert_file: Option<PathBuf>,
    /// The private key of --cert-file
    #[arg(long, global = true, value_name = "FILE")]
    key_file: Option<PathBuf>,
}

impl CredentialArgs {
    pub(super) fn is_empty(&self) -> bool {
        self.token.is_none() && self.token_file.is_none() && self.tls().is_empty()
    }

    fn tls(&self) -> SinkTls {
        SinkTls {
            ca_file: self.ca_file.clone(),
            cert_file: self.cert_file.clone(),
            key_file: self.key_file.clone(),
        }
    }

    fn authorization(&self) -> Result<Option<HeaderValue>, CtlError> {
        let (origin, token) = match (&self.token, &self.token_file) {
            (Some(_), Some(_)) => return Err("--token cannot be used with --token-file".into()),
            (Some(token), None) => ("--token", token.clone()),
            (None, Some(file)) => ("--token-file", read_token(file)?),
            (None, None) => match std::env::var_os(TOKEN_VARIABLE).filter(|set| !set.is_empty()) {
                Some(token) => (TOKEN_VARIABLE, token.to_string_lossy().into_owned()),
                None => return Ok(None),
            },
        };

        let token = trimmed(&token);
        match HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()) {
            Ok(header) if !token.is_empty() => Ok(Some(header)),
            Ok(_) | Err(_) => Err(format!("{origin}: the token must be one non-empty line").into()),
        }
    }
}

fn read_token(file: &Path) -> Result<String, CtlError> {
    let mut bytes = Vec::new();
    let read = File::open(file).and_then(|file| file.take(MAX_TOKEN_BYTES).read_to_end(&mut bytes));
    // The path is not shown: it may be the token itself, given to the wrong option.
    read.map_err(|error| format!("--token-file: cannot read the file: {error}"))?;
    Ok(decode_text(&bytes).map_err(|error| format!("--token-file: {error}"))?)
}

pub(in crate::cli) struct RemoteNode {
    /// Its path is the prefix that a reverse proxy expects, if any.
    url: Url,
    authorization: Option<HeaderValue>,
    tls: Option<ClientTls>,
    /// A name that this node does not know may belong to another.
    is_one_of_several: bool,
}

impl RemoteNode {
    pub(super) fn new(url: &str, credentials: &CredentialArgs) -> Result<Self, CtlError> {
        let url = Url::parse(url).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
        let url = url.ok_or("--url must be an http or https URL, such as http://127.0.0.1:4002")?;
        let has_user = !url.username().is_empty() || url.password().is_some();
        if has_user || !url[Position::AfterPath..].is_empty() {
            return Err(format!(
                "--url must have no user, password, query or fragment; pass the token in {TOKEN_VARIABLE} or with \
                 --token-file"
            ).into());
        }

        let files = credentials.tls();
        let tls = if url.scheme() == "https" {
            Some(ClientTls::new(files).map_err(|error| {
                // The key `tls.ca_file` becomes the option `--ca-file`.
                let option = error.key.replace("tls.", "--").replace('_', "-");
                format!("{option}: {}", error.problem)
            })?)
        } else if files.is_empty() {
            None
        } else {
            return Err("--ca-file, --cert-file and --key-file need an https URL".into());
        };

        Ok(Self { url, authorization: credentials.authorization()?, tls, is_one_of_several: false })
    }

    /// `nodes` is the number of nodes that the command addresses.
    pub(super) fn among(self, nodes: usize) -> Self {
        Self { is_one_of_several: nodes > 1, ..self }
    }

    pub(super) fn url(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    pub(super) async fn send(
        &self,
        route: &Route,
        request: Request<Body>,
        limit: Duration,
    ) -> Result<Response<Body>, ClientError> {
        let path = request.uri().path().to_owned();
        if route.listener == Listener::ControlSocket {
            return Err(ClientError::OnlyOnSocket { method: route.method, path });
        }

        let url = self.url().to_owned();
        let response = match self.exchange(request, limit).await {
            Ok(response) => response,
            Err(cause) => {
                return Err(ClientError::Unreachable { url, has_tls: self.tls.is_some(), cause });
            }
        };

        // A redirect or a web page comes from another server. Only the body of a hook can be HTML.
        let status = response.status();
        let content_type = response.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        let is_page = content_type.is_some_and(|value| value.starts_with(b"text/html"));
        if status.is_redirection() || (is_page && !path.ends_with("/body")) {
            return Err(ClientError::NotANode { url, status });
        }

        if status == StatusCode::UNAUTHORIZED && self.authorization.is_none() {
            print_error(format_args!(
                "note: no token was sent; set {TOKEN_VARIABLE} or use --token-file"
            ));
        } else if status == StatusCode::NOT_FOUND && route.listener == Listener::RoutesPort {
            print_error("note: for routes, --url must be the routes port (routes.admin.port)");
        }
        Ok(response)
    }

    /// Adds the token and the preferences, and sends the request.
    async fn exchange(
        &self,
        mut request: Request<Body>,
        limit: Duration,
    ) -> Result<Response<Body>, RequestError> {
        if let Some(authorization) = &self.authorization {
            request.headers_mut().insert(AUTHORIZATION, authorization.clone());
        }
        if self.is_one_of_several {
            request.headers_mut().append("prefer", HeaderValue::from_static(LENIENT));
        }

        let client = match &self.tls {
            Some(tls) => http::client().tls_backend_preconfigured(tls.config().await),
            None => http::client(),
        };
        http::send(client, self.url(), request, limit).await
    }
}
