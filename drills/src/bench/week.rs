//! `bench week`: a search, an export and a replay of a quiet week, from a bucket in memory that delays every request.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use hyper::Method;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::blob::peak;
use super::clients::on_this_thread;
use super::growth::{control, send};
use super::node::{Node, binaries};
use super::{Bar, BenchOptions, BenchReport, Side, machine};
use crate::harness::archive::memory_s3::MemoryS3;
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::load::PREFIX;
use crate::harness::stage;

pub const NAME: &str = "week";

const DELAY: Duration = Duration::from_millis(60);

/// The segments of a week at 100,000 hooks per month, with a `storage.roll_ms` of 30 seconds and of 10 minutes.
const SEGMENTS: u64 = 10_800;
const FEW_SEGMENTS: u64 = 1_008;

/// The rate of the replay in hooks per second, and the longest time for which it is measured.
const RATE: u32 = 200;
const SECONDS: u64 = 10;

struct Measured {
    search_s: f64,
    export_s: f64,
    replay_rate: f64,
    peak_mib: f64,
}

/// Measures each of `nodes`, or the built-in node. The thresholds apply to the first.
///
/// # Errors
/// A node fails, or a scan returns the wrong hooks.
pub fn run(options: &BenchOptions, nodes: &[PathBuf]) -> Result<BenchReport, CannotInject> {
    let base = options.directory.as_deref().unwrap_or(Path::new("."));
    let base = base.canonicalize().or_cannot("resolve the scratch directory")?;
    let mut report =
        BenchReport { bench: NAME, bars: Vec::new(), lines: machine::describe(&base)? };
    let many = options.rows.unwrap_or(SEGMENTS).max(100);
    let lasting = Duration::from_secs(options.seconds.unwrap_or(SECONDS).max(1));
    for binary in binaries(nodes)? {
        report.lines.extend(binary.iter().map(|path| path.display().to_string()));
        let mut archive = |segments: u64, hooks: u64| {
            let it = measure(&base, binary.as_deref(), (segments, hooks), lasting)?;
            report.lines.push(format!(
                "{segments} segments of {hooks} hooks: search {:.1} s, export {:.1} s, replay {:.0} per second, peak memory of the search {:.0} MiB",
                it.search_s, it.export_s, it.replay_rate, it.peak_mib
            ));
            Ok::<_, CannotInject>(it)
        };
        let (tenth, week) = (archive(many / 10, 2)?, archive(many, 2)?);
        let rolled = archive(many * FEW_SEGMENTS / SEGMENTS, 23)?;
        if report.bars.is_empty() {
            report.bars = vec![
                Bar::new("search_s", week.search_s, Side::AtMost, 30.0),
                Bar::new("export_s", week.export_s, Side::AtMost, 30.0),
                Bar::new("few_segments_search_s", rolled.search_s, Side::AtMost, 5.0),
                Bar::new("few_segments_export_s", rolled.export_s, Side::AtMost, 5.0),
                Bar::new(
                    "replay_over_rate",
                    week.replay_rate / f64::from(RATE),
                    Side::AtLeast,
                    0.95,
                ),
                Bar::new("time_over_tenth", week.search_s / tenth.search_s, Side::AtMost, 10.0),
                Bar::new("memory_over_tenth", week.peak_mib / tenth.peak_mib, Side::AtMost, 1.25),
            ];
        }
    }
    Ok(report)
}

fn measure(
    base: &Path,
    binary: Option<&Path>,
    (segments, hooks): (u64, u64),
    lasting: Duration,
) -> Result<Measured, CannotInject> {
    let scratch = tempfile::Builder::new().prefix("bench-week-").tempdir_in(base);
    let (scratch, servers) = (scratch.or_cannot("create a directory")?, stage::runtime()?);
    let bucket = servers.block_on(MemoryS3::start())?;
    let mut settings = bucket.config();
    settings["storage"]["interval_ms"] = json!(0);
    settings["history"] = json!(true);
    settings["log"] = json!({"level": "warning"});
    settings["sources"] = json!({"orders": {"sinks": [{"type": "log"}]}});
    let start = || {
        let mut node = Node::start_with(scratch.path(), binary, settings.clone())?;
        node.process.stop_signal = rustix::process::Signal::TERM;
        Ok::<_, CannotInject>(node)
    };
    on_this_thread(fill(&start()?, segments, hooks))?;
    // A new process, whose memory has nothing of the fill.
    let node = start()?;
    let pid = node.process.pid();
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5").or_cannot("reset the peak memory")?;
    bucket.delay(DELAY);
    on_this_thread(async {
        let search_s = scan(&node, "/v1/history?text=order-0-0", 1).await?;
        let peak_mib = peak::of(pid).unwrap_or(f64::NAN) / 1_024.0;
        let export_s = scan(&node, "/v1/export?limit=50000", segments * hooks).await?;
        Ok(Measured { search_s, export_s, replay_rate: replay(&node, lasting).await?, peak_mib })
    })
}

/// Archives `segments` segments with `hooks` hooks of 1 KiB each.
async fn fill(node: &Node, segments: u64, hooks: u64) -> Result<(), CannotInject> {
    let mut link = Connection::to_port(node.http_port).await.or_cannot("connect")?;
    let (path, note) = (format!("{PREFIX}/orders"), "x".repeat(1_000));
    for segment in 0..segments {
        for hook in 0..hooks {
            let body = format!(r#"{{"id":"order-{segment}-{hook}","note":"{note}"}}"#);
            send(&mut link, Method::POST, &path, body).await?;
        }
        node.flush_archive().await?;
    }
    node.wait_until_delivered().await
}

/// Follows the cursors, and returns the seconds spent waiting for the node.
async fn scan(node: &Node, target: &str, expected: u64) -> Result<f64, CannotInject> {
    let (mut next, mut found, mut seconds) = (Some(target.to_owned()), 0, 0.0);
    while let Some(path) = next {
        let began = Instant::now();
        let body = node.send_control(Method::GET, &path).await?;
        seconds += began.elapsed().as_secs_f64();
        let page: Value = serde_json::from_slice(&body).or_cannot("parse a page")?;
        found += page["hooks"].as_array().ok_or(&page).or_cannot("scan")?.len() as u64;
        next = page["next_cursor"].as_str().map(|cursor| format!("{target}&cursor={cursor}"));
    }
    let wrong = || CannotInject(format!("{target} returned {found} of {expected} hooks"));
    (found == expected).then_some(seconds).ok_or_else(wrong)
}

/// Returns the hooks per second that a job sends after its first.
async fn replay(node: &Node, lasting: Duration) -> Result<f64, CannotInject> {
    let job = json!({"kind": "archive", "from": "1d", "to": "now", "rate": RATE}).to_string();
    let job = send(&mut control(node).await?, Method::POST, "/v1/replays", job).await?;
    let path = format!("/v1/replays/{}", job["id"].as_str().unwrap_or_default());
    let (created, mut first) = (Instant::now(), None);
    loop {
        sleep(Duration::from_millis(50)).await;
        let job = node.control(&path).await?;
        let moved = job["moved"].as_f64().unwrap_or(0.0);
        if job["state"] != "running" || created.elapsed() > lasting {
            let (since, before) = first.unwrap_or((created, 0.0));
            return Ok((moved - before) / since.elapsed().as_secs_f64());
        }
        first = first.or((moved > 0.0).then(|| (Instant::now(), moved)));
    }
}
