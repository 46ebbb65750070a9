//! Fills a volume of the minimum size with the node's own backlog, under the default limits, and then starts the sink.
//!
//! The node must reject hooks before a write fails, deliver every acked hook and no rejected one, return their disk space
//! and accept hooks again, all without intervention.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ankusa_drills_check::Outcome;
use ankusa_drills_check::store::Store;
use ankusa_drills_replay::Rng;
use bytes::Bytes;
use futures_util::future::try_join_all;
use hyper::{Method, StatusCode};
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::net::TcpSocket;
use tokio::time::sleep;

use crate::disks::tiny_disk::TinyDisk;
use crate::harness::drill::{CannotInject, OrCannot, Report};
use crate::harness::http::Connection;
use crate::harness::journal::Journal;
use crate::harness::load::{PREFIX, outcome};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::scratch::Scratch;
use crate::harness::stage::AGAIN_WITHIN;
use crate::harness::usage::disk_bytes;
use crate::harness::worker::Worker;

const DISK_MIB: u64 = 256;
const CLIENTS: u64 = 8;

/// The default `http.max_body_bytes`.
const MAX_BODY_BYTES: usize = 8_000_000;

/// The node is full once `/ready` has reported `no_space` for this long. Before that, a flush may still free some space.
const FULL_FOR: Duration = Duration::from_secs(3);

/// The timeout for filling and for draining. It only detects hangs.
const PHASE_WITHIN: Duration = Duration::from_secs(600);

const POLL: Duration = Duration::from_millis(50);

struct Variant {
    name: &'static str,
    /// Each body has one of these sizes.
    body_bytes: &'static [usize],
    /// Whether the archive and backups are on the volume too. The node is then also restarted while it is full.
    shares_volume: bool,
}

const VARIANTS: [Variant; 3] = [
    Variant {
        name: "large hooks",
        body_bytes: &[2_000, 250_000, 250_000, MAX_BODY_BYTES],
        shares_volume: false,
    },
    Variant { name: "archive and backups", body_bytes: &[250_000], shares_volume: true },
    // These bodies are stored in tables, not in blob files, so compactions need space for them.
    Variant { name: "small hooks", body_bytes: &[3_000], shares_volume: false },
];

#[derive(Default)]
pub(super) struct Figures {
    pub(super) acked: usize,
    /// From the end of the drain until the node is ready.
    pub(super) slowest_resume: Duration,
    /// From the end of the drain until the store is within a fifth of the backlog of its empty size.
    pub(super) slowest_reclaim: Duration,
}

/// Ends a round early.
enum Stop {
    Violated(String),
    CannotInject(CannotInject),
}

impl From<CannotInject> for Stop {
    fn from(error: CannotInject) -> Self {
        Self::CannotInject(error)
    }
}

fn ensure(holds: bool, otherwise: &str) -> Result<(), Stop> {
    if holds { Ok(()) } else { Err(Stop::Violated(otherwise.to_owned())) }
}

/// Runs `rounds` rounds, each on a new volume and with the next variant.
pub(super) async fn run(rounds: u64, report: &mut Report) -> Result<Figures, CannotInject> {
    let mut figures = Figures::default();
    for (round, variant) in (0..rounds).zip(VARIANTS.iter().cycle()) {
        let scratch = Scratch::on_disk()?;
        let disk = TinyDisk::mount(&scratch.subdirectory("disk")?, DISK_MIB)?;
        // Bound but not listening: connections are refused, and no other process can take the port.
        let sink = TcpSocket::new_v4().or_cannot("bind the sink")?;
        sink.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).or_cannot("bind the sink")?;
        let url = format!("http://{}/hooks", sink.local_addr().or_cannot("bind the sink")?);
        let setup = NodeSetup::new(scratch.path(), &disk.path().join("data"), &url)?
            .with_config(&config(variant, &url))?;
        let seed = report.seed.wrapping_add(round);
        match fill_and_drain(&setup, variant, sink, seed, &mut figures).await {
            Ok(()) => {}
            Err(Stop::CannotInject(error)) => return Err(error),
            Err(Stop::Violated(finding)) => {
                let (name, log) = (variant.name, setup.log_tail());
                report.violated_by(format!("backlog of {name}: {finding}; the log ends:\n{log}"));
            }
        }
    }
    Ok(figures)
}

fn config(variant: &Variant, sink_url: &str) -> Value {
    let mut config = json!({
        "dispatch": {"retry": {"max_ms": 500, "max_attempts": 100_000}},
        "sources": {"backlog": {"sinks": [{"type": "http", "url": sink_url, "allow_unsigned": true}]}},
    });
    if variant.shares_volume {
        config["archive"] = json!(true);
        config["storage"] = json!({"type": "local", "roll_ms": 1_000});
        config["backup"] = json!({"enabled": true, "interval_ms": 500});
    }
    config
}

