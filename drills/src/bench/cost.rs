//! `bench cost`: the CPU time of a 1 KiB hook, and the ack latency when CPU is short, relative to the log floor.
//!
//! In a *turn*, one server starts on an empty directory and receives the load of one [`Part`]. The floor and each node binary
//! take consecutive turns, and every ratio divides two turns of one round, because the machine's speed drifts.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};

use super::clients::{self, Pace, Plan, on_this_thread};
use super::floor::{self, LogFloor};
use super::node::{Node, binaries};
use super::peers::node::{ALL_ROLES, drain, settings};
use super::peers::turn::scratch;
use super::process::Process;
use super::protocol::Protocol;
use super::queue::sink::Sink;
use super::requests::{BODY_BYTES, Requests};
use super::threads::Threads;
use super::{Bar, BenchOptions, BenchReport, Side, machine, median};
use crate::harness::drill::{CannotInject, OrCannot};

pub const NAME: &str = "cost";

const ROUNDS: usize = 3;
const CONNECTIONS: usize = 256;
const HOOKS: u64 = 100_000;
const RATE: u16 = 1_000;
const PACED_SECONDS: u64 = 5;

/// The longest load of a fixed number of hooks.
const LOAD_TIMEOUT: Duration = Duration::from_mins(60);

const SHORTAGE_RATE: f64 = 1_500.0;
const SHORTAGE_SECONDS: u64 = 10;
const SHORTAGE_WARM_UP: Duration = Duration::from_secs(1);

/// The scheduler divides a core among threads, so this many leave 0.4 of it to a server with two runnable threads. The
/// number does not adapt to the server, which would hide the effect of its thread priorities.
const COMPETITORS: u8 = 3;

/// A load and the work that the server does for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Part {
    /// CPU per ack, saturated.
    Ack,
    /// CPU per hook that is acked, delivered and archived, saturated.
    Full,
    /// CPU per ack at --rate.
    PacedAck,
    /// CPU per hook that is acked, delivered and archived at --rate.
    PacedFull,
    /// Ack p99 with delivery and archiving at 1,500 hooks per second, on one core that busy processes share.
    Shortage,
}

impl Part {
    /// Returns whether the server also delivers and archives.
    fn is_full(self) -> bool {
        matches!(self, Self::Full | Self::PacedFull | Self::Shortage)
    }

    /// Returns the name in the report, the unit of the figure, and the highest ratio to the floor that passes.
    fn describe(self) -> (&'static str, &'static str, Option<f64>) {
        const CPU: &str = "us of CPU per hook";
        match self {
            Self::Ack => ("ack", CPU, Some(2.4)),
            Self::Full => ("full", CPU, Some(3.0)),
            Self::PacedAck => ("paced-ack", CPU, None),
            Self::PacedFull => ("paced-full", CPU, None),
            Self::Shortage => ("shortage", "ms ack p99", Some(3.0)),
        }
    }
}

/// The options that only this benchmark has.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[command(next_help_heading = "Options of `cost`")]
pub struct CostOptions {
    /// Parts to run, separated by commas. Default: all.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    pub parts: Vec<Part>,
    /// Number of hooks in a saturated load. Default: 100000.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub hooks: Option<u64>,
    /// Hooks per second in the paced parts. Default: 1000.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub rate: Option<u16>,
    /// Number of busy processes on the server's core in `shortage`. Default: 3.
    #[arg(long)]
    pub competitors: Option<u8>,
}

/// The settings of a run.
struct Setup<'a> {
    /// The parent of the turns' directories.
    base: PathBuf,
    /// `None` is the built-in node.
    binaries: Vec<Option<PathBuf>>,
    options: &'a BenchOptions,
    cost: &'a CostOptions,
}

/// The result of a turn.
#[derive(Default)]
struct Turn {
    /// In the unit of the part.
    figure: f64,
    /// The server's CPU time divided by the elapsed time.
    cores: f64,
    rejected: u64,
    details: String,
}

