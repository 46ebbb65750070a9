//! One connection to a worker, driven by the attempt that holds it.
//!
//! It has no task of its own, so the request and the response stay on one thread, and cancelling the attempt closes it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::client::conn::TrySendError;
use hyper::client::conn::http1::{self, SendRequest};

use super::connector::Stream;

/// The request of a delivery.
pub(super) type Outgoing = Request<Full<Bytes>>;

/// HTTP/1.1, one request at a time.
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    driver: Driver,
}

impl Connection {
    pub(super) async fn over(stream: Stream) -> hyper::Result<Self> {
        let (sender, driver) = http1::handshake(stream).await?;
        Ok(Self { sender, driver: Driver(Some(Box::new(driver))) })
    }

    /// Sends a request and waits for the response head.
    ///
    /// # Errors
    /// The error contains the request if none of it was sent.
    pub(super) fn send(
        &mut self,
        request: Outgoing,
    ) -> impl Future<Output = Result<Response<Incoming>, TrySendError<Outgoing>>> {
        self.driver.until(self.sender.try_send_request(request))
    }

    /// Runs `read`, which reads the response body. Returns whether the connection can be reused.
    pub(super) async fn finish(&mut self, read: impl Future<Output = ()>) -> bool {
        self.driver.until(read).await;
        self.driver.until(self.sender.ready()).await.is_ok()
    }
}

/// The future that reads and writes the socket; `None` once the socket is closed.
struct Driver(Option<Box<http1::Connection<Stream, Full<Bytes>>>>);

impl Driver {
    async fn until<T>(&mut self, awaited: impl Future<Output = T>) -> T {
        let mut awaited = pin!(awaited);
        poll_fn(|context| {
            if let Poll::Ready(done) = awaited.as_mut().poll(context) {
                return Poll::Ready(done);
            }
            self.drive(context);
            awaited.as_mut().poll(context)
        })
        .await
    }

    fn drive(&mut self, context: &mut Context<'_>) {
        // Ignore the result: the waiting request receives the error, at the latest when the driver is dropped.
        self.0.take_if(|driver| Pin::new(driver).poll(context).is_ready());
    }
}
