//! Opens thousands of hostile connections alongside legitimate traffic: silent ones, heads and bodies sent one byte at a
//! time, and ones that go idle after the first response. Each reconnects as soon as it is closed.
//!
//! Latency is not measured. Every legitimate request must be accepted, the node's memory must stay within a
//! per-connection budget, every hostile connection must eventually be closed, and no hostile request may be stored.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::harness::drill::{CannotInject, DrillOptions, Report};
use crate::harness::load::PREFIX;
use crate::harness::node::Node;
use crate::harness::scratch::Scratch;
use crate::harness::stage::{Stage, on_a_runtime};
use crate::harness::usage::{RSS, memory_bytes};

/// Default number of rounds.
const ROUNDS: u64 = 1;

/// Number of hostile connections, divided among four kinds.
const CROWD: usize = 5_000;

/// Number of legitimate clients.
const CLIENTS: usize = 16;

/// Legitimate hooks that must be accepted while all hostile connections are open.
const GOOD_HOOKS: usize = 300;

/// File descriptors that each side needs in addition to the hostile connections.
const OTHER_FILES: usize = 2_048;

/// The node's timeouts for idle and slow connections, in milliseconds.
const PATIENCE_MS: u64 = 3_000;

/// Interval between the bytes of a slow request.
const BYTE_EVERY: Duration = Duration::from_millis(400);

/// Timeouts that only detect hangs.
const ALL_THERE_WITHIN: Duration = Duration::from_secs(120);
const ACCEPTED_WITHIN: Duration = Duration::from_secs(120);
const CLOSED_WITHIN: Duration = Duration::from_secs(120);

/// Memory budget per hostile connection: buffers, timers and state.
const CONNECTION_BYTES: u64 = 64 << 10;

/// Additional memory growth allowed for the legitimate traffic.
const OWN_GROWTH_BYTES: u64 = 256 << 20;

/// The behaviour of a hostile connection.
#[derive(Clone, Copy)]
enum Kind {
    Silent,
    Head,
    Body,
    KeptAlive,
}

const KINDS: [Kind; 4] = [Kind::Silent, Kind::Head, Kind::Body, Kind::KeptAlive];

/// Shared state of the hostile connections.
#[derive(Default)]
struct Crowd {
    goes_home: AtomicBool,
    open: AtomicUsize,
    closed: AtomicUsize,
}

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    // This process also needs a file descriptor for each connection.
    let files = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: files.maximum, maximum: files.maximum });
    let allowed = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    if usize::try_from(allowed).is_ok_and(|allowed| allowed < CROWD + OTHER_FILES) {
        return Err(CannotInject(format!(
            "open {CROWD} connections with {allowed} descriptors: raise the limit (ulimit -n)"
        )));
    }
    on_a_runtime(async {
        let mut stage = Stage::plain("hostile", options, Scratch::on_disk()?).await?;
        stage.setup = stage.setup.clone().with_config(&config())?;
        let Some(node) = stage.start("the start").await? else { return Ok(stage.conclude(0)) };
        let mut rounds = 0;
        while stage.goes_on(rounds, ROUNDS) && stage.report.violations_total == 0 {
            rounds += 1;
            one(&mut stage, &node).await?;
        }
        stage.drain_and_judge(&node, "after the crowd").await?;
        stage.stop(node, "after the crowd").await?;
        Ok(stage.conclude(rounds))
    })
}

fn config() -> Value {
    json!({
        "log": {"level": "warning"},
        "http": {
            "max_connections": CROWD + CLIENTS,
            "header_timeout_ms": PATIENCE_MS,
            "idle_timeout_ms": PATIENCE_MS,
            "body_timeout_ms": PATIENCE_MS,
        },
        // Generous deadlines, so that a busy machine does not cause rejections.
        "batcher": {"stall_ms": 60_000, "start_deadline_ms": 60_000},
    })
}

