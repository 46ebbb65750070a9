//! Loud tenants flood the node with hooks for sinks that hang, while a quiet tenant must remain unaffected.
//!
//! The quiet tenant sends a hook every few milliseconds, timed from the request to its arrival at the sink. The phases
//! are: alone, with the backlog of one loud tenant, with the backlogs of several, and with growing backlogs, which also
//! share its fsyncs. In the last phase the backlogs are its own: those of a slow, a hanging and an unpolled sink. If the
//! loud tenants could take every dispatch slot, the quiet tenant would wait for an attempt timeout each time.
//! The slowdown is reported. Its limit is far above the noise of a busy machine and far below that
//! timeout.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report};
use crate::harness::http::Connection;
use crate::harness::load::{PATIENCE, PREFIX, SECRET, sign};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::scratch::Scratch;
use crate::harness::stage::on_a_runtime;
use crate::harness::timings::millis;
use crate::harness::{ports, sqs};

/// Default duration of each phase.
const MEASURED: Duration = Duration::from_millis(1_500);

/// The nodes with and without a backlog are timed in alternating slices of this length, because fsync tail latency varies
/// from minute to minute.
const SLICE: Duration = Duration::from_millis(100);

/// Interval between hooks of the quiet tenant.
const EVERY: Duration = Duration::from_millis(10);

/// Default backlog of the first loud tenant at the start of the second phase.
const BACKLOG: u64 = 10_000;

/// The other loud tenants, and the backlog of each at the start of the third phase. They arrive one after another, and
/// each takes as many dispatch slots as it is allowed.
const CROWD: [&str; 4] = ["loud-1", "loud-2", "loud-3", "loud-4"];
const BACKLOG_EACH: u64 = 1_000;

/// Time for dispatch to claim a loud tenant's full share of the backlog, after which the backlog is at rest.
const SETTLES: Duration = Duration::from_secs(1);

/// Compaction of the backlog also occupies a core, so wait one more second per this many rows.
const COMPACTED_A_SECOND: u64 = 25_000;

/// Number of clients that create the backlog.
const FLOOD: usize = 32;

/// Interval between hooks of each flooding client during measurement. The flood continues but leaves the CPU to the node.
const TRICKLE: Duration = Duration::from_millis(250);

/// Attempt timeout for the hanging sink, long enough for an attempt to hold its slot throughout the short form of the
/// drill.
const GIVES_UP_AFTER: Duration = Duration::from_secs(29);

/// The time that the slow sink takes. It is below that after which an attempt releases its slot.
const SLOW_SINK: Duration = Duration::from_millis(800);

/// Name of the violated property. Fairness is not one of the numbered per-hook guarantees.
const FAIRNESS: &str = "fairness";

/// Longest wait for the last hook of the quiet tenant.
const ARRIVED_WITHIN: Duration = Duration::from_secs(60);

/// Maximum slowdown of the quiet tenant relative to running alone, at the median and the 99th percentile.
const SLOWER_MAX: f64 = 10.0;

/// Latencies below this are never a violation. It is a fraction of the time for which an attempt can hold a slot.
const SLOW: Duration = Duration::from_millis(250);

/// A phase ends once its latest hook has waited this long. That decides the verdict, and each further slice would wait as long.
const STARVED: Duration = Duration::from_secs(10);

/// The latency percentiles that are reported and checked for each phase.
const PERCENTS: [usize; 2] = [50, 99];

/// Runs the drill.
///
/// # Errors
/// When the drill cannot be set up or cannot inject its fault.
pub fn run(options: &DrillOptions) -> Result<Report, CannotInject> {
    on_a_runtime(async {
        let began = Instant::now();
        let mut report = Report::new("noisy_neighbour", options.seed);
        let mut all = Turn::default();
        // Repeat short phases: disk latency varies by the minute, so long phases would not be comparable.
        let turns = options.cycles.unwrap_or(1);
        for _turn in 0..turns {
            let measured = options.lasting.unwrap_or(MEASURED);
            all.add(Turn::take(measured, options.rows.unwrap_or(BACKLOG)).await?);
        }
        let Turn {
            mut alone,
            mut at_rest,
            mut crowded,
            mut growing,
            mut siblings,
            accepted,
            loud_attempts,
        } = all;
        for (what, times) in [
            ("alone", &mut alone),
            ("backlog", &mut at_rest),
            ("crowd", &mut crowded),
            ("flood", &mut growing),
            ("siblings", &mut siblings),
        ] {
            times.sort_unstable_by_key(|took| took.unwrap_or(Duration::MAX));
            for percent in PERCENTS {
                report.count(format!("{what}_p{percent}_ms"), hundredths(at(times, percent)));
            }
        }
        judge(&mut report, "backlog", &alone, &at_rest);
        judge(&mut report, "crowd", &alone, &crowded);
        judge(&mut report, "flood", &alone, &growing);
        judge(&mut report, "siblings", &alone, &siblings);
        report.count("loud_attempts", loud_attempts);
        let timed = alone.len() + at_rest.len() + crowded.len() + growing.len() + siblings.len();
        report.acked = accepted.saturating_add(u64::try_from(timed).unwrap_or(u64::MAX));
        report.elapsed_ms = began.elapsed().as_millis();
        Ok(report)
    })
}

