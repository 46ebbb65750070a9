//! Pull consumers that crash, stall past their leases and delete late.
//!
//! The journal gets a rejected attempt for each receive, and an accepted one just before the first delete that follows it.
//! The checks for an HTTP sink therefore apply: a hook must be stored until it is deleted, and the next hook of its lane must
//! not be received before that.
//!
//! One task plays all consumers of a queue. With several, a response could be recorded after a later one, which would look
//! like a lane out of order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ankusa_drills_check::Digest;
use ankusa_drills_replay::Rng;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::drill::{CannotInject, OrCannot, Report};
use super::journal::Journal;
use super::plan::{LANE_HEADER, SOURCES};
use super::ports;
use super::sqs::{self, Client, Failure, SINK};

/// The length of a lease.
const LEASE_MS: u64 = 150;

/// A stall ends at most this long after the lease, so some end before the message is received again and some after.
const OVERRUN_MS: u64 = 150;

/// A consumer crashes with one message in this many, and deletes another one late. It also stalls after one response in this
/// many.
const FAULT_ONE_IN: u64 = 16;

/// Receipts per request.
const DELETES: usize = 100;

const RECONNECT: Duration = Duration::from_millis(5);

type Counts = BTreeMap<&'static str, u64>;

/// The consumers of two of the load's sources: one with lanes, and one with duplicates and many tenants.
pub(crate) struct Consumers {
    port: u16,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<Result<Counts, String>>,
}

impl Consumers {
    /// Starts consumers that poll until [`Self::stop`], across restarts of the node.
    pub(crate) fn start(seed: u64, journal: &Arc<Journal>) -> Result<Self, CannotInject> {
        let [port] = ports::free()?;
        let [_, ordered, unordered] = SOURCES;
        let (stop, mut tasks) = (Arc::<AtomicBool>::default(), JoinSet::new());
        for (source, seed) in [(ordered.id, !seed), (unordered.id, seed.rotate_left(13))] {
            let consumer = Consumer {
                client: Client::new(port, source),
                journal: Arc::clone(journal),
                rng: Rng::new(seed),
                unhandled: BTreeSet::new(),
                deletes: Vec::new(),
                counts: Counts::new(),
            };
            tasks.spawn(consumer.run(Arc::clone(&stop)));
        }
        Ok(Self { port, stop, tasks })
    }

    /// Returns the patch that replaces the sinks of both sources.
    pub(crate) fn config(&self) -> Value {
        let source = |ordered: Value| {
            let sink = json!({"type": "pull", "name": SINK, "visibility_timeout_ms": LEASE_MS, "ordered": ordered});
            json!({"sinks": [sink]})
        };
        let [_, ordered, unordered] = SOURCES;
        json!({
            "pull": sqs::section(self.port),
            "sources": {
                ordered.id: source(json!({"by": {"header": LANE_HEADER}})),
                unordered.id: source(json!(false)),
            },
        })
    }

    /// Stops the consumers and reports their counts. An error response other than a 5xx is a violation.
    pub(crate) async fn stop(mut self, report: &mut Report) -> Result<(), CannotInject> {
        self.stop.store(true, Ordering::SeqCst);
        let mut totals = Counts::new();
        while let Some(ended) = self.tasks.join_next().await {
            match ended.or_cannot("run a consumer")? {
                Ok(counts) => {
                    for (name, count) in counts {
                        *totals.entry(name).or_default() += count;
                    }
                }
                Err(error) => report.violated_by(format!("a pull consumer: {error}")),
            }
        }
        for (name, count) in totals {
            report.count(name, count);
        }
        Ok(())
    }
}

/// A delete that the node has not confirmed.
struct Delete {
    due: Instant,
    receipt: String,
    id: String,
    body: Digest,
}

struct Consumer {
    client: Client,
    journal: Arc<Journal>,
    rng: Rng,
    /// The hooks that were received after their last delete. The lane of any other hook may have moved on.
    unhandled: BTreeSet<String>,
    deletes: Vec<Delete>,
    counts: Counts,
}

impl Consumer {
    async fn run(mut self, stop: Arc<AtomicBool>) -> Result<Counts, String> {
        while !stop.load(Ordering::SeqCst) {
            let result = match self.receive().await {
                Ok(()) => self.delete().await,
                Err(failure) => Err(failure),
            };
            match result {
                Ok(()) => {}
                Err(Failure::Unavailable(_)) => sleep(RECONNECT).await,
                Err(Failure::Permanent(error)) => return Err(error),
            }
        }
        Ok(self.counts)
    }

    async fn receive(&mut self) -> Result<(), Failure> {
        let messages = self.client.receive(1).await?;
        let stalls = !messages.is_empty() && self.rng.below(FAULT_ONE_IN) == 0;
        for message in messages {
            let (id, body) = message.hook()?;
            let body = Digest::of(&body);
            self.journal.seen(&id, body, |_| false);
            self.unhandled.insert(id.clone());
            self.count("pull_received");
            let delay = match self.rng.below(FAULT_ONE_IN) {
                0 => {
                    self.count("pull_crashes");
                    self.client.disconnect();
                    continue;
                }
                1 => {
                    self.count("pull_late_deletes");
                    self.past_the_lease()
                }
                _ => Duration::ZERO,
            };
            let (due, receipt) = (Instant::now() + delay, message.receipt_handle);
            self.deletes.push(Delete { due, receipt, id, body });
        }
        if stalls {
            self.count("pull_stalls");
            sleep(self.past_the_lease()).await;
        }
        Ok(())
    }

    /// Sends the deletes that are due. Unconfirmed ones are kept, so their receipts are also used after a restart.
    async fn delete(&mut self) -> Result<(), Failure> {
        let now = Instant::now();
        self.deletes.sort_by_key(|delete| delete.due);
        let mut receipts = Vec::new();
        for delete in self.deletes.iter().take_while(|delete| delete.due <= now).take(DELETES) {
            if self.unhandled.remove(&delete.id) {
                self.journal.seen(&delete.id, delete.body, |_| true);
            }
            receipts.push(delete.receipt.clone());
        }
        self.client.delete(&receipts).await?;
        self.deletes.drain(..receipts.len());
        Ok(())
    }

    fn past_the_lease(&mut self) -> Duration {
        Duration::from_millis(LEASE_MS + self.rng.below(OVERRUN_MS))
    }

    fn count(&mut self, name: &'static str) {
        *self.counts.entry(name).or_default() += 1;
    }
}
