//! An S3 server in memory, for what a real one cannot be made to do: stop at an exact write, and return short or wrong
//! list pages. It has one bucket and checks no signatures.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ankusa_drills_check::Digest;
use ankusa_drills_check::archive::MANIFEST;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::harness::drill::{CannotInject, OrCannot};

/// The number of names on a list page.
const PAGE_NAMES: usize = 3;

/// A moment during a PUT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The request has arrived. Nothing is stored, and no response follows.
    Received,
    /// The object is stored. No response follows.
    Stored,
    /// The object is stored and the response is being sent.
    Acknowledged,
}

/// A fault of every list page after the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListFault {
    /// Status 500.
    Fails,
    /// The XML ends early.
    Truncated,
    /// The names of the first page, with the correct tokens.
    Repeats,
    /// No names, and the token that requested the page.
    Loops,
    /// The response to the request for the following page.
    Skips,
    /// The pages in descending order, with the correct tokens.
    Descends,
    /// The correct names, reversed within the page.
    Reversed,
}

/// The server. It stops when dropped.
pub struct MemoryS3 {
    pub objects: Objects,
    port: u16,
    accepting: JoinHandle<()>,
}

/// The content of the bucket.
#[derive(Clone, Default)]
pub struct Objects(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    /// The digest of the first PUT of each segment and index, whether or not it was stored.
    first_puts: BTreeMap<String, Digest>,
    repeated_puts: u64,
    faults: Vec<String>,
    trap: Option<(&'static str, Step, oneshot::Sender<()>)>,
    list_fault: Option<ListFault>,
    faulty_pages: u64,
    delay: Option<Duration>,
}

type Reply = Response<Full<Bytes>>;

impl MemoryS3 {
    /// # Errors
    /// No port is free.
    pub async fn start() -> Result<Self, CannotInject> {
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.or_cannot("listen as S3")?;
        let port = listener.local_addr().or_cannot("listen as S3")?.port();
        let objects = Objects::default();
        let served = objects.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let _ = stream.set_nodelay(true);
                let objects = served.clone();
                let service = service_fn(move |request| objects.clone().serve(request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
            }
        });
        Ok(Self { objects, port, accepting })
    }

    /// Configures this server as the bucket. Retries and the circuit breaker are off, so that every fault reaches the
    /// archive and none outlasts its turn.
    #[must_use]
    pub fn config(&self) -> Value {
        json!({"archive": true, "storage": {"type": "s3", "probe": false, "s3": {
            "bucket": "drills",
            "endpoint": format!("http://127.0.0.1:{}", self.port),
            "access_key_id": "drills",
            "secret_access_key": "drills",
            "retries": 0,
            "breaker_failures": 0,
        }}})
    }

    /// Returns a signal for when the next PUT of a key with this suffix reaches `step`.
    #[must_use]
    pub fn trap(&self, suffix: &'static str, step: Step) -> oneshot::Receiver<()> {
        let (reached, signal) = oneshot::channel();
        self.objects.state().trap = Some((suffix, step, reached));
        signal
    }

    /// Sets the fault of listings. Returns the number of pages that the previous fault affected.
    pub fn break_listings(&self, fault: Option<ListFault>) -> u64 {
        let mut state = self.objects.state();
        state.list_fault = fault;
        std::mem::take(&mut state.faulty_pages)
    }

    /// Delays every later request.
    pub(crate) fn delay(&self, delay: Duration) {
        self.objects.state().delay = Some(delay);
    }

    /// Returns how often a segment or an index was sent again.
    #[must_use]
    pub fn repeated_puts(&self) -> u64 {
        self.objects.state().repeated_puts
    }
}

impl Drop for MemoryS3 {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

impl Objects {
    #[must_use]
    pub fn all(&self) -> BTreeMap<String, Bytes> {
        self.state().objects.clone()
    }

    /// Replaces the content of the bucket, and forgets its history.
    pub fn reset(&self, objects: BTreeMap<String, Bytes>) {
        *self.state() = State { objects, ..State::default() };
    }

    /// Returns and clears the list of segments and indexes that were sent again with other bytes.
    #[must_use]
    pub fn take_faults(&self) -> Vec<String> {
        std::mem::take(&mut self.state().faults)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn serve(self, request: Request<Incoming>) -> Result<Reply, !> {
        let (head, body) = request.into_parts();
        let Ok(body) = body.collect().await else { return Ok(error(400, "IncompleteBody")) };
        let delay = self.state().delay;
        if let Some(delay) = delay {
            tokio::time::sleep(delay).await;
        }
        let reply = self.state().respond(&head, body.to_bytes());
        match reply {
            Some(reply) => Ok(reply),
            None => std::future::pending().await,
        }
    }
}

impl State {
    /// Returns `None` if the request gets no response.
    fn respond(&mut self, head: &Parts, body: Bytes) -> Option<Reply> {
        let key = decoded(head.uri.path().splitn(3, '/').nth(2).unwrap_or_default());
        if head.method == Method::PUT {
            self.put(key, body, head.headers.contains_key("if-none-match"))
        } else if head.method == Method::DELETE {
            self.objects.remove(&key);
            Some(reply(204, &[], Bytes::new()))
        } else if key.is_empty() {
            Some(self.list(head.uri.query().unwrap_or_default()))
        } else {
            Some(
                self.objects
                    .get(&key)
                    .map_or_else(|| error(404, "NoSuchKey"), |object| get(head, object)),
            )
        }
    }

