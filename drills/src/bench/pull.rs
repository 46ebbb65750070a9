//! `bench pull`: the rate of a pull sink compared with an HTTP sink, the time from an ack to a waiting consumer, and the CPU
//! time of idle long polls.
//!
//! The consumers and the HTTP sink run on the load generator's thread.

use std::cell::Cell;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use hyper::{Method, StatusCode};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::clients::{self, Pace, Plan, on_this_thread};
use super::histogram::Histogram;
use super::ingest::round::Fresh;
use super::node::{Node, Serves, settings};
use super::protocol::Protocol;
use super::queue::sink::Sink;
use super::requests::{BODY_BYTES, Requests, SOURCE, body};
use super::{Bar, BenchOptions, BenchReport, Side, machine, median};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::http::Connection;
use crate::harness::load::{KEY_HEADER, PATIENCE, PREFIX, sign};
use crate::harness::sqs::{self, Client, Failure, SINK};
use crate::harness::{ports, replays};

const ROUNDS: usize = 4;
const SECONDS: u64 = 5;
const CONNECTIONS: usize = 256;
const CONSUMERS: usize = 32;

/// Hooks whose latency is measured, one at a time.
const TIMED_HOOKS: u64 = 1_000;

const WAITING_MESSAGES: u64 = 1_000_000;
const IDLE_POLLS: usize = 1_000;

/// The source of the idle polls. It gets no hooks.
const IDLE_SOURCE: &str = "idle";

const LONG_POLL_S: u64 = 20;

/// Each idle poll is renewed twice in this time.
const IDLE_FOR: Duration = Duration::from_secs(2 * LONG_POLL_S);

/// The node's last write after a load, the removal of a marker, happens within this many milliseconds.
const LAST_WRITE_MS: u64 = 35_000;

/// Timeout for filling the queue, for draining it, and for the compactions that follow.
const WITHIN: Duration = Duration::from_mins(10);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    // Each idle poll needs a file descriptor in this process too.
    let most = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: most, maximum: most });
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-pull-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let mut report =
        BenchReport { bench: "pull", bars: Vec::new(), lines: machine::describe(&directory)? };
    rates(options, &directory, &mut report)?;
    latency(&Fresh::below(&directory, "latency")?.0, &mut report)?;
    idle(options, &Fresh::below(&directory, "idle")?.0, &mut report)?;
    Ok(report)
}

/// Starts a node whose sources have pull sinks, and returns it with its pull port.
fn pull_node(directory: &Path) -> Result<(Node, u16), CannotInject> {
    let [port] = ports::free()?;
    let mut settings = settings(Serves::Deliveries { sink_port: 0 });
    settings["pull"] = sqs::section(port);
    settings["sources"][SOURCE]["sinks"] = json!([{"type": "pull", "name": SINK}]);
    settings["sources"][IDLE_SOURCE] = settings["sources"][SOURCE].clone();
    Ok((Node::start_with(directory, None, settings)?, port))
}

/// Runs `work` alongside consumers that delete every batch of a source, and count its messages in `deleted`.
async fn with_consumers<T>(
    clients: impl Iterator<Item = Client>,
    deleted: &Rc<Cell<u64>>,
    work: impl Future<Output = Result<T, CannotInject>>,
) -> Result<T, CannotInject> {
    let mut consumers = JoinSet::new();
    for client in clients {
        consumers.spawn_local(consume(client, Rc::clone(deleted)));
    }
    tokio::select! {
        result = work => result,
        Some(ended) = consumers.join_next() => {
            let Err(failure) = ended.or_cannot("run a consumer")?;
            Err(CannotInject(format!("cannot consume: {failure}")))
        }
    }
}

async fn consume(mut client: Client, deleted: Rc<Cell<u64>>) -> Result<!, Failure> {
    loop {
        let messages = client.receive(LONG_POLL_S).await?;
        let receipts: Vec<_> = messages.into_iter().map(|it| it.receipt_handle).collect();
        client.delete(&receipts).await?;
        deleted.set(deleted.get() + receipts.len() as u64);
    }
}