async fn one(stage: &mut Stage, node: &Node) -> Result<(), CannotInject> {
    let load = stage.load(CLIENTS);
    stage.acks(Instant::now(), CLIENTS, ACCEPTED_WITHIN).await;
    let before = memory_bytes(node, RSS)?;
    let crowd = Arc::new(Crowd::default());
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, stage.setup.http_port()));
    let mut members = JoinSet::new();
    for kind in KINDS.into_iter().cycle().take(CROWD) {
        members.spawn(member(Arc::clone(&crowd), address, kind));
    }
    let all_there = async {
        while crowd.open.load(Ordering::Relaxed) < CROWD * 9 / 10 {
            sleep(Duration::from_millis(20)).await;
        }
    };
    if timeout(ALL_THERE_WITHIN, all_there).await.is_err() {
        let open = crowd.open.load(Ordering::Relaxed);
        stage.report.violated_by(format!("the crowd cannot be there: {open} of {CROWD}"));
    }
    let came = Instant::now();
    if !stage.acks(came, GOOD_HOOKS, ACCEPTED_WITHIN).await {
        let acked = stage.since(came).acked();
        stage.report.violated_by(format!("{acked} hooks were accepted beside the crowd"));
    }
    let grown = memory_bytes(node, RSS)?.saturating_sub(before);
    crowd.goes_home.store(true, Ordering::Relaxed);
    let home = async { while members.join_next().await.is_some() {} };
    if timeout(CLOSED_WITHIN, home).await.is_err() {
        let open = crowd.open.load(Ordering::Relaxed);
        stage.report.violated_by(format!("{open} of the crowd were never closed"));
    }
    load.stop().await;
    let span = stage.since(came);
    let harmed = span.refused + span.closed + span.left_waiting;
    if harmed > 0 {
        stage.report.violated_by(format!(
            "{harmed} good requests were refused, closed or left waiting beside the crowd"
        ));
    }
    let bound = CONNECTION_BYTES * u64::try_from(CROWD).unwrap_or(u64::MAX) + OWN_GROWTH_BYTES;
    if grown > bound {
        stage.report.violated_by(format!("the node grew by {grown} bytes, {bound} are in order"));
    }
    stage.report.count("crowd", CROWD);
    stage.report.count("crowd_closed", crowd.closed.load(Ordering::Relaxed));
    stage.report.count("acked_beside_the_crowd", span.acked());
    stage.report.count("grown_bytes", grown);
    Ok(())
}

/// Runs one hostile client: connects, holds the connection until it is closed, and reconnects.
async fn member(crowd: Arc<Crowd>, address: SocketAddr, kind: Kind) {
    while !crowd.goes_home.load(Ordering::Relaxed) {
        // Connecting can fail while the kernel's accept queue is full.
        let Ok(mut stream) = TcpStream::connect(address).await else {
            sleep(BYTE_EVERY).await;
            continue;
        };
        crowd.open.fetch_add(1, Ordering::Relaxed);
        hold_on(&mut stream, kind).await;
        crowd.open.fetch_sub(1, Ordering::Relaxed);
        crowd.closed.fetch_add(1, Ordering::Relaxed);
    }
}

/// Holds the connection until the node closes it.
async fn hold_on(stream: &mut TcpStream, kind: Kind) {
    let begin = match kind {
        Kind::Silent | Kind::Head => String::new(),
        Kind::Body => {
            format!(
                "POST {PREFIX}/alpha HTTP/1.1\r\nhost: localhost\r\ncontent-length: 4000\r\n\r\n"
            )
        }
        Kind::KeptAlive => "GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n".to_owned(),
    };
    if stream.write_all(begin.as_bytes()).await.is_err() {
        return;
    }
    let mut answer = [0; 512];
    loop {
        let drips = matches!(kind, Kind::Head | Kind::Body);
        if drips && stream.write_all(b"P").await.is_err() {
            return;
        }
        let wait = if drips { BYTE_EVERY } else { CLOSED_WITHIN };
        // The node may send a response before it closes the connection.
        if let Ok(Ok(0) | Err(_)) = timeout(wait, stream.read(&mut answer)).await {
            return;
        }
    }
}
