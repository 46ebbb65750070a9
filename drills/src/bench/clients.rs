//! The load generator. It shares the cores with the server, so it is kept cheap: one thread, prebuilt requests, and one
//! write and one read per request.
//!
//! A *closed* load sends a connection's next request when the previous response arrives, which finds the peak rate. A
//! *paced* load sends on a schedule and measures a delayed request from when it was due, so that a slow response does not
//! hide the requests queued behind it (coordinated omission).

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::Buf;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, sleep_until, timeout};

use super::histogram::Histogram;
use super::protocol::Protocol;
use super::requests::Requests;
use crate::harness::drill::{CannotInject, OrCannot};

/// The maximum size of a response, including its head.
const ANSWER_BYTES: usize = 4_096;

/// Timeout for the last responses.
const PATIENCE: Duration = Duration::from_secs(20);

/// The interval at which a load checks its byte limit.
const LIMIT_INTERVAL: Duration = Duration::from_millis(50);

/// The pacing of a load.
#[derive(Clone, Copy, Debug)]
pub(super) enum Pace {
    /// Each connection sends as soon as it has a response.
    Closed,
    /// A fixed number of requests per second, over all connections.
    PerSecond(f64),
}

/// The target, concurrency, pace and duration of a load.
#[derive(Clone, Copy, Debug)]
pub(super) struct Plan {
    pub(super) port: u16,
    pub(super) connections: usize,
    pub(super) pace: Pace,
    /// Not measured.
    pub(super) warm_up: Duration,
    pub(super) measured: Duration,
}

/// The result of a load.
#[derive(Clone, Debug)]
pub(super) struct Answers<T> {
    /// The number of acks within [`Answers::lasted`].
    pub(super) acked: u64,
    /// The number of other responses.
    pub(super) refused: u64,
    pub(super) lasted: Duration,
    /// The latency of the acks, from when each request was due.
    pub(super) latency: Histogram,
    /// The same from when each request was sent, which leaves out the wait for its connection's previous response.
    pub(super) from_send: Histogram,
    /// CPU time of the server.
    pub(super) cpu: Duration,
    /// The results of `look` just before and just after the measured interval.
    pub(super) seen: (T, T),
}

impl<T> Answers<T> {
    /// Acks per second.
    pub(super) fn per_second(&self) -> f64 {
        self.acked as f64 / self.lasted.as_secs_f64()
    }

    /// The server's CPU time per ack, in microseconds.
    pub(super) fn cpu_us(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.acked as f64
    }
}

/// Runs a load against a port. `cpu` returns the server's CPU time so far. `look` is called before and after the measured
/// interval, while the load is running, and may be slow.
///
/// # Errors
/// A connection fails, or `cpu` or `look` fails.
pub(super) fn run<T>(
    plan: Plan,
    requests: &Rc<Requests>,
    cpu: impl Fn() -> Result<Duration, CannotInject>,
    look: impl AsyncFnMut() -> Result<T, CannotInject>,
) -> Result<Answers<T>, CannotInject> {
    on_this_thread(drive(plan, requests, cpu, look))
}

/// Runs a load, and any tasks that share its thread, on a single-threaded runtime.
pub(super) fn on_this_thread<T>(
    work: impl Future<Output = Result<T, CannotInject>>,
) -> Result<T, CannotInject> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.or_cannot("start the load generator")?;
    LocalSet::new().block_on(&runtime, work)
}

/// Like [`run`], for use inside [`on_this_thread`].
pub(super) async fn drive<T>(
    plan: Plan,
    requests: &Rc<Requests>,
    cpu: impl Fn() -> Result<Duration, CannotInject>,
    mut look: impl AsyncFnMut() -> Result<T, CannotInject>,
) -> Result<Answers<T>, CannotInject> {
    let tally = Rc::new(Tally::default());
    let mut clients = JoinSet::new();
    let begin = Instant::now();
    for number in 0..plan.connections {
        let connection = Connection::open(plan.port, requests.protocol()).await;
        let connection = connection.or_cannot("connect the load")?;
        let requests = Rc::clone(requests);
        let client = Client { connection, requests, tally: Rc::clone(&tally), request: Vec::new() };
        match plan.pace {
            Pace::Closed => clients.spawn_local(client.closed()),
            Pace::PerSecond(rate) => clients.spawn_local(client.paced(Schedule {
                begin,
                number,
                every: Duration::from_secs_f64(plan.connections as f64 / rate.max(1.0)),
            })),
        };
    }
    sleep(plan.warm_up).await;
    let seen = look().await?;
    let (started, cpu_before) = (Instant::now(), cpu()?);
    tally.phase.set(Phase::Measured);
    loop {
        sleep(plan.measured.saturating_sub(started.elapsed()).min(LIMIT_INTERVAL)).await;
        if started.elapsed() >= plan.measured || requests.is_over_limit() {
            break;
        }
    }
    tally.phase.set(Phase::After);
    let (lasted, cpu) = (started.elapsed(), cpu()?.saturating_sub(cpu_before));
    let seen = (seen, look().await?);
    tally.phase.set(Phase::Over);
    let last_answers = async {
        while let Some(ended) = clients.join_next().await {
            ended.or_cannot("run a client")?.or_cannot("keep a connection of the load")?;
        }
        Ok(())
    };
    timeout(PATIENCE, last_answers).await.or_cannot("end the load: an answer is missing")??;
    let (latency, from_send) = (tally.latency.take(), tally.from_send.take());
    let (acked, refused) = (tally.acked.get(), tally.refused.get());
    Ok(Answers { acked, refused, lasted, latency, from_send, cpu, seen })
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    WarmUp,
    Measured,
    /// The load continues during the final `look`.
    After,
    Over,
}

