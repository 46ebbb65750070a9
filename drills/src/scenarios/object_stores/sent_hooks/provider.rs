//! The two ends of a hook's path: a provider that posts each numbered hook once, and a handler that counts arrivals.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::{Method, StatusCode};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::harness::drill::CannotInject;
use crate::harness::http::{Answer, Connection, NoAnswer};
use crate::harness::load::hmac_sha256;
use crate::harness::timings::{End, Timings};
use crate::harness::worker::Worker;

/// The time between two hooks. The provider does not wait for responses.
const SPACING: Duration = Duration::from_millis(200);

const BODY_BYTES: usize = 16 << 10;

/// Far longer than a real provider's timeout, so that a busy machine does not change the verdict.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns a hook's body: its number, padded with spaces.
pub(super) fn body(number: u64) -> String {
    let digits = number.to_string();
    " ".repeat(BODY_BYTES - digits.len()) + &digits
}

/// A request that has ended.
#[derive(Clone)]
pub(super) struct Sent {
    pub(super) number: u64,
    pub(super) end: End,
    /// The body of the response, or the reason that there was none.
    pub(super) response: String,
    began: Instant,
    ended: Instant,
}

impl Sent {
    /// Returns whether the node rejected the hook because its start or a local commit took too long.
    pub(super) fn met_a_slow_node(&self) -> bool {
        ["the node is starting", "overload"].iter().any(|text| self.response.contains(text))
    }

    /// Returns whether the request was in flight during a kill, and got no response.
    pub(super) fn was_cut_off_by(&self, kill: &Range<Instant>) -> bool {
        self.end == End::Closed && self.began <= kill.end && kill.start <= self.ended
    }
}

pub(super) struct Provider {
    pub(super) timings: Arc<Timings>,
    sent: watch::Receiver<Vec<Sent>>,
    pacing: JoinSet<()>,
}

impl Provider {
    pub(super) fn start(port: u16, secret: &str) -> Self {
        let (record, sent) = watch::channel(Vec::new());
        let mut provider = Self { timings: Arc::default(), sent, pacing: JoinSet::new() };
        let shared = (record, Arc::clone(&provider.timings), secret.to_owned());
        provider.pacing.spawn(async move {
            let mut ticks = interval(SPACING);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            for number in 0.. {
                ticks.tick().await;
                let ((record, timings, secret), began) = (shared.clone(), Instant::now());
                tokio::spawn(async move {
                    let answer = post(port, &secret, number).await;
                    let (end, ended) = (End::of(&answer), Instant::now());
                    timings.add(ended - began, end);
                    let response = match answer {
                        Ok(answer) => String::from_utf8_lossy(&answer.body).into_owned(),
                        Err(error) => error.to_string(),
                    };
                    record
                        .send_modify(|all| all.push(Sent { number, end, response, began, ended }));
                });
            }
        });
        provider
    }

    /// Stops sending, and waits for the requests in flight.
    pub(super) async fn stop(&mut self) {
        self.pacing.shutdown().await;
        while self.sent.changed().await.is_ok() {}
    }

    pub(super) fn sent(&self) -> Vec<Sent> {
        self.sent.borrow().clone()
    }

    /// Returns the id of each acked hook, by its number.
    pub(super) fn acked(&self) -> BTreeMap<u64, String> {
        let id = |hook: Sent| {
            let response: Value = serde_json::from_str(&hook.response).unwrap_or_default();
            (hook.number, response["id"].as_str().unwrap_or_default().to_owned())
        };
        self.sent().into_iter().filter(|hook| hook.end == End::Acked).map(id).collect()
    }
}

async fn post(port: u16, secret: &str, number: u64) -> Result<Answer, NoAnswer> {
    let (body, guid) = (body(number), format!("guid-{number}"));
    let signature = format!("sha256={}", hmac_sha256(secret, body.as_bytes()));
    let headers = [
        ("x-github-event", "push"),
        ("x-github-delivery", &guid),
        ("x-hub-signature-256", &signature),
    ];
    let mut connection = Connection::to_port(port).await?;
    connection.send(Method::POST, "/webhooks/github", &headers, body.into(), PATIENCE).await
}

pub(super) struct Handler {
    worker: Worker,
    /// The number of intact arrivals of each hook.
    arrivals: watch::Receiver<BTreeMap<u64, u64>>,
}

impl Handler {
    pub(super) async fn start() -> Result<Self, CannotInject> {
        let (record, arrivals) = watch::channel(BTreeMap::new());
        let worker = Worker::scripted(move |_, bytes| {
            let text = String::from_utf8_lossy(bytes);
            let number = text.rsplit(' ').next().and_then(|digits| digits.parse().ok());
            if let Some(number) = number.filter(|number| body(*number) == text) {
                record.send_modify(|all| *all.entry(number).or_default() += 1);
            }
            StatusCode::OK
        });
        Ok(Self { worker: worker.await?, arrivals })
    }

    pub(super) fn url(&self) -> String {
        self.worker.url()
    }

    pub(super) fn times(&self, number: u64) -> u64 {
        self.arrivals.borrow().get(&number).copied().unwrap_or(0)
    }
}