fn closed_load(options: &BenchOptions, node: &Node, measured: Duration) -> Plan {
    let connections = options.connections.unwrap_or(CONNECTIONS).max(1);
    Plan {
        port: node.http_port,
        connections,
        pace: Pace::Closed,
        warm_up: Duration::ZERO,
        measured,
    }
}

struct Rate {
    per_second: f64,
    /// The node's CPU time per hook, in microseconds.
    cpu_us: f64,
}

fn rates(
    options: &BenchOptions,
    directory: &Path,
    report: &mut BenchReport,
) -> Result<(), CannotInject> {
    let mut rates = [Vec::new(), Vec::new()];
    for round in 0..options.rounds.unwrap_or(ROUNDS).max(1) {
        // Alternate the order, so that no sink always runs first.
        for sink in [round % 2, 1 - round % 2] {
            let directory = Fresh::below(directory, "node")?;
            let measure = if sink == 0 { pushed } else { pulled };
            rates[sink].push(measure(options, &directory.0)?);
        }
    }
    for (sink, rates) in ["HTTP", "pull"].iter().zip(&rates) {
        let each: Vec<_> = rates.iter().map(|it| format!("{:.0}", it.per_second)).collect();
        report.lines.push(format!(
            "{sink} sink: {:.0} hooks per second acked and delivered ({}), {:.1} us of CPU per hook",
            median(rates.iter().map(|it| it.per_second).collect()),
            each.join(", "),
            median(rates.iter().map(|it| it.cpu_us).collect()),
        ));
    }
    let [http, pull] = &rates;
    let ratios = pull.iter().zip(http).map(|(pull, http)| pull.per_second / http.per_second);
    report.bars.push(Bar::new("pull_over_http", median(ratios.collect()), Side::AtLeast, 0.8));
    Ok(())
}

fn pushed(options: &BenchOptions, directory: &Path) -> Result<Rate, CannotInject> {
    let sink = Sink::bind()?;
    let node = Node::start(directory, Serves::Deliveries { sink_port: sink.port })?;
    on_this_thread(async {
        sink.serve()?;
        rate(options, &node, || sink.taken()).await
    })
}

fn pulled(options: &BenchOptions, directory: &Path) -> Result<Rate, CannotInject> {
    let ((node, port), deleted) = (pull_node(directory)?, Rc::new(Cell::new(0)));
    let clients = (0..CONSUMERS).map(|_| Client::new(port, SOURCE));
    on_this_thread(with_consumers(clients, &deleted, rate(options, &node, || deleted.get())))
}

