//! Concurrent clients that keep a ledger of every response.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::http::{Client, request};
use super::{Chance, in_time, until};

/// Delay before reconnecting to a node that is down.
const RECONNECT: Duration = Duration::from_millis(10);

/// The result of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// 201, with this id.
    Acked(String),
    /// Another status.
    Refused(u16),
    /// The connection closed without a response.
    Unanswered,
}

#[derive(Default)]
struct Shared {
    stopped: AtomicBool,
    acked: AtomicU64,
    ledger: Mutex<Vec<(Vec<u8>, Outcome)>>,
}

/// A running load generator.
pub struct Load {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

impl Load {
    /// Starts `clients` clients, each with a keep-alive connection and one request in flight at all times. Bodies are
    /// unique and derived from the seed.
    pub fn start(port: u16, target: &'static str, clients: u64, seed: u64) -> Self {
        let shared = Arc::<Shared>::default();
        let mut running = JoinSet::new();
        for client in 0..clients {
            running.spawn(run(port, target, seed, client, Arc::clone(&shared)));
        }
        Self { shared, clients: running }
    }

    /// Waits until the clients have received `count` 201 responses in total.
    pub async fn acked(&self, count: u64) {
        until("enough hooks are acked", async || {
            (self.shared.acked.load(Ordering::SeqCst) >= count).then_some(())
        })
        .await;
    }

    pub fn acked_so_far(&self) -> u64 {
        self.shared.acked.load(Ordering::SeqCst)
    }

    /// Waits until every request in flight has a response or has lost its connection. Returns each body and its outcome.
    pub async fn stop(mut self) -> Vec<(Vec<u8>, Outcome)> {
        self.shared.stopped.store(true, Ordering::SeqCst);
        in_time("the answers to the last hooks", async {
            while let Some(ended) = self.clients.join_next().await {
                ended.unwrap();
            }
        })
        .await;
        std::mem::take(&mut self.shared.ledger.lock().unwrap())
    }
}

async fn run(port: u16, target: &str, seed: u64, number: u64, shared: Arc<Shared>) {
    let mut chance = Chance::of(seed.wrapping_mul(1_000) + number);
    let mut connection = None;
    let mut turn = 0;
    while !shared.stopped.load(Ordering::SeqCst) {
        let Some(client) = &mut connection else {
            match Client::try_tcp(port).await {
                Ok(client) => connection = Some(client),
                Err(_) => sleep(RECONNECT).await,
            }
            continue;
        };
        turn += 1;
        let mut body = format!("{seed}/{number}/{turn}\0").into_bytes();
        let more = usize::try_from(chance.below(2_000)).unwrap();
        body.extend(chance.bytes(more));
        let outcome = match client.ask(&request("POST", target, &[], &body)).await {
            Ok(answer) if answer.status == 201 => {
                shared.acked.fetch_add(1, Ordering::SeqCst);
                Outcome::Acked(answer.id())
            }
            Ok(answer) => {
                if answer.header("connection") == Some("close") {
                    connection = None;
                }
                Outcome::Refused(answer.status)
            }
            Err(_) => {
                connection = None;
                Outcome::Unanswered
            }
        };
        shared.ledger.lock().unwrap().push((body, outcome));
    }
}
