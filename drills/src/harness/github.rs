//! A fake GitHub. It sends each hook once, lists its deliveries, and redelivers one on request.
//!
//! `tests/github` checks the node against GitHub's OpenAPI description. This fake has only the fields that the node reads.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{HeaderValue, LINK};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use time::UtcDateTime;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::load::{PREFIX, sign};

/// The id of the source that receives the hooks.
pub(crate) const SOURCE: &str = "caught_up";

/// GitHub's timeout for a delivery.
const PATIENCE: Duration = Duration::from_secs(10);

/// Small, so that a short drill has several pages.
const PAGE: usize = 20;

/// One attempt to deliver a hook, whose body is its guid.
#[derive(Clone)]
pub(crate) struct Delivery {
    pub(crate) guid: String,
    /// 502 without a response.
    pub(crate) status: u16,
    pub(crate) is_redelivery: bool,
    at: String,
}

/// A webhook and its deliveries, oldest first. A delivery's id is its index.
#[derive(Clone)]
pub(crate) struct Webhook {
    node_port: u16,
    deliveries: Arc<Mutex<Vec<Delivery>>>,
}

/// The API. It stops when dropped.
pub(crate) struct GitHub {
    pub(crate) url: String,
    pub(crate) webhook: Webhook,
    accepting: JoinHandle<()>,
}

impl GitHub {
    pub(crate) async fn start(node_port: u16) -> Result<Self, CannotInject> {
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await;
        let listener = listener.or_cannot("listen as GitHub")?;
        let url = format!("http://{}", listener.local_addr().or_cannot("listen as GitHub")?);
        let webhook = Webhook { node_port, deliveries: Arc::default() };
        let served = webhook.clone();
        let service = service_fn(move |request: Request<Incoming>| {
            std::future::ready(Ok::<_, !>(served.respond(&request)))
        });
        let accepting = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let stream = TokioIo::new(stream);
                tokio::spawn(http1::Builder::new().serve_connection(stream, service.clone()));
            }
        });
        Ok(Self { url, webhook, accepting })
    }
}

impl Drop for GitHub {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

fn now() -> String {
    let unix_s = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let now = UtcDateTime::from_unix_timestamp(unix_s.cast_signed()).unwrap_or(UtcDateTime::MAX);
    format!("{}T{:02}:{:02}:{:02}Z", now.date(), now.hour(), now.minute(), now.second())
}

impl Webhook {
    pub(crate) fn deliveries(&self) -> MutexGuard<'_, Vec<Delivery>> {
        self.deliveries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn deliver(&self, guid: String, is_redelivery: bool) {
        let (path, signature) = (format!("{PREFIX}/{SOURCE}"), sign(guid.as_bytes()));
        let headers = [("x-github-delivery", guid.as_str()), ("x-hub-signature-256", &*signature)];
        let mut status = 502;
        if let Ok(mut connection) = Connection::to_port(self.node_port).await {
            let sent =
                connection.send(Method::POST, &path, &headers, guid.clone().into(), PATIENCE);
            status = sent.await.map_or(status, |answer| answer.status.as_u16());
        }
        self.deliveries().push(Delivery { guid, status, is_redelivery, at: now() });
    }

    fn respond(&self, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        let uri = request.uri();
        let Some(path) = uri.path().strip_suffix("/attempts") else {
            let cursor = uri.query().and_then(|query| query.split_once("cursor="));
            return self.page(cursor.and_then(|(_, cursor)| cursor.parse().ok()));
        };
        let id = path.rsplit('/').next().and_then(|id| id.parse::<usize>().ok());
        let guid = id.and_then(|id| self.deliveries().get(id).map(|it| it.guid.clone()));
        let mut response = Response::new(Full::new(Bytes::from_static(b"{}")));
        *response.status_mut() = StatusCode::NOT_FOUND;
        if let Some(guid) = guid {
            *response.status_mut() = StatusCode::ACCEPTED;
            let webhook = self.clone();
            tokio::spawn(async move { webhook.deliver(guid, true).await });
        }
        response
    }

    /// Lists the deliveries below the id `cursor`, newest first.
    fn page(&self, cursor: Option<usize>) -> Response<Full<Bytes>> {
        let deliveries = self.deliveries();
        let end = cursor.unwrap_or(usize::MAX).min(deliveries.len());
        let start = end.saturating_sub(PAGE);
        let item = |id: usize| {
            let Delivery { guid, status, is_redelivery, at } = &deliveries[id];
            json!({"id": id, "guid": guid, "event": "push", "delivered_at": at, "status_code": status,
                "redelivery": is_redelivery})
        };
        let body = (start..end).rev().map(item).collect::<Value>().to_string();
        let mut response = Response::new(Full::new(Bytes::from(body)));
        let link = format!("<http://127.0.0.1/deliveries?cursor={start}>; rel=\"next\"");
        if let (1.., Ok(link)) = (start, HeaderValue::try_from(link)) {
            response.headers_mut().insert(LINK, link);
        }
        response
    }
}
