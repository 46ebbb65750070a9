//! Measures whether delivery keeps up: a complete node at 60% of its peak ack rate, with a loopback sink that responds
//! immediately.

use std::fmt;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use super::sink::Sink;
use crate::bench::clients::{self, Pace, Plan};
use crate::bench::node::{Node, Serves};
use crate::bench::process::our_cpu;
use crate::bench::requests::Requests;
use crate::bench::{Bar, BenchOptions, Side, median};
use crate::harness::drill::{CannotInject, OrCannot};

/// The fraction of the peak ack rate that delivery must sustain.
const SHARE: f64 = 0.6;

/// The duration of the peak measurement. `MINUTE` is the duration of the delivery load.
const PEAK: Duration = Duration::from_secs(10);
const MINUTE: Duration = Duration::from_secs(60);

const WARM_UP: Duration = Duration::from_secs(2);
const CONNECTIONS: usize = 256;

/// One round. Rates are in hooks per second, and CPU times in microseconds per hook.
#[derive(Clone, Copy, Debug)]
pub(super) struct KeptUp {
    peak: f64,
    ack_cpu_us: f64,
    accepted: f64,
    delivered: f64,
    /// The p50 and p99 ack latency, measured from when each request was due.
    ack_ms: [f64; 2],
    /// The node's CPU time until the queue drained, so that it includes any backlog left by the load.
    cpu_us: f64,
    /// The CPU time of the load generator and the sink, which share the node's cores.
    bench_cpu_us: f64,
}

impl fmt::Display for KeptUp {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            peak,
            ack_cpu_us,
            accepted,
            delivered,
            ack_ms: [p50, p99],
            cpu_us,
            bench_cpu_us,
        } = self;
        write!(
            out,
            "a whole node: acks alone {peak:.0}/s, {ack_cpu_us:.1} us a hook; offered {:.0}/s, accepted {accepted:.0}/s, \
             delivered {delivered:.0}/s, {cpu_us:.1} us a hook, and {bench_cpu_us:.1} of load and sink; \
             acks p50 {p50:.1} p99 {p99:.0} ms",
            peak * SHARE
        )
    }
}

/// Compares the medians of the rounds with the thresholds. Returns nothing if there are no rounds.
pub(super) fn bars(rounds: &[KeptUp]) -> Vec<Bar> {
    if rounds.is_empty() {
        return Vec::new();
    }
    let of = |ratio: fn(&KeptUp) -> f64| median(rounds.iter().map(ratio).collect());
    // Check the accepted rate too: a slow node is sent fewer hooks, and could keep up with those.
    let accepted = of(|round| round.accepted / (round.peak * SHARE));
    let delivered = of(|round| round.delivered / round.accepted);
    let dearer = of(|round| round.cpu_us / round.ack_cpu_us);
    vec![
        Bar::new("accepted_of_offered_at_60_percent", accepted, Side::AtLeast, 0.99),
        Bar::new("delivered_of_accepted_at_60_percent", delivered, Side::AtLeast, 0.99),
        Bar::new("delivered_cpu_vs_ack_cpu", dearer, Side::AtMost, 3.0),
    ]
}

/// Measures the peak ack rate, and then delivery at a fraction of it.
pub(super) fn measure(directory: &Path, options: &BenchOptions) -> Result<KeptUp, CannotInject> {
    let requests = Rc::new(Requests::new());
    let connections = options.connections.unwrap_or(CONNECTIONS).max(1);
    let plan = |node: &Node, pace, measured| Plan {
        port: node.http_port,
        connections,
        pace,
        warm_up: WARM_UP,
        measured,
    };
    let acks = {
        let home = Home::below(directory, "acks")?;
        let node = Node::start(&home.0, Serves::Acks)?;
        clients::run(plan(&node, Pace::Closed, PEAK), &requests, || node.cpu(), async || Ok(()))?
    };
    let home = Home::below(directory, "deliveries")?;
    let sink = Sink::bind()?;
    let node = Node::start(&home.0, Serves::Deliveries { sink_port: sink.port })?;
    let minute = options.seconds.map_or(MINUTE, Duration::from_secs);
    let plan = plan(&node, Pace::PerSecond(acks.per_second() * SHARE), minute);
    let (cpu_before, ours_before) = (node.cpu()?, our_cpu()?);
    let answers = clients::on_this_thread(async {
        sink.serve()?;
        let answers =
            clients::drive(plan, &requests, || node.cpu(), async || Ok(sink.taken())).await?;
        node.wait_until_delivered().await?;
        Ok(answers)
    })?;
    let (before, after) = answers.seen;
    let each_us = |cpu: Duration| cpu.as_secs_f64() * 1e6 / sink.taken() as f64;
    Ok(KeptUp {
        peak: acks.per_second(),
        ack_cpu_us: acks.cpu_us(),
        accepted: answers.per_second(),
        delivered: (after - before) as f64 / answers.lasted.as_secs_f64(),
        ack_ms: [50, 99].map(|percent| answers.latency.percentile_ms(percent)),
        cpu_us: each_us(node.cpu()?.saturating_sub(cpu_before)),
        bench_cpu_us: each_us(our_cpu()?.saturating_sub(ours_before)),
    })
}

/// A directory that is removed recursively when dropped.
struct Home(std::path::PathBuf);

impl Home {
    fn below(directory: &Path, name: &str) -> Result<Self, CannotInject> {
        let path = directory.join(name);
        std::fs::create_dir(&path).or_cannot(format_args!("make {}", path.display()))?;
        Ok(Self(path))
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