/// Measurements from one or more nodes.
#[derive(Default)]
struct Turn {
    alone: Times,
    at_rest: Times,
    crowded: Times,
    growing: Times,
    siblings: Times,
    /// Hooks accepted into the backlogs.
    accepted: u64,
    loud_attempts: usize,
}

impl Turn {
    async fn take(measured: Duration, backlog: u64) -> Result<Self, CannotInject> {
        let quick = Sink::start(Duration::ZERO).await?;
        let (slow, hanging) =
            (Sink::start(SLOW_SINK).await?, Sink::start(GIVES_UP_AFTER * 2).await?);
        let start = async || Timed::start(&quick, &slow, &hanging).await;
        let node = start().await?;
        let port = node.port;
        let mut accepted = flood(port, "loud", backlog).await?;
        sleep(SETTLES + Duration::from_secs(backlog / COMPACTED_A_SECOND)).await;
        let control = start().await?;
        let (mut alone, mut at_rest) = (Times::new(), Times::new());
        for _ in 0..measured.as_millis().div_ceil(SLICE.as_millis()) {
            alone.extend(control.slice(&node, &quick).await?);
            at_rest.extend(node.slice(&control, &quick).await?);
            if is_starved(&at_rest) {
                break;
            }
        }
        drop(control);
        for loud in CROWD {
            accepted += flood(port, loud, BACKLOG_EACH).await?;
        }
        sleep(SETTLES).await;
        let crowded = quick.time(port, measured).await?;
        let mut clients = JoinSet::new();
        (0..FLOOD).for_each(|_| drop(clients.spawn(trickle(port))));
        let growing = quick.time(port, measured).await?;
        drop(clients);
        drop(node);
        let (node, control, mut siblings) = (start().await?, start().await?, Times::new());
        accepted += flood(node.port, "siblings", backlog).await?;
        sleep(SETTLES + Duration::from_secs(backlog / COMPACTED_A_SECOND)).await;
        for _ in 0..measured.as_millis().div_ceil(SLICE.as_millis()) {
            alone.extend(control.slice(&node, &quick).await?);
            siblings.extend(node.slice(&control, &quick).await?);
            if is_starved(&siblings) {
                break;
            }
        }
        let loud_attempts = hanging.arrived();
        Ok(Self { alone, at_rest, crowded, growing, siblings, accepted, loud_attempts })
    }

    fn add(&mut self, other: Self) {
        self.alone.extend(other.alone);
        self.at_rest.extend(other.at_rest);
        self.crowded.extend(other.crowded);
        self.growing.extend(other.growing);
        self.siblings.extend(other.siblings);
        self.accepted += other.accepted;
        self.loud_attempts += other.loud_attempts;
    }
}

fn is_starved(times: &Times) -> bool {
    times.last().is_some_and(|took| took.is_none_or(|took| took > STARVED))
}

/// A node with every source of the drill.
struct Timed {
    node: Node,
    port: u16,
    _scratch: Scratch,
}

