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

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, sleep_until, timeout};

use super::histogram::Histogram;
use super::requests::Requests;
use crate::harness::drill::{CannotInject, OrCannot};

/// The maximum size of a response, including its head.
const ANSWER_BYTES: usize = 4_096;

/// Timeout for the last responses.
const PATIENCE: Duration = Duration::from_secs(20);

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
    /// The number of 201 responses within [`Answers::lasted`].
    pub(super) acked: u64,
    /// The number of other responses.
    pub(super) refused: u64,
    pub(super) lasted: Duration,
    /// The latency of the 201 responses.
    pub(super) latency: Histogram,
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
        let connection = Connection::open(plan.port).await.or_cannot("connect the load")?;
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
    sleep(plan.measured).await;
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
    let latency = tally.latency.take();
    let (acked, refused) = (tally.acked.get(), tally.refused.get());
    Ok(Answers { acked, refused, lasted, latency, cpu, seen })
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
}

impl Tally {
    fn answered(&self, acked: bool, took: Duration) {
        if self.phase.get() != Phase::Measured {
            return;
        }
        if acked {
            self.acked.set(self.acked.get() + 1);
            self.latency.borrow_mut().record(took);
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
            self.post(Instant::now()).await?;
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
            self.post(if had_to_wait { due } else { Instant::now() }).await?;
            due += schedule.every;
        }
        Ok(())
    }

    async fn post(&mut self, since: Instant) -> io::Result<()> {
        self.requests.write(&mut self.request);
        let acked = self.connection.post(&self.request).await?;
        self.tally.answered(acked, since.elapsed());
        Ok(())
    }
}

/// A keep-alive connection that parses just enough HTTP to find the end of a response.
struct Connection {
    stream: TcpStream,
    buffer: Box<[u8; ANSWER_BYTES]>,
    /// The length of the last 201. The next has the same length, so its length and status line identify it.
    expected: usize,
}

impl Connection {
    async fn open(port: u16) -> io::Result<Self> {
        let stream = TcpStream::connect(SocketAddr::from((Ipv4Addr::LOCALHOST, port))).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, buffer: Box::new([0; ANSWER_BYTES]), expected: 0 })
    }

    /// Sends a request and returns whether the response was a 201.
    async fn post(&mut self, request: &[u8]) -> io::Result<bool> {
        self.stream.write_all(request).await?;
        let mut filled = 0;
        loop {
            let room = self.buffer.get_mut(filled..).unwrap_or_default();
            let read = self.stream.read(room).await?;
            if read == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            filled += read;
            let answer = self.buffer.get(..filled).unwrap_or_default();
            let acked = is_created(answer);
            if acked && filled == self.expected {
                return Ok(true);
            }
            match answer_length(answer)? {
                Some(length) if length == filled => {
                    if acked {
                        self.expected = length;
                    }
                    return Ok(acked);
                }
                Some(length) if length < filled => {
                    return Err(io::Error::other("more than one answer to one request"));
                }
                Some(_) | None => {}
            }
        }
    }
}

fn is_created(answer: &[u8]) -> bool {
    answer.starts_with(b"HTTP/1.1 201 ")
}

/// Returns the total length of a response or request, or `None` if its head is incomplete.
pub(super) fn answer_length(answer: &[u8]) -> io::Result<Option<usize>> {
    const NAME: &[u8] = b"content-length:";
    let Some(head) = memchr::memmem::find(answer, b"\r\n\r\n") else {
        return Ok(None);
    };
    let lines = answer.get(..head).unwrap_or_default().rsplit(|byte| *byte == b'\n');
    let length =
        lines.filter_map(|line| line.split_at_checked(NAME.len())).find_map(|(name, value)| {
            let value =
                std::str::from_utf8(value).ok().filter(|_| name.eq_ignore_ascii_case(NAME))?;
            value.trim().parse::<usize>().ok()
        });
    let length = length.ok_or_else(|| io::Error::other("an answer without a content-length"))?;
    Ok(Some(head + 4 + length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_ends_where_its_length_says() {
        let answer = b"HTTP/1.1 201 Created\r\nContent-Length: 2\r\ndate: now\r\n\r\nok";
        assert_eq!(answer_length(answer).unwrap(), Some(answer.len()));
        assert_eq!(answer_length(&answer[..answer.len() - 1]).unwrap(), Some(answer.len()));
        assert_eq!(answer_length(&answer[..50]).unwrap(), None);
        assert!(answer_length(b"HTTP/1.1 201 Created\r\n\r\n").is_err());
        assert!(is_created(answer) && !is_created(b"HTTP/1.1 503 Service Unavailable\r\n"));
    }
}