/// Measures from the first request to the last delivery, because a closed load outruns the deliveries.
async fn rate(
    options: &BenchOptions,
    node: &Node,
    delivered: impl Fn() -> u64,
) -> Result<Rate, CannotInject> {
    let measured = Duration::from_secs(options.seconds.unwrap_or(SECONDS).max(1));
    let (plan, requests) = (closed_load(options, node, measured), Rc::new(Requests::new()));
    let (began, cpu_before) = (Instant::now(), node.cpu()?);
    clients::drive(plan, &requests, || node.cpu(), async || Ok(())).await?;
    let drained = async {
        while delivered() < requests.acked() {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(WITHIN, drained).await.or_cannot("deliver the hooks")?;
    let (hooks, cpu) = (requests.acked() as f64, node.cpu()?.saturating_sub(cpu_before));
    let per_second = hooks / began.elapsed().as_secs_f64();
    Ok(Rate { per_second, cpu_us: cpu.as_secs_f64() * 1e6 / hooks })
}

/// A message that arrives before its hook's ack counts as zero.
fn latency(directory: &Path, report: &mut BenchReport) -> Result<(), CannotInject> {
    let (node, port) = pull_node(directory)?;
    let (mut client, mut times) = (Client::new(port, SOURCE), Histogram::default());
    on_this_thread(async {
        let mut provider = Connection::to_port(node.http_port).await.or_cannot("connect")?;
        for number in 0..TIMED_HOOKS {
            let receive = async {
                let messages = client.receive(LONG_POLL_S).await.or_cannot("receive a hook")?;
                let message = messages.into_iter().next().ok_or("the long poll ended empty");
                Ok::<_, CannotInject>((message.or_cannot("receive a hook")?, Instant::now()))
            };
            let (acked, (message, received)) =
                tokio::try_join!(post(&mut provider, number), receive)?;
            times.record(received.saturating_duration_since(acked));
            client.delete(&[message.receipt_handle]).await.or_cannot("delete a message")?;
        }
        Ok(())
    })?;
    let [p50, p99, max] = [50, 99, 100].map(|percent| times.percentile_ms(percent));
    report.lines.push(format!(
        "from the ack to a waiting consumer, {TIMED_HOOKS} hooks: p50 {p50:.2} ms, p99 {p99:.2} ms, max {max:.2} ms"
    ));
    report.bars.push(Bar::new("ack_to_consumer_p99_ms", p99, Side::AtMost, 50.0));
    Ok(())
}

/// Posts a hook once the consumer has had time to start its poll, and returns the time of the ack.
async fn post(provider: &mut Connection, number: u64) -> Result<Instant, CannotInject> {
    sleep(POLL_INTERVAL).await;
    let (body, path) = (Bytes::from(body(number)), format!("{PREFIX}/{SOURCE}"));
    let (key, signature) = (number.to_string(), sign(&body));
    let headers = [(KEY_HEADER, key.as_str()), ("x-hub-signature-256", signature.as_str())];
    let answer = provider.send(Method::POST, &path, &headers, body, PATIENCE).await;
    match answer.or_cannot("post a hook")?.status {
        StatusCode::CREATED => Ok(Instant::now()),
        status => Err(CannotInject(format!("cannot post a hook: the node returned {status}"))),
    }
}

/// The messages wait in one queue and the polls at another, because a poll of the first would not be idle.
fn idle(
    options: &BenchOptions,
    directory: &Path,
    report: &mut BenchReport,
) -> Result<(), CannotInject> {
    let (node, port) = pull_node(directory)?;
    let rows = options.rows.unwrap_or(WAITING_MESSAGES);
    let limit_bytes = rows.saturating_mul(BODY_BYTES as u64);
    let requests = Rc::new(Requests::of(Protocol::Webhook, BODY_BYTES, limit_bytes));
    clients::run(closed_load(options, &node, WITHIN), &requests, || node.cpu(), async || Ok(()))?;
    let waiting = requests.acked();
    if waiting < rows {
        return Err(CannotInject(format!(
            "cannot fill the queue: {waiting} of {rows} hooks acked"
        )));
    }
    let measure = async {
        // Wait for the compactions of the load, and for the count of its backlog. A node that stays busy is measured anyway,
        // and misses the threshold.
        let (began, written_ms) = (Instant::now(), replays::now_ms() + LAST_WRITE_MS);
        while began.elapsed() < WITHIN {
            let counted_ms = node.control("/v1/sinks").await?["backlog_counted_at"].as_u64();
            let percent = cpu_percent(&node, Duration::from_secs(5)).await?;
            if counted_ms > Some(written_ms) && percent <= 10.0 {
                break;
            }
        }
        cpu_percent(&node, IDLE_FOR).await
    };
    let clients = (0..IDLE_POLLS).map(|_| Client::new(port, IDLE_SOURCE));
    let percent = on_this_thread(with_consumers(clients, &Rc::default(), measure))?;
    report.lines.push(format!(
        "{IDLE_POLLS} idle long polls and {waiting} waiting messages: {percent:.2}% of a core over {IDLE_FOR:?}"
    ));
    report.bars.push(Bar::new("idle_cpu_percent", percent, Side::AtMost, 2.0));
    Ok(())
}

/// Returns the node's share of one core during the next `interval`.
async fn cpu_percent(node: &Node, interval: Duration) -> Result<f64, CannotInject> {
    let (began, before) = (Instant::now(), node.cpu()?);
    sleep(interval).await;
    Ok(100.0 * node.cpu()?.saturating_sub(before).div_duration_f64(began.elapsed()))
}