/// The turns of one part in one round, by server: the floor is 0, and the node binaries follow.
type Round = Vec<Turn>;

enum Server {
    Floor(LogFloor),
    Node(Node),
}

/// Runs the benchmark on `nodes`, or on the built-in node if there are none, and logs each turn to standard error.
///
/// # Errors
/// The directory is unusable, or a turn fails.
pub fn run(
    options: &BenchOptions,
    cost: &CostOptions,
    nodes: &[PathBuf],
) -> Result<BenchReport, CannotInject> {
    let base = options.directory.as_deref().unwrap_or(Path::new("."));
    let base = base.canonicalize().or_cannot(format_args!("resolve {}", base.display()))?;
    let mut lines = machine::describe(&base)?;
    let setup = Setup { base, binaries: binaries(nodes)?, options, cost };
    for (at, program) in setup.binaries.iter().enumerate() {
        let program = program.as_deref().unwrap_or(Path::new("the built-in node"));
        lines.push(format!("{}: {}", label(at + 1), program.display()));
    }
    let selected = |part: &Part| cost.parts.is_empty() || cost.parts.contains(part);
    let parts: Vec<Part> = Part::value_variants().iter().copied().filter(selected).collect();
    let mut results: Vec<Vec<Round>> = parts.iter().map(|_| Vec::new()).collect();
    for number in 1..=options.rounds.unwrap_or(ROUNDS).max(1) {
        for (&part, rounds) in parts.iter().zip(&mut results) {
            rounds.push(setup.round(number, part, &mut lines)?);
        }
    }
    let mut bars = Vec::new();
    for (&part, rounds) in parts.iter().zip(&results) {
        lines.extend((0..=setup.binaries.len()).map(|server| summary(part, rounds, server)));
        if let (name, _, Some(limit)) = part.describe() {
            let ratio = median(ratios(rounds, 1, 0));
            bars.push(Bar::new(format!("{name}_vs_floor"), ratio, Side::AtMost, limit));
        }
    }
    Ok(BenchReport { bench: NAME, bars, lines })
}

