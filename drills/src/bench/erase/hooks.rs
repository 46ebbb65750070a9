//! `bench erase-hooks`: the cost of erasing a few hooks among many, and the acks meanwhile.
//!
//! It is the worst case: the sink is paused, so the store has every hook too, and the erased hooks are spread over all segments.

use std::cell::Cell;
use std::fs;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{ERASED_WITHIN, ask, peak_mib, wait_until_parked};
use crate::bench::clients::{self, Pace, Plan, on_this_thread};
use crate::bench::meanwhile::{
    ACKS_PER_SECOND, CONNECTIONS, Measured, SECONDS, paced_load, under_load,
};
use crate::bench::protocol::Protocol;
use crate::bench::requests::{BODY_BYTES, Requests, SOURCE};
use crate::bench::{Bar, BenchOptions, BenchReport, Side, machine};
use crate::harness::archive::routes::job;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::load::SECRET;
use crate::harness::node::{Node, NodeSetup};

const HOOKS: u64 = 1_000_000;
const ERASED_HOOKS: u128 = 100;

const POLL: Duration = Duration::from_millis(100);

pub(in crate::bench) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-erase-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let mut report = BenchReport {
        bench: "erase-hooks",
        bars: Vec::new(),
        lines: machine::describe(&directory)?,
    };

    let data_dir = directory.join("data");
    let setup = NodeSetup::new(&directory, &data_dir, "http://127.0.0.1:9/")?.with_config(&json!({
        "node": {"roles": ["edge", "dispatch", "storage"]},
        "log": {"level": "warning"},
        "sources": {SOURCE: {"verify": {"type": "github", "secret": SECRET}, "sinks": [{"type": "log"}]}},
    }))?;
    on_this_thread(async {
        let node = setup.start().await.or_cannot("start the node")?;
        ask(&node, Method::POST, &format!("/v1/sinks/pause?source_id={SOURCE}")).await?;
        let hooks = options.rows.unwrap_or(HOOKS);
        let ids = fill(&node, setup.http_port(), hooks).await?;

        // A new process has no peak of memory from the fill.
        node.stop_cleanly().await?;
        let node = setup.start().await.or_cannot("start the node again")?;
        wait_until_parked(&node).await?;
        report.lines.push(format!("{} hooks among {hooks} of 1 KiB", ids.len()));
        measure(&node, setup.http_port(), &data_dir, &ids, options, &mut report).await
    })?;
    Ok(report)
}

/// Stores and archives the hooks, and returns the ids of some that are evenly spread among them.
async fn fill(node: &Node, port: u16, hooks: u64) -> Result<Vec<Value>, CannotInject> {
    let now_ms = || SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
    let began_ms = now_ms();
    let requests = Rc::new(Requests::of(Protocol::Webhook, BODY_BYTES, hooks * BODY_BYTES as u64));
    let plan = Plan {
        port,
        connections: CONNECTIONS,
        pace: Pace::Closed,
        warm_up: Duration::ZERO,
        measured: ERASED_WITHIN,
    };
    clients::drive(plan, &requests, || Ok(Duration::ZERO), async || Ok(())).await?;
    let lasted_ms = now_ms() - began_ms;
    job(node, "flush").await?.or_cannot("flush the archive")?;

    let mut ids = Vec::new();
    for part in 1..=ERASED_HOOKS {
        let until_ms = began_ms + lasted_ms * part / ERASED_HOOKS;
        let page = ask(node, Method::GET, &format!("/v1/history?limit=1&until={until_ms}")).await?;
        ids.extend(page.pointer("/hooks/0/id").cloned());
    }
    ids.dedup();
    Ok(ids)
}

fn mib_below(directory: &Path) -> f64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(metadata) if metadata.is_dir() => mib_below(&entry.path()),
        Ok(metadata) => metadata.len() as f64 / f64::from(1 << 20),
        Err(_) => 0.0,
    };
    fs::read_dir(directory).into_iter().flatten().flatten().map(size).sum()
}

/// Erases the hooks, and returns the time that it took. Calls `sample` while it waits.
async fn erase(node: &Node, ids: &[Value], sample: impl Fn()) -> Result<Duration, CannotInject> {
    let started = Instant::now();
    let answer =
        node.post("/v1/erases", &json!({"ids": ids})).await.or_cannot("begin the erase")?;
    let begun: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let id = begun["erase"]["id"].as_str().ok_or(&begun).or_cannot("begin the erase")?;

    loop {
        sample();
        let status = ask(node, Method::GET, &format!("/v1/erases/{id}")).await?;
        if status["state"] == "done" {
            return Ok(started.elapsed());
        }
        if started.elapsed() > ERASED_WITHIN {
            return Err(CannotInject(format!("cannot finish the erase: {status}")));
        }
        sleep(POLL).await;
    }
}

async fn measure(
    node: &Node,
    port: u16,
    data_dir: &Path,
    ids: &[Value],
    options: &BenchOptions,
    report: &mut BenchReport,
) -> Result<(), CannotInject> {
    let requests = Rc::new(Requests::new());
    let load = async |measured| paced_load(port, &requests, options, measured).await;
    let without = load(Duration::from_secs(options.seconds.unwrap_or(SECONDS).max(1))).await?;

    let (memory_before_mib, disk_before_mib) = (peak_mib(node)?, mib_below(data_dir));
    let disk_peak_mib = Cell::new(disk_before_mib);
    let sample = || disk_peak_mib.update(|peak| peak.max(mib_below(data_dir)));
    let Measured { seconds, during, refused } = under_load(erase(node, ids, sample), load).await?;

    let (p99_without, p99) = (without.latency.percentile_ms(99), during.percentile_ms(99));
    report.lines.extend([
        format!("erased in {seconds:.1} s"),
        format!("peak resident memory: {memory_before_mib:.0} MiB before the erase, {:.0} MiB after it", peak_mib(node)?),
        format!("data directory with the archive: {disk_before_mib:.0} MiB before the erase, at most {:.0} MiB during it", disk_peak_mib.get()),
        format!("{ACKS_PER_SECOND} hooks per second: ack p99 {p99_without:.1} ms before, {p99:.1} ms during the erase ({} acks)", during.count()),
    ]);
    report.bars.extend([
        Bar::new("erase_seconds", seconds, Side::AtMost, 60.0),
        Bar::new("ack_p99_ms", p99, Side::AtMost, 50.0),
        Bar::new("rejected", refused as f64, Side::AtMost, 0.0),
    ]);
    Ok(())
}
