//! The reasons that a request to a node, or a command, fails.

use std::io::ErrorKind;

use ankusa_actors::api::{ApiError, Method};
use bytes::Bytes;
use hyper::StatusCode;

use super::super::http::RequestError;
use super::{render, socket};

#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum ClientError {
    /// The node has responded with an error. `error` is `None` for a code that this release does not know.
    #[error("{}", render::error_response(*status, &serde_json::from_slice(body).unwrap_or_default()))]
    Rejected { status: StatusCode, error: Option<Box<ApiError>>, body: Bytes },
    #[error("{}", socket::connect_error(path, cause))]
    NoSocket { path: String, cause: std::io::Error },
    #[error("{url}: {}", explain(cause, *has_tls))]
    Unreachable { url: String, has_tls: bool, cause: RequestError },
    #[error(
        "{url} responded with {status}, but not as an admin port does; check the URL and any proxy"
    )]
    NotANode { url: String, status: StatusCode },
    #[error("only the control socket serves this command ({} {path}); run it on the node's host, without --url", method.as_str())]
    OnlyOnSocket { method: Method, path: String },
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error("cannot read the node's response: {0}")]
    Unreadable(#[from] serde_json::Error),
}

impl ClientError {
    pub(super) fn rejected(status: StatusCode, body: Bytes) -> Self {
        Self::Rejected { status, error: serde_json::from_slice(&body).ok(), body }
    }

    /// The error with which the node has responded.
    pub(in crate::cli) fn api(&self) -> Option<&ApiError> {
        if let Self::Rejected { error, .. } = self { error.as_deref() } else { None }
    }
}

fn explain(cause: &RequestError, has_tls: bool) -> String {
    match cause {
        RequestError::Broken(_) | RequestError::Timeout(_) if !has_tls => {
            format!("{cause}; if the port uses TLS, write https")
        }
        RequestError::Connect(cause) if has_tls && cause.kind() == ErrorKind::InvalidData => {
            format!("the TLS handshake failed: {cause}")
        }
        RequestError::Connect(_)
        | RequestError::Broken(_)
        | RequestError::Timeout(_)
        | RequestError::Invalid(_) => cause.to_string(),
    }
}

/// The reason that a command ends with the exit code 1.
#[derive(Debug, thiserror::Error)]
pub(in crate::cli) enum CtlError {
    /// With `--json`, the node's error is also printed as the result.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Any other cause, in words for the user. Nothing decides by it.
    #[error("{0}")]
    Other(String),
}

impl CtlError {
    /// The error with which the node has responded.
    pub(in crate::cli) fn api(&self) -> Option<&ApiError> {
        if let Self::Client(error) = self { error.api() } else { None }
    }
}

impl From<String> for CtlError {
    fn from(message: String) -> Self {
        Self::Other(message)
    }
}

impl From<&str> for CtlError {
    fn from(message: &str) -> Self {
        Self::Other(message.to_owned())
    }
}