impl Setup<'_> {
    /// Gives every server a turn, and appends a line for each. Even rounds reverse the order, so that drift favours none.
    fn round(
        &self,
        number: usize,
        part: Part,
        lines: &mut Vec<String>,
    ) -> Result<Round, CannotInject> {
        let (name, unit, _) = part.describe();
        let (last, reversed) = (self.binaries.len(), number.is_multiple_of(2));
        let mut round = Round::new();
        for position in 0..=last {
            let server = if reversed { last - position } else { position };
            let turn = self.turn(part, server)?;
            let Turn { figure, cores, rejected, details } = &turn;
            let line = format!(
                "round {number}, {name}, {}: {figure:.1} {unit}, {cores:.2} cores, {rejected} rejected, {details}",
                label(server)
            );
            let _ = writeln!(io::stderr(), "{line}");
            lines.push(line);
            round.push(turn);
        }
        if reversed {
            round.reverse();
        }
        Ok(round)
    }

    fn turn(&self, part: Part, server: usize) -> Result<Turn, CannotInject> {
        // Complete the writes and deletions of the previous turn, so that this one does not pay for them.
        let base = File::open(&self.base).or_cannot("open the directory")?;
        rustix::fs::syncfs(&base).or_cannot("sync the file system")?;
        let (directory, sink) = (scratch(&self.base)?, Sink::bind()?);
        let server = match server.checked_sub(1).and_then(|at| self.binaries.get(at)) {
            Some(program) => {
                let roles: &[&str] = if part.is_full() { ALL_ROLES } else { &["edge"] };
                let settings = settings(roles, sink.port);
                Server::Node(Node::start_with(directory.path(), program.as_deref(), settings)?)
            }
            None => {
                let sink_port = part.is_full().then_some(sink.port);
                Server::Floor(LogFloor::start(directory.path(), sink_port)?)
            }
        };
        on_this_thread(async {
            sink.serve()?;
            if part == Part::Shortage {
                self.shortage(&server, &sink, directory.path()).await
            } else {
                self.cpu_per_hook(part, &server, &sink).await
            }
        })
    }

    fn connections(&self) -> usize {
        self.options.connections.unwrap_or(CONNECTIONS).max(1)
    }

    /// Measures the server's CPU time from the first connection until the work for the last hook is complete.
    async fn cpu_per_hook(
        &self,
        part: Part,
        server: &Server,
        sink: &Sink,
    ) -> Result<Turn, CannotInject> {
        let (hooks, pace, connections) = if matches!(part, Part::PacedAck | Part::PacedFull) {
            let rate = self.cost.rate.unwrap_or(RATE);
            let seconds = self.options.seconds.unwrap_or(PACED_SECONDS).max(1);
            // A load ends after each connection's next request, so keep those at most a second apart.
            let connections = self.connections().min(usize::from(rate));
            (seconds.saturating_mul(u64::from(rate)), Pace::PerSecond(f64::from(rate)), connections)
        } else {
            (self.cost.hooks.unwrap_or(HOOKS), Pace::Closed, self.connections())
        };
        let limit_bytes = hooks.saturating_mul(BODY_BYTES as u64);
        let requests = Rc::new(Requests::of(Protocol::Webhook, BODY_BYTES, limit_bytes));
        let (port, process) = (server.port(), server.process());
        let plan =
            Plan { port, connections, pace, warm_up: Duration::ZERO, measured: LOAD_TIMEOUT };
        let (began, cpu_before) = (Instant::now(), process.cpu()?);
        let answers = clients::drive(plan, &requests, || process.cpu(), async || Ok(())).await?;
        let acked = requests.acked();
        if part.is_full() {
            if let Server::Node(node) = server {
                drain(node).await?;
            }
            sink.wait_for(acked).await?;
        }
        let cpu = process.cpu()?.saturating_sub(cpu_before).as_secs_f64();
        let seconds = began.elapsed().as_secs_f64();
        Ok(Turn {
            figure: cpu * 1e6 / acked as f64,
            cores: cpu / seconds,
            rejected: answers.refused,
            details: format!(
                "{acked} hooks at {:.0}/s, ack {}",
                acked as f64 / seconds,
                answers.latency.summary()
            ),
        })
    }

    /// Measures the ack latency while the server shares one core with busy processes. The server is pinned after its start,
    /// so it has the threads that it would have on a busy host.
    async fn shortage(
        &self,
        server: &Server,
        sink: &Sink,
        directory: &Path,
    ) -> Result<Turn, CannotInject> {
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let core = last_of_several_cores(&status).ok_or_else(|| {
            CannotInject("cannot run `shortage`: the load generator needs a second core".to_owned())
        })?;
        let (port, process) = (server.port(), server.process());
        process.pin(core)?;
        let mut busy: Vec<Process> = Vec::new();
        for _ in 0..self.cost.competitors.unwrap_or(COMPETITORS) {
            let competitor = floor::start_busy(directory)?;
            competitor.pin(core)?;
            busy.push(competitor);
        }
        let measured = Duration::from_secs(self.options.seconds.unwrap_or(SHORTAGE_SECONDS).max(1));
        let (connections, pace) = (self.connections(), Pace::PerSecond(SHORTAGE_RATE));
        let plan = Plan { port, connections, pace, warm_up: SHORTAGE_WARM_UP, measured };
        let (requests, mut threads) = (Rc::new(Requests::new()), Threads::start(process.pid()));
        let look = async || {
            let cpu = busy.iter().map(Process::cpu).sum::<Result<Duration, CannotInject>>()?;
            Ok::<_, CannotInject>((cpu, sink.taken()))
        };
        let answers = clients::drive(plan, &requests, || process.cpu(), look).await?;
        threads.sample();
        let ((busy_before, delivered_before), (busy_after, delivered_after)) = answers.seen;
        let seconds = answers.lasted.as_secs_f64();
        let mut details = vec![
            format!(
                "acked {:.0}/s of {SHORTAGE_RATE:.0}/s, delivered {:.0}/s, pinned to core {core}, of which {} busy processes got {:.2}",
                answers.per_second(),
                (delivered_after - delivered_before) as f64 / seconds,
                busy.len(),
                busy_after.saturating_sub(busy_before).as_secs_f64() / seconds
            ),
            format!("  ack, from when it was due: {}", answers.latency.summary()),
            format!("  ack, from when it was sent: {}", answers.from_send.summary()),
        ];
        details.extend(threads.lines());
        Ok(Turn {
            figure: answers.latency.percentile_ms(99),
            cores: answers.cpu.as_secs_f64() / seconds,
            rejected: answers.refused,
            details: details.join("\n"),
        })
    }
}

