//! A minimal HTTP/1.1 client with keep-alive, over TCP or a Unix socket.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};
use tokio::time::timeout;

/// A complete response.
#[derive(Clone, Debug)]
pub struct Answer {
    pub status: StatusCode,
    pub body: Bytes,
}

/// The reason that a request got no response.
#[derive(Debug, Error)]
pub enum NoAnswer {
    /// Connecting failed, so the request was not sent.
    #[error("no connection: {0}")]
    NotConnected(std::io::Error),
    /// The connection closed before any of the request was sent.
    #[error("the connection had ended: {0}")]
    NotSent(hyper::Error),
    #[error("the connection ended: {0}")]
    Broken(#[from] hyper::Error),
    #[error("the request cannot be built: {0}")]
    Unsendable(#[from] hyper::http::Error),
    #[error("no answer within {0:?}")]
    TimedOut(Duration),
}

/// A keep-alive connection.
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
}

impl Connection {
    /// Connects to a loopback port.
    ///
    /// # Errors
    /// Connecting fails.
    pub async fn to_port(port: u16) -> Result<Self, NoAnswer> {
        let stream = TcpStream::connect(SocketAddr::from((Ipv4Addr::LOCALHOST, port)))
            .await
            .map_err(NoAnswer::NotConnected)?;
        stream.set_nodelay(true).map_err(NoAnswer::NotConnected)?;
        Self::over(stream).await
    }

    /// Connects to a Unix socket.
    ///
    /// # Errors
    /// Connecting fails.
    pub async fn to_socket(path: &Path) -> Result<Self, NoAnswer> {
        Self::over(UnixStream::connect(path).await.map_err(NoAnswer::NotConnected)?).await
    }

    async fn over(
        stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    ) -> Result<Self, NoAnswer> {
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        // The task ends with the connection. Its errors also surface in the request.
        tokio::spawn(connection);
        Ok(Self { sender })
    }

    /// Sends one request and waits up to `patience` for the complete response. The connection is unusable after an error.
    ///
    /// # Errors
    /// The connection closes, or the request times out.
    pub async fn send(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        patience: Duration,
    ) -> Result<Answer, NoAnswer> {
        Ok(self.exchange(method, path, headers, body, patience).await?.0)
    }

    /// Like [`Self::send`], and also returns the response's headers.
    pub(crate) async fn exchange(
        &mut self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        patience: Duration,
    ) -> Result<(Answer, hyper::HeaderMap), NoAnswer> {
        let mut request = Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, "localhost")
            .header(CONTENT_TYPE, "application/octet-stream");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let request = request.body(Full::new(body))?;
        let exchange = async {
            // The connection becomes ready shortly after the previous response.
            self.sender.ready().await.map_err(NoAnswer::NotSent)?;
            let sent = self.sender.try_send_request(request).await;
            let response = sent.map_err(|failed| match failed.message() {
                Some(_) => NoAnswer::NotSent(failed.into_error()),
                None => NoAnswer::Broken(failed.into_error()),
            })?;
            let (head, body) = response.into_parts();
            let body = body.collect().await?.to_bytes();
            Ok((Answer { status: head.status, body }, head.headers))
        };
        timeout(patience, exchange).await.map_err(|_| NoAnswer::TimedOut(patience))?
    }
}