    fn put(&mut self, key: String, body: Bytes, if_absent: bool) -> Option<Reply> {
        // Day manifests and the records of running nodes are rewritten by design.
        if !key.ends_with(MANIFEST) && !key.starts_with("nodes/") {
            let digest = Digest::of(&body);
            self.repeated_puts += u64::from(self.first_puts.contains_key(&key));
            if *self.first_puts.entry(key.clone()).or_insert(digest) != digest {
                self.faults.push(format!("{key} was sent again with other bytes"));
            }
        }
        let step =
            self.trap.take_if(|(suffix, ..)| key.ends_with(*suffix)).map(|(_, step, reached)| {
                let _ = reached.send(());
                step
            });
        let is_rejected = if_absent && self.objects.contains_key(&key);
        if !is_rejected && step != Some(Step::Received) {
            self.objects.insert(key, body);
        }
        match step {
            Some(Step::Received | Step::Stored) => None,
            Some(Step::Acknowledged) | None if is_rejected => {
                Some(error(412, "PreconditionFailed"))
            }
            Some(Step::Acknowledged) | None => Some(reply(200, &[], Bytes::new())),
        }
    }

    /// A token is the number of a page.
    fn list(&mut self, query: &str) -> Reply {
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query: BTreeMap<&str, String> =
            pairs.map(|(name, value)| (name, decoded(value))).collect();
        let prefix = query.get("prefix").map_or("", String::as_str);
        let names = self.objects.keys().filter_map(|key| {
            let slash =
                key.strip_prefix(prefix)?.find('/').filter(|_| query.contains_key("delimiter"));
            slash.map_or(Some(key.as_str()), |slash| key.get(..=prefix.len() + slash))
        });
        // `start-after` is ignored, as on Azure: the node filters the pages itself.
        let names = Vec::from_iter(names.collect::<BTreeSet<_>>());
        let pages: Vec<&[&str]> = names.chunks(PAGE_NAMES).collect();
        let asked: usize =
            query.get("continuation-token").and_then(|n| n.parse().ok()).unwrap_or(0);
        let fault = self.list_fault.filter(|_| asked > 0);
        self.faulty_pages += u64::from(fault.is_some());
        let (content, this, next) = match fault {
            Some(ListFault::Fails) => return error(500, "InternalError"),
            Some(ListFault::Repeats) => (0, asked, asked + 1),
            Some(ListFault::Loops) => (pages.len(), asked, asked),
            Some(ListFault::Skips) => (asked + 1, asked + 1, asked + 2),
            Some(ListFault::Descends) => (pages.len().saturating_sub(asked), asked, asked + 1),
            Some(ListFault::Truncated | ListFault::Reversed) | None => (asked, asked, asked + 1),
        };
        let mut page = pages.get(content).copied().unwrap_or_default().to_vec();
        if fault == Some(ListFault::Reversed) {
            page.reverse();
        }
        let mut xml = self.page(&page, this, Some(next).filter(|next| *next < pages.len()));
        if fault == Some(ListFault::Truncated) {
            xml.truncate(xml.len() / 2);
        }
        reply(200, &[], xml.into())
    }

    fn page(&self, names: &[&str], this: usize, next: Option<usize>) -> String {
        let mut xml = format!("<ListBucketResult><IsTruncated>{}</IsTruncated>", next.is_some());
        if this > 0 {
            let _ = write!(xml, "<ContinuationToken>{this}</ContinuationToken>");
        }
        if let Some(next) = next {
            let _ = write!(xml, "<NextContinuationToken>{next}</NextContinuationToken>");
        }
        for name in names {
            let _ = match self.objects.get(*name).map(Bytes::len) {
                Some(size) => {
                    write!(xml, "<Contents><Key>{name}</Key><Size>{size}</Size></Contents>")
                }
                None => write!(xml, "<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"),
            };
        }
        xml + "</ListBucketResult>"
    }
}

/// Responds to a GET or a HEAD.
fn get(head: &Parts, object: &Bytes) -> Reply {
    let etag = ("etag", format!("\"{}\"", Digest::of(object)));
    let range = head.headers.get("range").and_then(|range| {
        let (first, last) = range.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
        first.parse::<usize>().ok().zip(last.parse::<usize>().ok())
    });
    match range {
        None => reply(200, &[etag, ("content-length", object.len().to_string())], object.clone()),
        Some((first, _)) if first >= object.len() => error(416, "InvalidRange"),
        Some((first, last)) => {
            let last = last.min(object.len() - 1);
            let range = ("content-range", format!("bytes {first}-{last}/{}", object.len()));
            reply(206, &[etag, range], object.slice(first..=last))
        }
    }
}

fn reply(status: u16, headers: &[(&str, String)], body: Bytes) -> Reply {
    let reply = Response::builder().status(status).header("x-amz-request-id", "1");
    let reply = headers.iter().fold(reply, |reply, (name, value)| reply.header(*name, value));
    reply.body(Full::new(body)).unwrap_or_default()
}

fn error(status: u16, code: &str) -> Reply {
    reply(status, &[], format!("<Error><Code>{code}</Code></Error>").into())
}

fn decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned()
}
