//! The two ends of a hook's path: a provider that posts each numbered hook once, and a handler that counts arrivals.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hyper::{HeaderMap, Method, StatusCode};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::harness::drill::{CannotInject, Report};
use crate::harness::http::{Answer, Connection, NoAnswer};
use crate::harness::load::hmac_sha256;
use crate::harness::timings::{End, Timings};
use crate::harness::worker::Worker;

const BODY_BYTES: usize = 16 << 10;

/// The hooks from this number upward form a large backlog, and have smaller bodies.
pub(super) const FIRST_OF_BULK: u64 = 1 << 32;
const BULK_BODY_BYTES: usize = 1 << 10;

/// Far longer than a real provider's timeout, so that a busy machine does not change the verdict.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns a hook's body: its number, padded with spaces.
pub(super) fn body(number: u64) -> String {
    let digits = number.to_string();
    let bytes = if number < FIRST_OF_BULK { BODY_BYTES } else { BULK_BODY_BYTES };
    " ".repeat(bytes - digits.len()) + &digits
}

/// A request that has ended.
#[derive(Clone)]
pub(super) struct Sent {
    pub(super) number: u64,
    pub(super) end: End,
    pub(super) status: Option<StatusCode>,
    /// The ack promises that the hook is in the intake log too.
    pub(super) is_logged: bool,
    /// The body of the response, or the reason that there was none.
    pub(super) response: String,
    began: Instant,
    ended: Instant,
}

impl Sent {
    pub(super) fn count_in(&self, report: &mut Report) {
        match self.end {
            End::Acked => report.acked += 1,
            End::Refused => report.refused += 1,
            End::Closed | End::LeftWaiting => report.unknown += 1,
        }
    }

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
    secret: watch::Sender<String>,
    pacing: JoinSet<()>,
}

impl Provider {
    /// Sends a hook every `spacing`, without waiting for responses.
    pub(super) fn start(port: u16, secret: &str, spacing: Duration) -> Self {
        let (record, sent) = watch::channel(Vec::new());
        let (secret, current) = watch::channel(secret.to_owned());
        let mut provider = Self { timings: Arc::default(), sent, secret, pacing: JoinSet::new() };
        let shared = (record, Arc::clone(&provider.timings));
        provider.pacing.spawn(async move {
            let mut ticks = interval(spacing);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
            for number in 0..u64::MAX {
                ticks.tick().await;
                let ((record, timings), secret) = (shared.clone(), current.borrow().clone());
                tokio::spawn(async move {
                    let hook = send(port, &secret, number).await;
                    timings.add(hook.ended - hook.began, hook.end);
                    record.send_modify(|all| all.push(hook));
                });
            }
        });
        provider
    }

    pub(super) fn sign_with(&self, secret: &str) {
        self.secret.send_replace(secret.to_owned());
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

async fn send(port: u16, secret: &str, number: u64) -> Sent {
    let began = Instant::now();
    let answer = async { post(&mut Connection::to_port(port).await?, secret, number).await }.await;
    let durability = answer.as_ref().ok().and_then(|(_, headers)| headers.get("ankusa-durability"));
    let is_logged = durability.is_some_and(|value| value == "fsync+log");
    let answer = answer.map(|(answer, _)| answer);
    let (end, ended) = (End::of(&answer), Instant::now());
    let (status, response) = match answer {
        Ok(answer) => (Some(answer.status), String::from_utf8_lossy(&answer.body).into_owned()),
        Err(error) => (None, error.to_string()),
    };
    Sent { number, end, status, is_logged, response, began, ended }
}

pub(super) async fn post(
    connection: &mut Connection,
    secret: &str,
    number: u64,
) -> Result<(Answer, HeaderMap), NoAnswer> {
    let (body, guid) = (body(number), format!("guid-{number}"));
    let signature = format!("sha256={}", hmac_sha256(secret, body.as_bytes()));
    let headers = [
        ("x-github-event", "push"),
        ("x-github-delivery", &guid),
        ("x-hub-signature-256", &signature),
    ];
    connection.exchange(Method::POST, "/webhooks/github", &headers, body.into(), PATIENCE).await
}

pub(super) struct Handler {
    worker: Worker,
    /// The number of intact arrivals of each hook.
    arrivals: watch::Receiver<BTreeMap<u64, u64>>,
    failing: watch::Sender<Range<u64>>,
}

impl Handler {
    pub(super) async fn start() -> Result<Self, CannotInject> {
        let (record, arrivals) = watch::channel(BTreeMap::new());
        let (failing, numbers) = watch::channel(0..0);
        let worker = Worker::scripted(move |_, bytes| {
            let text = String::from_utf8_lossy(bytes);
            let number = text.rsplit(' ').next().and_then(|digits| digits.parse().ok());
            if let Some(number) = number.filter(|number| body(*number) == text) {
                if numbers.borrow().contains(&number) {
                    return StatusCode::INTERNAL_SERVER_ERROR;
                }
                record.send_modify(|all| *all.entry(number).or_default() += 1);
            }
            StatusCode::OK
        });
        Ok(Self { worker: worker.await?, arrivals, failing })
    }

    /// Responds with 500 to exactly these hooks. Such an attempt is not an arrival.
    pub(super) fn fail(&self, numbers: Range<u64>) {
        self.failing.send_replace(numbers);
    }

    pub(super) fn heal(&self) {
        self.fail(0..0);
    }

    pub(super) fn url(&self) -> String {
        self.worker.url()
    }

    pub(super) fn times(&self, number: u64) -> u64 {
        self.arrivals.borrow().get(&number).copied().unwrap_or(0)
    }
}
