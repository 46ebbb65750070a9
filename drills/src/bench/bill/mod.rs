//! `bench bill`: the monthly cost and the latencies of the file that `init --store` writes.
//!
//! All loads run concurrently and in real time. Each has its own node, and its own proxy in front of SeaweedFS, which delays and
//! records every request. The requests of one window are scaled to 30 days. A job that is rarer than the window runs once outside
//! it, and is priced at its interval.
//!
//! The stores are new, so the backups are small and a trim finds nothing to delete. The host and data transfer are not included.

mod ledger;
mod site;

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::try_join_all;

use self::ledger::{MONTH, Purpose};
use self::site::{Measured, Site};
use super::histogram::Histogram;
use super::{Bar, BenchOptions, BenchReport, Side, machine, node};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::seaweedfs::SeaweedFs;
use crate::harness::stage;

pub const NAME: &str = "bill";

/// The length of the window. It is rounded up to minutes, because a backup runs once per minute.
const SECONDS: u64 = 240;

struct Load {
    name: &'static str,
    per_second: f64,
    /// Two nodes run the file of `init --peers`, and the bill is per node.
    has_peer: bool,
    max_usd: Option<f64>,
}

impl Load {
    const fn new(name: &'static str, per_second: f64, max_usd: f64) -> Self {
        Self { name, per_second, has_peer: false, max_usd: Some(max_usd) }
    }
}

const LOADS: [Load; 5] = [
    Load::new("idle", 0.0, 2.0),
    Load::new("100k_per_month", 100_000.0 / MONTH.as_secs_f64(), 7.5),
    Load::new("1_per_second", 1.0, 22.0),
    Load::new("50_per_second", 50.0, 90.0),
    Load { name: "idle_with_a_peer", per_second: 0.0, has_peer: true, max_usd: None },
];

/// Measures each of the `ankusa` binaries in turn, or else the built-in node. The thresholds apply to the first.
///
/// # Errors
/// A server or a node does not start, or a node fails a job.
pub fn run(options: &BenchOptions, binaries: &[PathBuf]) -> Result<BenchReport, CannotInject> {
    let base = options.directory.as_deref().unwrap_or(Path::new("."));
    let base = base.canonicalize().or_cannot(format_args!("find {}", base.display()))?;
    // A longer window could contain jobs that are priced separately.
    let window = Duration::from_mins(options.seconds.unwrap_or(SECONDS).div_ceil(60).clamp(1, 8));
    let mut report =
        BenchReport { bench: NAME, bars: Vec::new(), lines: machine::describe(&base)? };
    for binary in node::binaries(binaries)? {
        let scratch = tempfile::Builder::new().prefix("bench-bill-").tempdir_in(&base);
        let scratch = scratch.or_cannot("create a scratch directory")?;
        let all = stage::runtime()?.block_on(measure(scratch.path(), binary.as_deref(), window))?;
        report.lines.extend(binary.map(|binary| binary.display().to_string()));
        report.lines.extend(table(&all));
        if report.bars.is_empty() {
            report.bars = bars(&all);
        }
    }
    if window.as_secs() < SECONDS {
        report
            .lines
            .push("In this short run, an idle node may still take its first backups.".into());
    }
    Ok(report)
}

async fn measure(
    root: &Path,
    binary: Option<&Path>,
    window: Duration,
) -> Result<Vec<Measured>, CannotInject> {
    let s3 = &SeaweedFs::start_without_signatures(&subdirectory(root, "s3")?).await?;
    try_join_all(LOADS.iter().map(|load| async move {
        Site::start(load, &subdirectory(root, load.name)?, s3, binary).await?.measure(window).await
    }))
    .await
}

fn subdirectory(parent: &Path, name: &str) -> Result<PathBuf, CannotInject> {
    let path = parent.join(name);
    std::fs::create_dir(&path).or_cannot("create a directory")?;
    Ok(path)
}

fn bars(all: &[Measured]) -> Vec<Bar> {
    let bill = |(load, it): (&Load, &Measured)| {
        Some(Bar::new(format!("usd_{}", load.name), it.ledger.usd(), Side::AtMost, load.max_usd?))
    };
    // A node that refuses hooks or bypasses its log would look cheap and fast.
    let missing = |name, count: fn(&Measured) -> u64| {
        let hooks: u64 = all.iter().map(|it| it.sent.saturating_sub(count(it))).sum();
        Bar::new(name, hooks as f64, Side::AtMost, 0.0)
    };
    let hooks = [
        missing("hooks_not_acked_with_the_log", |it| it.acked.count()),
        missing("hooks_not_handled", |it| it.handled.count()),
    ];
    LOADS.iter().zip(all).filter_map(bill).chain(hooks).collect()
}

/// Formats a Markdown table with a column for each load.
fn table(all: &[Measured]) -> Vec<String> {
    let row = |title: &str, cell: &dyn Fn(&Measured) -> String| {
        format!("| {title} | {} |", all.iter().map(cell).collect::<Vec<_>>().join(" | "))
    };
    let latency = |times: &Histogram| match times.count() {
        0 => "-".to_owned(),
        _ => format!("{:.0} / {:.0}", times.percentile_ms(50), times.percentile_ms(99)),
    };
    let mut lines = vec![
        format!("| | {} |", LOADS.map(|load| load.name).join(" | ")),
        row("---", &|_| "---:".to_owned()),
        row("Hooks measured", &|it| it.sent.to_string()),
        row("Sent to acknowledged, p50 / p99 in ms", &|it| latency(&it.acked)),
        row("Sent to handled, p50 / p99 in ms", &|it| latency(&it.handled)),
        row("Dollars per month", &|it| format!("{:.2}", it.ledger.usd())),
    ];
    lines.extend(Purpose::ALL.map(|purpose| {
        row(&format!("{purpose:?}, dollars"), &|it| format!("{:.2}", it.ledger.usd_for(purpose)))
    }));
    lines.push(row("Storage, dollars", &|it| format!("{:.2}", it.ledger.usd_for_storage())));
    lines.extend(Purpose::ALL.map(|purpose| {
        row(&format!("{purpose:?}, PUT / LIST / GET / DELETE per month"), &|it| {
            it.ledger.requests(purpose).map(|count| format!("{count:.0}")).join(" / ")
        })
    }));
    lines
}
