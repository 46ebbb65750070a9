//! One request over a connection that the command has opened itself, because it may start with a PROXY protocol header.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http1;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use reqwest::Body;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::cli::http::RequestError;

/// Sends `request` and returns the response head.
pub(super) async fn send_request(
    connection: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
    limit: Duration,
) -> Result<Response<Body>, RequestError> {
    let response = async {
        let (mut sender, connection) = http1::handshake(TokioIo::new(connection)).await?;
        // The task ends with the response body, or with the runtime.
        tokio::spawn(connection);
        sender.send_request(request).await
    };
    let response =
        tokio::time::timeout(limit, response).await.map_err(|_| RequestError::Timeout(limit))?;
    Ok(response.map_err(|error| RequestError::Broken(error.to_string()))?.map(Body::wrap))
}
