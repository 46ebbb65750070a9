//! `bench traffic`: the cost of counting a long history, and the acks meanwhile.

use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use super::{fill, with_history};
use crate::bench::blob::peak;
use crate::bench::clients::on_this_thread;
use crate::bench::meanwhile::{ACKS_PER_SECOND, Measured, SECONDS, paced_load, under_load};
use crate::bench::node::{Node, Serves, settings};
use crate::bench::requests::Requests;
use crate::bench::{Bar, BenchOptions, BenchReport, Side, machine, median};
use crate::harness::drill::{CannotInject, OrCannot};

const HOOKS: u64 = 1_000_000;
const ROUNDS: usize = 5;

const COUNT: &str = "/v1/history/traffic?by=day,type&time_zone=Europe/Berlin";

/// Reads every row of history, and counts none.
const FLOOR: &str = "/v1/history/traffic?event_type=none";

pub(in crate::bench) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-traffic-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let mut report =
        BenchReport { bench: "traffic", bars: Vec::new(), lines: machine::describe(&directory)? };

    let program = options.baseline.as_deref();
    let start = || Node::start_with(&directory, program, with_history(settings(Serves::Acks)));
    let store = start()?.store().to_owned();
    let hooks = options.rows.unwrap_or(HOOKS);
    on_this_thread(fill::fill(&store, hooks))?;

    let node = start()?;
    on_this_thread(async {
        measure_alone(&node, hooks, options, &mut report).await?;
        measure_acks(&node, hooks, options, &mut report).await
    })?;
    Ok(report)
}

/// Returns the time of a request that must count at least this many `hooks`.
async fn count(node: &Node, path: &str, hooks: u64) -> Result<Duration, CannotInject> {
    let began = Instant::now();
    let traffic = node.control(path).await?;
    if traffic["total"]["count"].as_u64().is_none_or(|counted| counted < hooks) {
        return Err(CannotInject(format!("cannot measure {path}: it returned {traffic}")));
    }
    Ok(began.elapsed())
}

async fn measure_alone(
    node: &Node,
    hooks: u64,
    options: &BenchOptions,
    report: &mut BenchReport,
) -> Result<(), CannotInject> {
    let peak_mib = || peak::of(node.process.pid()).map_or(f64::NAN, |kib| kib / 1_024.0);
    let before_mib = peak_mib();

    let (mut counts, mut floors) = (Vec::new(), Vec::new());
    for _ in 0..options.rounds.unwrap_or(ROUNDS).max(1) {
        counts.push(count(node, COUNT, hooks).await?.as_secs_f64());
        floors.push(count(node, FLOOR, 0).await?.as_secs_f64());
    }

    let (seconds, floor, after_mib) = (median(counts), median(floors), peak_mib());
    report.lines.extend([
        format!("{hooks} hooks by day and type: {seconds:.2} s; reading their rows alone: {floor:.2} s"),
        format!("peak resident memory: {before_mib:.0} MiB before the counts, {after_mib:.0} MiB after them"),
    ]);
    report.bars.extend([
        Bar::new("count_seconds", seconds, Side::AtMost, 2.0),
        Bar::new("peak_memory_growth_mib", after_mib - before_mib, Side::AtMost, 64.0),
    ]);
    Ok(())
}

async fn measure_acks(
    node: &Node,
    hooks: u64,
    options: &BenchOptions,
    report: &mut BenchReport,
) -> Result<(), CannotInject> {
    let requests = Rc::new(Requests::new());
    let load = async |measured| paced_load(node.http_port, &requests, options, measured).await;
    let duration = Duration::from_secs(options.seconds.unwrap_or(SECONDS).max(1));
    let without = load(duration).await?;

    let count_repeatedly = async {
        let mut counting = Duration::ZERO;
        while counting < duration {
            counting += count(node, COUNT, hooks).await?;
        }
        Ok(counting)
    };
    let Measured { during, refused, .. } = under_load(count_repeatedly, load).await?;

    let (p99_without, p99) = (without.latency.percentile_ms(99), during.percentile_ms(99));
    report.lines.push(format!(
        "{ACKS_PER_SECOND} hooks per second: ack p99 {p99_without:.1} ms before, {p99:.1} ms during the counts ({} acks)",
        during.count()
    ));
    report.bars.extend([
        Bar::new("ack_p99_during_over_before", p99 / p99_without, Side::AtMost, 1.5),
        Bar::new("rejected", refused as f64, Side::AtMost, 0.0),
    ]);
    Ok(())
}
