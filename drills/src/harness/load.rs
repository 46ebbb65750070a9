//! The clients: keep-alive connections that send the requests of a [`LoadPlan`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use ankusa_drills_check::{Digest, Outcome};
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use hyper::{Method, StatusCode};
use serde::Deserialize;
use sha2::Sha256;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::harness::http::{Answer, Connection, NoAnswer};
use crate::harness::journal::Journal;
use crate::harness::timings::{End, millis};

pub use super::plan::{
    CROWDED, HOLDING, KEY_HEADER, LANE_HEADER, LoadPlan, ORDERED_SOURCE, PREFIX, SOURCES,
    SourcePlan,
};

/// The secret with which every source verifies GitHub-style signatures.
pub const SECRET: &str = "a secret known to every client of a drill";

/// Response timeout. A working node always responds sooner.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// Delay before reconnecting to a node that is down.
const RECONNECT: Duration = Duration::from_millis(5);

/// Delay after a rejection. A provider would wait longer, but without any delay a client would use up the whole plan on
/// rejections.
const AFTER_REFUSAL: Duration = Duration::from_millis(20);

/// Running clients.
pub struct Load {
    clients: JoinSet<()>,
    stop: Arc<AtomicBool>,
    pace_ms: Arc<AtomicU64>,
}

impl Load {
    /// Starts `clients` keep-alive clients that post requests from number `next` until it reaches `end` or they are
    /// stopped. Every outcome is recorded in the journal.
    #[must_use]
    pub fn start(
        clients: usize,
        port: u16,
        plan: LoadPlan,
        next: &Arc<AtomicU64>,
        end: u64,
        journal: &Arc<Journal>,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let pace_ms = Arc::<AtomicU64>::default();
        let mut running = JoinSet::new();
        for _ in 0..clients {
            let client = Client {
                port,
                plan,
                next: Arc::clone(next),
                end,
                journal: Arc::clone(journal),
                stop: Arc::clone(&stop),
                pace_ms: Arc::clone(&pace_ms),
            };
            running.spawn(client.run());
        }
        Self { clients: running, stop, pace_ms }
    }

    /// Makes each client wait this long after every response.
    #[must_use]
    pub fn paced(self, delay: Duration) -> Self {
        self.pace_ms.store(millis(delay), Ordering::SeqCst);
        self
    }

    /// Stops each client after its current request.
    pub async fn stop(self) {
        self.stop.store(true, Ordering::SeqCst);
        self.finish().await;
    }

