//! `bench growth`: the cost of runtime sources and archive segments at two sizes, one ten times the other. The cost is the
//! node's CPU time, because the disk's fsync dominates the elapsed time.

use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use hyper::Method;
use serde_json::{Value, json};

use super::clients::on_this_thread;
use super::ingest::round::Fresh;
use super::node::Node;
use super::{Bar, BenchOptions, BenchReport, Side, machine};
use crate::harness::archive;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::load::{PATIENCE, PREFIX};

/// The larger size, and the ratio of the two.
const SIZE: u32 = 10_000;
const GROWTH: u32 = 10;

/// The highest ratios of the cost to reach a size, and of the cost of one operation at that size.
const TOTAL_BAR: f64 = 12.0;
const SINGLE_BAR: f64 = 3.0;

/// The operations that are averaged at each size. CPU time has a resolution of 10 ms.
const SAMPLES: u32 = 500;

const SOURCE: &str = r#"{"name":"orders","sinks":[{"type":"log"}]}"#;

/// The costs at one size, in milliseconds of CPU time.
#[derive(Clone, Copy, Default)]
struct Cost {
    total_ms: f64,
    single_ms: f64,
}

pub(super) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-growth-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let large = options.rows.map_or(Ok(SIZE), u32::try_from).or_cannot("use --rows")?.max(GROWTH);
    let steps = [0..large / GROWTH, large / GROWTH..large];
    let mut report =
        BenchReport { bench: "growth", bars: Vec::new(), lines: machine::describe(&directory)? };
    for (things, operation, costs) in [
        ("sources", "change", sources(&directory, &steps)?),
        ("segments", "fetch", segments(&directory, &steps)?),
    ] {
        for (step, Cost { total_ms, single_ms }) in steps.iter().zip(costs) {
            report.lines.push(format!(
                "{} {things}: {total_ms:.0} ms of CPU in total, {single_ms:.2} ms per {operation}",
                step.end
            ));
        }
        let [small, large] = costs;
        let (total, single) = (large.total_ms / small.total_ms, large.single_ms / small.single_ms);
        report.bars.extend([
            Bar::new(format!("{things}_large_over_small"), total, Side::AtMost, TOTAL_BAR),
            Bar::new(format!("{operation}_large_over_small"), single, Side::AtMost, SINGLE_BAR),
        ]);
    }
    Ok(report)
}

/// Creates one source per tenant. At each size it replaces, deletes and recreates some.
fn sources(directory: &Path, steps: &[Range<u32>; 2]) -> Result<[Cost; 2], CannotInject> {
    let directory = Fresh::below(directory, "sources")?;
    let store = json!({"type": "persistent", "max_sources": steps[1].end});
    let settings = json!({"log": {"level": "warning"}, "source_store": store});
    let node = Node::start_with(&directory.0, None, settings)?;
    let path = |number: u32| format!("/v1/tenants/customer-{number}/sources");
    on_this_thread(async {
        let (mut costs, mut total_ms) = ([Cost::default(); 2], 0.0);
        for (step, cost) in steps.iter().zip(&mut costs) {
            let (mut link, before_ms) = (control(&node).await?, cpu_ms(&node)?);
            for number in step.clone() {
                send(&mut link, Method::POST, &path(number), SOURCE).await?;
            }
            let created_ms = cpu_ms(&node)?;
            for number in spread(step.end) {
                let one = format!("{}/orders", path(number));
                send(&mut link, Method::PUT, &one, SOURCE).await?;
                send(&mut link, Method::DELETE, &one, "").await?;
                send(&mut link, Method::POST, &path(number), SOURCE).await?;
            }
            total_ms += created_ms - before_ms;
            let single_ms = (cpu_ms(&node)? - created_ms) / f64::from(3 * SAMPLES);
            *cost = Cost { total_ms, single_ms };
        }
        Ok(costs)
    })
}

/// Archives one hook per segment in a local directory. At each size another node fetches some.
fn segments(directory: &Path, steps: &[Range<u32>; 2]) -> Result<[Cost; 2], CannotInject> {
    let (bucket, a, b) = (
        Fresh::below(directory, "bucket")?,
        Fresh::below(directory, "a")?,
        Fresh::below(directory, "b")?,
    );
    let start = |directory: &Fresh, name: &str| {
        let mut settings = archive::in_directory(&bucket.0);
        settings["storage"]["roll_bytes"] = json!(1);
        settings["storage"]["interval_ms"] = json!(0);
        settings["intake"] = json!({"node_id": name});
        settings["log"] = json!({"level": "warning"});
        settings["sources"] = json!({"orders": {"sinks": [{"type": "log"}]}});
        Node::start_with(&directory.0, None, settings)
    };
    let (writer, reader) = (start(&a, "a")?, start(&b, "b")?);
    on_this_thread(async {
        let (mut costs, mut total_ms, mut paths) = ([Cost::default(); 2], 0.0, Vec::new());
        for (step, cost) in steps.iter().zip(&mut costs) {
            let mut link = Connection::to_port(writer.http_port).await.or_cannot("connect")?;
            for _ in step.clone() {
                let ack = send(&mut link, Method::POST, &format!("{PREFIX}/orders"), "{}").await?;
                paths.push(format!("/v1/hooks/{}", ack["id"].as_str().unwrap_or_default()));
            }
            let before_ms = cpu_ms(&writer)?;
            writer.flush_archive().await?;
            total_ms += cpu_ms(&writer)? - before_ms;
            let (mut link, before_ms) = (control(&reader).await?, cpu_ms(&reader)?);
            for number in spread(step.end) {
                send(&mut link, Method::GET, &paths[number as usize], "").await?;
            }
            let single_ms = (cpu_ms(&reader)? - before_ms) / f64::from(SAMPLES);
            *cost = Cost { total_ms, single_ms };
        }
        Ok(costs)
    })
}

/// Returns [`SAMPLES`] evenly spaced numbers below `size`.
fn spread(size: u32) -> impl Iterator<Item = u32> {
    (0..SAMPLES).map(move |sample| sample.saturating_mul(size) / SAMPLES)
}

fn cpu_ms(node: &Node) -> Result<f64, CannotInject> {
    Ok(node.cpu()?.as_secs_f64() * 1e3)
}

pub(super) async fn control(node: &Node) -> Result<Connection, CannotInject> {
    let socket = node.store().with_file_name("control.sock");
    Connection::to_socket(&socket).await.or_cannot("connect to the control socket")
}

/// Sends a request that must succeed, and returns the JSON of its response.
pub(super) async fn send(
    link: &mut Connection,
    method: Method,
    path: &str,
    body: impl Into<Bytes>,
) -> Result<Value, CannotInject> {
    let what = format!("{method} {path}");
    let answer = link.send(method, path, &[], body.into(), PATIENCE).await.or_cannot(&what)?;
    let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    if !answer.status.is_success() {
        return Err(CannotInject(format!("cannot {what}: it returned {} {json}", answer.status)));
    }
    Ok(json)
}
