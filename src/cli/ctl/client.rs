//! The connection to one node: its control socket, or its admin port.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use hyper::{Method, Request, Response};
use reqwest::Body;

use super::super::http::{self, RequestError};
use super::remote::RemoteNode;
use super::socket;

pub(in crate::cli) enum NodeClient {
    Socket(PathBuf),
    Remote(Box<RemoteNode>),
}

impl NodeClient {
    /// Sends `request`, whose URI is a path and a query, on a new connection and returns the response head.
    pub(in crate::cli) async fn send(
        &self,
        request: Request<Body>,
        limit: Duration,
    ) -> Result<Response<Body>, String> {
        match self {
            Self::Socket(path) => {
                let client = http::client().unix_socket(path.as_path());
                http::send(client, "http://localhost", request, limit).await.map_err(|error| {
                    match error {
                        RequestError::Connect(cause) => {
                            socket::connect_error(&path.display().to_string(), &cause)
                        }
                        RequestError::Timeout(_)
                        | RequestError::Broken(_)
                        | RequestError::Invalid(_) => error.to_string(),
                    }
                })
            }
            Self::Remote(remote) => remote.send(request, limit).await,
        }
    }

    /// Sends a request without a body.
    pub(in crate::cli) async fn send_empty(
        &self,
        method: Method,
        target: &str,
        limit: Duration,
    ) -> Result<Response<Body>, String> {
        let request = Request::builder().method(method).uri(target).body(Body::default());
        self.send(request.map_err(|error| error.to_string())?, limit).await
    }
}

impl fmt::Display for NodeClient {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => {
                let path = std::path::absolute(path).unwrap_or_else(|_| path.clone());
                write!(formatter, "{}", path.display())
            }
            Self::Remote(remote) => write!(formatter, "{}", remote.url()),
        }
    }
}