impl Server {
    fn process(&self) -> &Process {
        match self {
            Self::Floor(floor) => &floor.process,
            Self::Node(node) => &node.process,
        }
    }

    fn port(&self) -> u16 {
        match self {
            Self::Floor(floor) => floor.port,
            Self::Node(node) => node.http_port,
        }
    }
}

/// Returns the last core that a process may use, from its `/proc/PID/status`, or `None` if it has only one.
fn last_of_several_cores(status: &str) -> Option<u32> {
    let list = status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?;
    list.trim().rsplit_once([',', '-'])?.1.parse().ok()
}

fn label(server: usize) -> String {
    if server == 0 { "floor".to_owned() } else { format!("node {server}") }
}

/// Divides the figure of one server by that of another, in each round.
fn ratios(rounds: &[Round], server: usize, base: usize) -> Vec<f64> {
    rounds.iter().map(|round| round[server].figure / round[base].figure).collect()
}

/// Formats a server's medians, and its ratios to the floor and to the first node binary.
fn summary(part: Part, rounds: &[Round], server: usize) -> String {
    let (name, unit, _) = part.describe();
    let turns: Vec<&Turn> = rounds.iter().map(|round| &round[server]).collect();
    let mut items = vec![format!(
        "median, {name}, {}: {:.1} {unit}, {:.2} cores, {} rejected in total",
        label(server),
        median(turns.iter().map(|turn| turn.figure).collect()),
        median(turns.iter().map(|turn| turn.cores).collect()),
        turns.iter().map(|turn| turn.rejected).sum::<u64>()
    )];
    for base in 0..server.min(2) {
        let ratios = ratios(rounds, server, base);
        let lowest = ratios.iter().copied().fold(f64::NAN, f64::min);
        let highest = ratios.iter().copied().fold(f64::NAN, f64::max);
        let middle = median(ratios);
        items.push(format!("{middle:.2} times {} ({lowest:.2} to {highest:.2})", label(base)));
    }
    items.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_core_is_read_from_a_list_of_ranges() {
        let last = |list: &str| {
            last_of_several_cores(&format!("Cpus_allowed:\t3\nCpus_allowed_list:\t{list}\nx: 1\n"))
        };
        assert_eq!(["0-1", "0-3,12", "5"].map(last), [Some(1), Some(12), None]);
    }

    #[test]
    fn a_ratio_is_the_median_of_the_ratios_within_each_round() {
        let turn = |figure: f64| Turn { figure, cores: 0.5, rejected: 1, ..Turn::default() };
        let figures = [[10.0, 40.0, 20.0], [20.0, 40.0, 30.0], [40.0, 80.0, 80.0]];
        let rounds = figures.map(|round| Vec::from(round.map(turn)));
        assert_eq!(
            summary(Part::Ack, &rounds, 2),
            "median, ack, node 2: 30.0 us of CPU per hook, 0.50 cores, 3 rejected in total, \
             2.00 times floor (1.50 to 2.00), 0.75 times node 1 (0.50 to 1.00)"
        );
    }
}