/// Shared by the clients, which all run on one thread.
#[derive(Default)]
struct Tally {
    phase: Cell<Phase>,
    acked: Cell<u64>,
    refused: Cell<u64>,
    latency: RefCell<Histogram>,
    from_send: RefCell<Histogram>,
}

impl Tally {
    fn answered(&self, acked: bool, queued: Duration, from_send: Duration) {
        if self.phase.get() != Phase::Measured {
            return;
        }
        if acked {
            self.acked.set(self.acked.get() + 1);
            self.latency.borrow_mut().record(queued + from_send);
            self.from_send.borrow_mut().record(from_send);
        } else {
            self.refused.set(self.refused.get() + 1);
        }
    }
}

/// The send times of one connection, staggered evenly among those of the others.
struct Schedule {
    begin: Instant,
    number: usize,
    every: Duration,
}

struct Client {
    connection: Connection,
    requests: Rc<Requests>,
    tally: Rc<Tally>,
    request: Vec<u8>,
}

impl Client {
    async fn closed(mut self) -> io::Result<()> {
        while self.tally.phase.get() != Phase::Over {
            self.post(None).await?;
        }
        Ok(())
    }

    async fn paced(mut self, schedule: Schedule) -> io::Result<()> {
        // A golden-ratio step, so that consecutive connections are not consecutive in time.
        let share = (schedule.number as f64 * 0.618_033_988_75).fract();
        let mut due = schedule.begin + schedule.every.mul_f64(share);
        while self.tally.phase.get() != Phase::Over {
            let had_to_wait = due <= Instant::now();
            if !had_to_wait {
                sleep_until(due.into()).await;
            }
            // The timer fires up to a millisecond late. That delay is the generator's, so it is not counted.
            self.post(had_to_wait.then_some(due)).await?;
            due += schedule.every;
        }
        Ok(())
    }

    /// Sends the next request. `overdue` is the time at which it was due, if it had to wait for the connection.
    async fn post(&mut self, overdue: Option<Instant>) -> io::Result<()> {
        let sent = Instant::now();
        let queued = overdue.map_or(Duration::ZERO, |due| sent.saturating_duration_since(due));
        let rest = self.requests.write(&mut self.request);
        let acked = self.connection.post(Buf::chain(self.request.as_slice(), rest)).await?;
        if acked {
            self.requests.count_ack();
        }
        self.tally.answered(acked, queued, sent.elapsed());
        Ok(())
    }
}

/// A connection with one request in flight.
struct Connection {
    stream: TcpStream,
    protocol: Protocol,
    buffer: Box<[u8; ANSWER_BYTES]>,
}

impl Connection {
    async fn open(port: u16, protocol: Protocol) -> io::Result<Self> {
        let stream = TcpStream::connect(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await?;
        stream.set_nodelay(true)?;
        let mut connection = Self { stream, protocol, buffer: Box::new([0; ANSWER_BYTES]) };
        for message in protocol.handshake() {
            connection.post(message.as_slice()).await?;
        }
        Ok(connection)
    }

    /// Sends a request and returns whether the response was an ack.
    async fn post(&mut self, mut request: impl Buf) -> io::Result<bool> {
        self.stream.write_all_buf(&mut request).await?;
        let mut filled = 0;
        loop {
            let room = self.buffer.get_mut(filled..).unwrap_or_default();
            let read = self.stream.read(room).await?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            filled += read;
            let response = self.buffer.get(..filled).unwrap_or_default();
            if let Some(acked) = self.protocol.is_ack(response)? {
                return Ok(acked);
            }
        }
    }
}