impl Timed {
    async fn start(quick: &Sink, slow: &Sink, hanging: &Sink) -> Result<Self, CannotInject> {
        let scratch = Scratch::on_disk()?;
        let mut sources = json!({"quiet": source("quiet", quick), "loud": source("loud", hanging)});
        for loud in CROWD {
            sources[loud] = source(loud, hanging);
        }
        sources["siblings"] = source("quiet", slow);
        let [slow, hanging] = [slow, hanging].map(|sink| source("", sink)["sinks"][0].take());
        sources["siblings"]["sinks"] = json!([slow, hanging, {"type": "pull", "name": "unpolled"}]);
        let [pull_port] = ports::free()?;
        let setup = NodeSetup::new(scratch.path(), &scratch.subdirectory("data")?, &quick.url())?
            .with_config(&json!({"sources": sources, "pull": sqs::section(pull_port)}))?;
        let node = setup.start().await.or_cannot("start the node")?;
        Ok(Self { node, port: setup.http_port(), _scratch: scratch })
    }

    /// Times the quiet tenant with the other node paused, since a backlog's load on the machine would slow both nodes.
    async fn slice(&self, other: &Self, quick: &Sink) -> Result<Times, CannotInject> {
        other.node.signal(Signal::STOP)?;
        self.node.signal(Signal::CONT)?;
        sleep(EVERY).await;
        quick.time(self.port, SLICE).await
    }
}

fn source(tenant: &str, sink: &Sink) -> Value {
    json!({
        "tenant": tenant,
        "verify": {"type": "github", "secret": SECRET},
        "sinks": [{
            "type": "http",
            "url": sink.url(),
            "allow_unsigned": true,
            "timeout_ms": millis(GIVES_UP_AFTER),
        }],
    })
}

/// Latencies of the quiet tenant's hooks, sorted before percentiles are computed. `None` is a hook that did not arrive.
type Times = Vec<Option<Duration>>;

/// Compares the latencies under contention with the baseline.
fn judge(report: &mut Report, what: &str, alone: &Times, beside: &Times) {
    for percent in PERCENTS {
        let (alone, beside) = (at(alone, percent), at(beside, percent));
        let slower = beside.div_duration_f64(alone.max(Duration::from_micros(1)));
        report.count(format!("{what}_slower_p{percent}"), (slower * 100.0).round() / 100.0);
        if slower > SLOWER_MAX && beside > SLOW {
            report.violated_as(
                FAIRNESS,
                format!(
                    "percentile {percent} of the quiet tenant went from {} to {} ms",
                    millis(alone),
                    millis(beside)
                ),
            );
        }
    }
    let missing = alone.iter().chain(beside).filter(|took| took.is_none()).count();
    if missing > 0 {
        report.violated_as(
            FAIRNESS,
            format!("{missing} hooks of the quiet tenant had not arrived after {ARRIVED_WITHIN:?}"),
        );
    }
}

/// Converts to milliseconds, rounded to two decimal places.
fn hundredths(time: Duration) -> f64 {
    (time.as_secs_f64() * 100_000.0).round() / 100.0
}

fn at(times: &Times, percent: usize) -> Duration {
    percentile(times, percent).unwrap_or(ARRIVED_WITHIN)
}

fn percentile(times: &Times, percent: usize) -> Option<Duration> {
    let at = (times.len() * percent).div_ceil(100).saturating_sub(1);
    times.get(at).copied().flatten()
}

/// A server that records the arrival time of each hook, and responds after a delay.
struct Sink {
    port: u16,
    arrivals: Arc<Mutex<Vec<(usize, Instant)>>>,
}

impl Sink {
    async fn start(delay: Duration) -> Result<Self, CannotInject> {
        let listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).await;
        let listener = listener.or_cannot("listen as the sink")?;
        let port = listener.local_addr().or_cannot("listen as the sink")?.port();
        let arrivals = Arc::<Mutex<Vec<_>>>::default();
        let notes = Arc::clone(&arrivals);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, delay, Arc::clone(&notes)));
            }
        });
        Ok(Self { port, arrivals })
    }

    fn url(&self) -> String {
        format!("http://127.0.0.1:{}/hooks", self.port)
    }

    fn arrived(&self) -> usize {
        self.arrivals.lock().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Sends hooks of the quiet tenant for a while and waits until each has arrived.
    async fn time(&self, port: u16, measured: Duration) -> Result<Times, CannotInject> {
        self.arrivals.lock().unwrap_or_else(PoisonError::into_inner).clear();
        let mut connection = Connection::to_port(port).await.or_cannot("connect")?;
        let (begun, mut sent) = (Instant::now(), Vec::new());
        while begun.elapsed() < measured {
            let next = Instant::now() + EVERY;
            sent.push(Instant::now());
            post(&mut connection, "quiet", sent.len() - 1).await?;
            sleep_until(next.into()).await;
        }
        let last = Instant::now();
        while self.arrived() < sent.len() && last.elapsed() < ARRIVED_WITHIN {
            sleep(EVERY).await;
        }
        let arrivals = self.arrivals.lock().unwrap_or_else(PoisonError::into_inner);
        let mut took: Times = vec![None; sent.len()];
        for (number, at) in arrivals.iter() {
            if let (Some(took), Some(sent)) = (took.get_mut(*number), sent.get(*number)) {
                took.get_or_insert(at.saturating_duration_since(*sent));
            }
        }
        Ok(took)
    }
}