async fn fill_and_drain(
    setup: &NodeSetup,
    variant: &Variant,
    sink: TcpSocket,
    seed: u64,
    figures: &mut Figures,
) -> Result<(), Stop> {
    let mut node = setup.start().await.or_cannot("start the node")?;
    let (port, store) = (setup.http_port(), setup.store());
    let empty_bytes = disk_bytes(&store);

    let mut rng = Rng::new(seed);
    let noise: Bytes = (0..MAX_BODY_BYTES / 4).flat_map(|_| rng.draw().to_le_bytes()).collect();
    let clients = (0..CLIENTS).map(|_| fill(&node, port, variant, &noise, Rng::new(rng.draw())));
    let acked: BTreeSet<String> = try_join_all(clients).await?.into_iter().flatten().collect();
    figures.acked += acked.len();
    let backlog_bytes = disk_bytes(&store).saturating_sub(empty_bytes);
    if variant.shares_volume {
        terminate(node).await?;
        node = setup.spawn().or_cannot("start the node")?;
        wait_until("the node serves after a restart", async || node.status().await.is_ok()).await?;
    }

    let journal = Arc::new(Journal::new());
    let listener = sink.listen(1_024).or_cannot("listen as the sink")?;
    let _worker = Worker::on(listener, seed, Arc::clone(&journal), 0..1)?;
    ensure(node.drain(PHASE_WITHIN).await?, "the backlog was not delivered and archived")?;
    let drained = Instant::now();
    let delivered = journal.deliveries().into_iter().filter(|delivery| delivery.accepted);
    let delivered: BTreeSet<String> = delivered.map(|delivery| delivery.id).collect();
    ensure(delivered == acked, "the delivered hooks are not exactly the acked ones")?;

    // No hook is sent meanwhile, so no write can trigger the reclamation.
    let is_ready = async || node.ready().await.is_ok_and(|ready| ready.is_ready());
    wait_until("the node is ready after the drain", is_ready).await?;
    figures.slowest_resume = figures.slowest_resume.max(drained.elapsed());
    let is_reclaimed = async || disk_bytes(&store) <= empty_bytes + backlog_bytes / 5;
    wait_until("the space of the backlog is returned", is_reclaimed).await?;
    figures.slowest_reclaim = figures.slowest_reclaim.max(drained.elapsed());
    // The node deletes history when disk space is short, so an acked hook may lack its summary.
    let summaries = Store::decode(&node.dump().await?).summaries;
    ensure(summaries.keys().all(|id| acked.contains(id)), "a rejected hook has a summary")?;
    let is_acked = async || matches!(post(port, Bytes::from("last")).await, Ok(Some(_)));
    wait_until("a new hook is acked", is_acked).await?;
    if variant.shares_volume {
        let successes = async || {
            let series = node.series().await.ok()?;
            series.sum("ankusa_backup_runs_total", &[("result", "ok")])
        };
        let before = successes().await;
        wait_until("a backup succeeds", async || successes().await > before).await?;
    }
    terminate(node).await
}

/// Posts incompressible hooks until the node is full. Returns the ids of the acked ones.
async fn fill(
    node: &Node,
    port: u16,
    variant: &Variant,
    noise: &Bytes,
    mut rng: Rng,
) -> Result<Vec<String>, Stop> {
    let (began, mut acked) = (Instant::now(), Vec::new());
    let mut connection = Connection::to_port(port).await.or_cannot("connect to the node")?;
    let mut not_full_at = began;
    while not_full_at.elapsed() < FULL_FOR {
        ensure(began.elapsed() < PHASE_WITHIN, "/ready never reported no_space")?;
        let bytes = variant.body_bytes[rng.up_to(variant.body_bytes.len() - 1)];
        let start = rng.up_to(noise.len() - bytes);
        if let Some(id) = post_on(&mut connection, noise.slice(start..start + bytes)).await? {
            acked.push(id);
            not_full_at = Instant::now();
            continue;
        }
        while not_full_at.elapsed() < FULL_FOR {
            sleep(POLL).await;
            if !node.ready().await.is_ok_and(|ready| ready.store_reason() == Some("no_space")) {
                not_full_at = Instant::now();
                break;
            }
        }
        connection = Connection::to_port(port).await.or_cannot("connect to the node")?;
    }
    Ok(acked)
}

async fn post(port: u16, body: Bytes) -> Result<Option<String>, Stop> {
    post_on(&mut Connection::to_port(port).await.or_cannot("connect to the node")?, body).await
}

/// Returns the hook's id, or `None` after a 503. Any other result is a violation.
async fn post_on(connection: &mut Connection, body: Bytes) -> Result<Option<String>, Stop> {
    let path = format!("{PREFIX}/backlog");
    let response = connection.send(Method::POST, &path, &[], body, AGAIN_WITHIN).await;
    let response = response.map_err(|error| Stop::Violated(format!("no response: {error}")))?;
    let status = response.status;
    if let Outcome::Acked { id } = outcome(Ok(response)) {
        return Ok(Some(id));
    }
    ensure(status == StatusCode::SERVICE_UNAVAILABLE, &format!("a hook got {status}"))?;
    Ok(None)
}

/// Checks that no failed write has made the store reopen, and that SIGTERM stops the node cleanly.
async fn terminate(mut node: Node) -> Result<(), Stop> {
    let reopens = node.series().await?.sum("ankusa_store_reopen_total", &[]).unwrap_or(0.0);
    ensure(reopens == 0.0, "the store ran out of space and had to be reopened")?;
    node.signal(Signal::TERM)?;
    let status = node.ended(AGAIN_WITHIN).await?;
    ensure(status.is_some_and(|status| status.success()), &format!("SIGTERM ended in {status:?}"))
}

async fn wait_until(what: &str, holds: impl AsyncFn() -> bool) -> Result<(), Stop> {
    let began = Instant::now();
    while !holds().await {
        ensure(began.elapsed() < AGAIN_WITHIN, &format!("timed out waiting until {what}"))?;
        sleep(POLL).await;
    }
    Ok(())
}