    /// Waits for the last request to finish.
    ///
    /// # Panics
    /// The node has accepted no connection for [`PATIENCE`]. The drill's report then has the node's exit status and log.
    pub async fn finish(mut self) {
        // A client that has panicked must fail the drill.
        while let Some(ended) = self.clients.join_next().await {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

struct Client {
    port: u16,
    plan: LoadPlan,
    next: Arc<AtomicU64>,
    end: u64,
    journal: Arc<Journal>,
    stop: Arc<AtomicBool>,
    pace_ms: Arc<AtomicU64>,
}

impl Client {
    async fn run(self) {
        let mut kept: Option<Connection> = None;
        let mut unreachable_since = None;
        while !self.stop.load(Ordering::SeqCst) {
            // Connect before taking a number, so that the journal has no request that was never sent.
            let connected = match kept.take() {
                Some(connection) => Ok(connection),
                None => Connection::to_port(self.port).await,
            };
            let Ok(mut connection) = connected else {
                // A drill stops an endless load itself, but waits for any other, and would not notice that the node has died.
                let outage = unreachable_since.get_or_insert_with(Instant::now).elapsed();
                assert!(
                    self.end == u64::MAX || outage < PATIENCE,
                    "the node has accepted no connection for {PATIENCE:?}"
                );
                sleep(RECONNECT).await;
                continue;
            };
            unreachable_since = None;

            let number = self.next.fetch_add(1, Ordering::SeqCst);
            if number >= self.end {
                return;
            }
            self.journal.sending(number);
            let sent = Instant::now();
            let answer = self.post(&mut connection, number).await;
            if matches!(answer, Err(NoAnswer::NotSent(_))) {
                self.journal.not_sent(number);
                continue;
            }
            self.journal.timings().add(sent.elapsed(), End::of(&answer));
            if is_duplicate(&answer) {
                self.journal.repeats(number);
            }
            if answer.is_ok() {
                kept = Some(connection);
            }
            let outcome = outcome(answer);
            let refused = outcome == Outcome::Refused;
            self.journal.answered(number, outcome);
            if refused {
                sleep(AFTER_REFUSAL).await;
            } else if let pace_ms @ 1.. = self.pace_ms.load(Ordering::SeqCst) {
                sleep(Duration::from_millis(pace_ms)).await;
            }
        }
    }

    async fn post(&self, connection: &mut Connection, number: u64) -> Result<Answer, NoAnswer> {
        let body = self.plan.body(number);
        let path = self.plan.path(number);
        let signature = if self.plan.is_forged(number) { sign(b"") } else { sign(&body) };
        let headers = [
            (KEY_HEADER, self.plan.event(number).to_string()),
            ("x-hub-signature-256", signature),
            (LANE_HEADER, self.plan.lane(number).to_string()),
        ];
        let headers: Vec<(&str, &str)> =
            headers.iter().map(|(name, value)| (*name, value.as_str())).collect();
        connection.send(Method::POST, &path, &headers, Bytes::from(body), PATIENCE).await
    }
}

/// Returns `sha256=` followed by the HMAC of the body under [`SECRET`].
#[must_use]
pub fn sign(body: &[u8]) -> String {
    format!("sha256={}", hmac_sha256(SECRET, body))
}

/// Returns the HMAC-SHA256 of a message, in lowercase hex.
#[must_use]
pub fn hmac_sha256(key: &str, message: &[u8]) -> String {
    // HMAC accepts a key of any length.
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(key.as_bytes()) else {
        return String::new();
    };
    mac.update(message);
    Digest::from_bytes(mac.finalize().into_bytes().into()).to_string()
}

/// Returns whether the response reports a duplicate.
fn is_duplicate(answer: &Result<Answer, NoAnswer>) -> bool {
    let accepted = answer
        .as_ref()
        .ok()
        .and_then(|Answer { body, .. }| serde_json::from_slice::<serde_json::Value>(body).ok());
    accepted.is_some_and(|accepted| accepted.get("duplicate") == Some(&true.into()))
}

#[derive(Deserialize)]
struct Accepted {
    id: String,
    status: String,
}

/// Classifies a response: 201 is an ack, 202 means quarantined, 502 and 504 are a load balancer's reports of no
/// response, and any other status means that nothing was stored.
pub(crate) fn outcome(answer: Result<Answer, NoAnswer>) -> Outcome {
    let Ok(Answer { status, body }) = answer else { return Outcome::Unknown };
    if matches!(status, StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT) {
        return Outcome::Unknown;
    }
    if status == StatusCode::ACCEPTED {
        return Outcome::Held;
    }
    if status != StatusCode::CREATED {
        return Outcome::Refused;
    }
    match serde_json::from_slice::<Accepted>(&body) {
        Ok(Accepted { id, status }) if status == "accepted" => Outcome::Acked { id },
        // A 201 without a valid body is still an ack. No hook has this id, so the checker reports it as lost.
        _ => Outcome::Acked { id: String::from_utf8_lossy(&body).into_owned() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_acked_held_refused_or_unknown() {
        let answer = |status, body: &'static str| Ok(Answer { status, body: Bytes::from(body) });
        assert_eq!(
            outcome(answer(StatusCode::CREATED, r#"{"id":"x","status":"accepted"}"#)),
            Outcome::Acked { id: "x".into() }
        );
        assert_eq!(outcome(answer(StatusCode::ACCEPTED, "{}")), Outcome::Held);
        assert_eq!(outcome(answer(StatusCode::CREATED, "?")), Outcome::Acked { id: "?".into() });
        assert_eq!(
            outcome(answer(StatusCode::SERVICE_UNAVAILABLE, r#"{"error":"overload"}"#)),
            Outcome::Refused
        );
        assert_eq!(outcome(Err(NoAnswer::TimedOut(PATIENCE))), Outcome::Unknown);
    }

    #[test]
    fn a_body_is_signed_as_github_signs() {
        // Computed with `openssl dgst -sha256 -hmac`.
        assert_eq!(
            sign(b"{}"),
            "sha256=4cceb881015806c7f2a8c999dab1e3da6e86f58f6d026b6d3049d055c15af708"
        );
    }
}