async fn serve(stream: TcpStream, delay: Duration, notes: Arc<Mutex<Vec<(usize, Instant)>>>) {
    let service = service_fn(|request: Request<Incoming>| {
        let notes = Arc::clone(&notes);
        async move {
            let body = request.into_body().collect().await.map(|body| body.to_bytes());
            let number = body.ok().and_then(|body| std::str::from_utf8(&body).ok()?.parse().ok());
            let note = (number.unwrap_or(usize::MAX), Instant::now());
            notes.lock().unwrap_or_else(PoisonError::into_inner).push(note);
            if !delay.is_zero() {
                sleep(delay).await;
            }
            Ok::<_, !>(Response::new(Empty::<Bytes>::new()))
        }
    });
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// Posts a hook with `number` as its body. Any response other than 201 is an error.
async fn post(
    connection: &mut Connection,
    source: &str,
    number: usize,
) -> Result<(), CannotInject> {
    let body = number.to_string();
    let (path, signature) = (format!("{PREFIX}/{source}"), sign(body.as_bytes()));
    let headers = [("x-hub-signature-256", signature.as_str())];
    let answer = connection.send(Method::POST, &path, &headers, Bytes::from(body), PATIENCE).await;
    match answer.or_cannot("have a hook taken")?.status {
        StatusCode::CREATED => Ok(()),
        status => Err(CannotInject(format!("cannot have a hook taken: it was answered {status}"))),
    }
}

/// Posts about `count` hooks for a loud tenant. Returns the number accepted.
async fn flood(port: u16, loud: &'static str, count: u64) -> Result<u64, CannotInject> {
    let mut clients = JoinSet::new();
    let each = usize::try_from(count).unwrap_or(usize::MAX).div_ceil(FLOOD);
    let mut accepted = 0;
    for _ in 0..FLOOD {
        clients.spawn(async move {
            let mut connection = Connection::to_port(port).await.or_cannot("connect")?;
            for number in 0..each {
                post(&mut connection, loud, number).await?;
            }
            Ok::<_, CannotInject>(u64::try_from(each).unwrap_or(u64::MAX))
        });
    }
    while let Some(ended) = clients.join_next().await {
        accepted += ended.or_cannot("run a client")??;
    }
    Ok(accepted)
}

async fn trickle(port: u16) -> Result<(), CannotInject> {
    let mut connection = Connection::to_port(port).await.or_cannot("connect")?;
    loop {
        post(&mut connection, "loud", 0).await?;
        sleep(TRICKLE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(each_ms: u64, last_ms: u64) -> Times {
        let mut times = vec![Some(Duration::from_millis(each_ms)); 199];
        times.extend([Some(Duration::from_millis(last_ms)); 3]);
        times
    }

    fn verdict(alone: &Times, beside: &Times) -> String {
        let mut report = Report::new("noisy_neighbour", 1);
        judge(&mut report, "backlog", alone, beside);
        serde_json::to_string(&report).unwrap()
    }

    #[test]
    fn ten_times_slower_is_a_violation_only_where_it_is_slow() {
        let alone = times(2, 5);
        for (beside, violated) in [
            (times(2, 5), false),
            (times(40, 90), false),
            (times(2, 251), true),
            (times(300, 300), true),
        ] {
            assert_eq!(verdict(&alone, &beside).contains("\"violated\""), violated);
        }
        assert!(!verdict(&times(200, 900), &times(900, 5_000)).contains("\"violated\""));
    }

    #[test]
    fn a_hook_that_never_arrives_is_a_violation() {
        let mut beside = times(2, 5);
        beside.push(None);
        assert!(verdict(&times(2, 5), &beside).contains("1 hooks of the quiet tenant"));
    }
}
