//! The parts of an HTTP attempt that are specific to the sink of a source's `reply`.

use ankusa_actors::model::handshake::Response;
use ankusa_actors::model::reply::{DropCause, ReplyContent, WorkerReply, decompressed};
use ankusa_actors::ports::Delivery;
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, SET_COOKIE};
use http::response::Parts;
use hyper::body::Incoming;
use tokio::time::{Instant, timeout_at};

use super::connection::WorkerConnection;

/// Replaces the provider's `Accept-Encoding`, which may allow a coding that the node cannot decompress.
pub(super) fn without_compression(delivery: &Delivery) -> Delivery {
    let mut delivery = delivery.clone();
    for (name, value) in &mut delivery.forwarded {
        if name == ACCEPT_ENCODING.as_str() {
            *value = Bytes::from_static(b"identity");
        }
    }
    delivery
}

/// Reads a 2xx response until `until`. `received` gets the bytes that have arrived, also after a failure.
pub(super) async fn read(
    connection: &mut WorkerConnection,
    head: &Parts,
    body: &mut Incoming,
    until: Instant,
    received: &mut Vec<u8>,
) -> WorkerReply {
    let reading = timeout_at(until, connection.read_reply(body, received));
    reading.await.map_err(|_elapsed| DropCause::Late)??;

    let header = |name| head.headers.get(name).map(HeaderValue::as_bytes);
    let response = Response {
        status: head.status.as_u16(),
        content_type: Bytes::copy_from_slice(header(CONTENT_TYPE).unwrap_or_default()),
        body: decompressed(header(CONTENT_ENCODING), received)?,
    };

    let cookies = head.headers.get_all(SET_COOKIE).iter();
    let cookies = cookies.map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    Ok(ReplyContent { response, cookies: cookies.collect() })
}
