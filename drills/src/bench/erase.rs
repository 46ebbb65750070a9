//! `bench erase`: the time and memory to erase a tenant with a large backlog, and another tenant's acks meanwhile.
//!
//! The node is a real process with every role. The tenant's hooks have many sinks, so that few requests fill the queue.
//! The sinks are paused, so that the rows stay.

pub(super) mod hooks;

use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use hyper::{Method, StatusCode};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::blob::peak;
use super::clients::on_this_thread;
use super::meanwhile::{ACKS_PER_SECOND, Measured, SECONDS, paced_load, under_load};
use super::process::cpu_of;
use super::requests::{Requests, SOURCE, body};
use super::{Bar, BenchOptions, BenchReport, Side, machine};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::load::{PATIENCE, PREFIX, SECRET};
use crate::harness::node::{Node, NodeSetup};

const ROWS: u64 = 1_000_000;

/// Sinks of the tenant's source, and so delivery rows per hook.
const SINKS: u64 = 10;

const FILL_CONNECTIONS: u64 = 64;

const ERASED_WITHIN: Duration = Duration::from_mins(30);

const TENANT: &str = "leaving";

pub(super) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-erase-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let mut report =
        BenchReport { bench: "erase", bars: Vec::new(), lines: machine::describe(&directory)? };
    let hooks = options.rows.unwrap_or(ROWS).div_ceil(SINKS);
    on_this_thread(async {
        let setup = setup(&directory)?;
        let node = setup.start().await.or_cannot("start the node")?;
        let source = json!({
            "name": "orders",
            "dedupe": {"header": "x-event"},
            "sinks": (0..SINKS).map(|_| json!({"type": "log"})).collect::<Value>(),
        });
        let created = node.post(&format!("/v1/tenants/{TENANT}/sources"), &source).await;
        created.or_cannot("create the tenant's source")?;
        ask(&node, Method::POST, &format!("/v1/sinks/pause?source_id={TENANT}.orders")).await?;
        fill(setup.http_port(), hooks).await?;
        wait_until_parked(&node).await?;
        measure(&node, setup.http_port(), options, hooks, &mut report).await
    })?;
    Ok(report)
}

/// A node that records archive obligations, but writes no segments.
fn setup(directory: &Path) -> Result<NodeSetup, CannotInject> {
    let config = json!({
        "node": {"roles": ["edge", "dispatch", "storage"]},
        "source_store": {"type": "persistent"},
        "log": {"level": "warning"},
        "storage": {"interval_ms": 0},
        "sources": {
            SOURCE: {
                "verify": {"type": "github", "secret": SECRET},
                "dedupe": "github",
                "sinks": [{"type": "log"}],
            },
        },
    });
    NodeSetup::new(directory, &directory.join("data"), "http://127.0.0.1:9/")?
        .without_history()?
        .with_config(&config)
}

async fn fill(port: u16, hooks: u64) -> Result<(), CannotInject> {
    let mut clients = JoinSet::new();
    for first in 0..FILL_CONNECTIONS {
        clients.spawn_local(async move {
            let mut connection = Connection::to_port(port).await.or_cannot("connect")?;
            let path = format!("{PREFIX}/{TENANT}.orders");
            for number in (0..).map(|n| first + n * FILL_CONNECTIONS).take_while(|n| *n < hooks) {
                let (event, body) = (number.to_string(), body(number).into());
                let headers = [("x-event", event.as_str())];
                let answer = connection.send(Method::POST, &path, &headers, body, PATIENCE).await;
                let status = answer.or_cannot("send a hook")?.status;
                if status != StatusCode::CREATED {
                    return Err(CannotInject(format!("cannot fill the queue: status {status}")));
                }
            }
            Ok(())
        });
    }
    clients.join_all().await.into_iter().collect()
}

async fn ask(node: &Node, method: Method, path: &str) -> Result<Value, CannotInject> {
    let answer = node.control(method, path).await.or_cannot(format_args!("request {path}"))?;
    let text = String::from_utf8_lossy(&answer.body);
    if !answer.status.is_success() {
        return Err(CannotInject(format!("cannot request {path}: {text}")));
    }
    serde_json::from_str(&text).or_cannot(format_args!("read the response to {path}"))
}

/// Waits until dispatch has parked every row of the paused sinks, so that the baseline is that of an idle node.
async fn wait_until_parked(node: &Node) -> Result<(), CannotInject> {
    let (started, pid) = (Instant::now(), node.pid()?.as_raw_nonzero().to_string());
    while started.elapsed() < ERASED_WITHIN {
        let (before, interval) = (cpu_of(&pid).unwrap_or_default(), Duration::from_secs(1));
        sleep(interval).await;
        if cpu_of(&pid).unwrap_or_default() < before + interval / 5 {
            return Ok(());
        }
    }
    Err(CannotInject("cannot measure: the node stays busy after the fill".to_owned()))
}

/// Erases the tenant, and returns the time that it took.
async fn erase(node: &Node) -> Result<Duration, CannotInject> {
    let (started, path) = (Instant::now(), format!("/v1/tenants/{TENANT}"));
    let mut status = ask(node, Method::DELETE, &format!("{path}?confirm={TENANT}")).await?;
    while status["state"] != "erased" {
        if started.elapsed() > ERASED_WITHIN {
            return Err(CannotInject(format!("cannot finish the erase: {status}")));
        }
        sleep(Duration::from_millis(20)).await;
        status = ask(node, Method::GET, &format!("{path}/erase")).await?;
    }
    Ok(started.elapsed())
}

fn peak_mib(node: &Node) -> Result<f64, CannotInject> {
    Ok(peak::of(node.pid()?.as_raw_nonzero()).map_or(f64::NAN, |kib| kib / 1_024.0))
}

async fn measure(
    node: &Node,
    port: u16,
    options: &BenchOptions,
    hooks: u64,
    report: &mut BenchReport,
) -> Result<(), CannotInject> {
    let requests = Rc::new(Requests::new());
    let load = async |measured| paced_load(port, &requests, options, measured).await;
    let without = load(Duration::from_secs(options.seconds.unwrap_or(SECONDS).max(1))).await?;
    let queue = ask(node, Method::GET, &format!("/v1/tenants/{TENANT}/queue")).await?;
    let rows: u64 =
        ["pending", "scheduled", "dead"].iter().filter_map(|it| queue[it].as_u64()).sum();
    let before_mib = peak_mib(node)?;
    let Measured { seconds, during, refused } = under_load(erase(node), load).await?;
    let after_mib = peak_mib(node)?;
    let (p99_without, p99) = (without.latency.percentile_ms(99), during.percentile_ms(99));
    report.lines.extend([
        format!("erased {rows} delivery rows, and {hooks} hooks of 1 KiB with their archive obligations and dedupe keys, in {seconds:.1} s"),
        format!("peak resident memory: {before_mib:.0} MiB before the erase, {after_mib:.0} MiB after it"),
        format!("another tenant at {ACKS_PER_SECOND} hooks per second: ack p99 {p99_without:.1} ms before, {p99:.1} ms during the erase ({} acks)", during.count()),
    ]);
    report.bars.extend([
        Bar::new("erased_rows_per_second", rows as f64 / seconds, Side::AtLeast, 20_000.0),
        Bar::new("peak_memory_growth_mib", after_mib - before_mib, Side::AtMost, 256.0),
        Bar::new("other_tenant_ack_p99_ms", p99, Side::AtMost, 50.0),
        Bar::new("other_tenant_rejected", refused as f64, Side::AtMost, 0.0),
    ]);
    Ok(())
}
