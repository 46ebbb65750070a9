//! The connection to one node: its control socket, or its admin port.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use ankusa_actors::api::Route;
use hyper::{Request, Response};
use reqwest::Body;

use super::super::http::{self, RequestError};
use super::error::ClientError;
use super::remote::RemoteNode;

pub(in crate::cli) enum NodeClient {
    Socket(PathBuf),
    Remote(Box<RemoteNode>),
}

impl NodeClient {
    /// Sends `request`, whose URI is a path and a query, on a new connection and returns the response head.
    pub(super) async fn exchange(
        &self,
        route: &Route,
        request: Request<Body>,
        limit: Duration,
    ) -> Result<Response<Body>, ClientError> {
        let path = match self {
            Self::Socket(path) => path,
            Self::Remote(remote) => return remote.send(route, request, limit).await,
        };

        let client = http::client().unix_socket(path.as_path());
        match http::send(client, "http://localhost", request, limit).await {
            Err(RequestError::Connect(cause)) => {
                Err(ClientError::NoSocket { path: path.display().to_string(), cause })
            }
            sent => Ok(sent?),
        }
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
