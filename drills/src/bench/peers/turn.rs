//! One turn: a contender under load, on a directory that is deleted afterwards.

use std::fs::File;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::contender::{Contender, Kind};
use super::results::{Figures, Sample};
use super::servers::Server;
use super::{floor, node};
use crate::bench::blob::peak;
use crate::bench::clients::{self, Pace, Plan};
use crate::bench::process::{Process, our_cpu};
use crate::bench::requests::Requests;
use crate::harness::drill::{CannotInject, OrCannot};

const WARM_UP: Duration = Duration::from_secs(1);

/// PostgreSQL has a process per connection, and is slower with more than this.
const POSTGRES_CONNECTIONS: usize = 64;

/// A load ends early after this many bytes of bodies, or after a quarter of the free disk space: a contender may keep a body
/// in its log, its store and its archive.
const LIMIT_BYTES: u64 = 8 << 30;

/// Redis keeps every body in memory, so its limit is lower.
const REDIS_LIMIT_BYTES: u64 = 4 << 30;

#[derive(Clone, Copy, Debug)]
pub(super) struct Turn<'a> {
    /// The parent of the turn's directory.
    pub(super) base: &'a Path,
    pub(super) kib: u16,
    pub(super) connections: usize,
    pub(super) measured: Duration,
}

/// The result of a turn.
pub(super) struct Measured {
    pub(super) figures: Figures,
    /// The server's version and durability settings.
    pub(super) settings: String,
    /// Only a node has samples.
    pub(super) samples: Vec<Sample>,
}

/// The load of a turn.
pub(super) struct Load {
    pub(super) requests: Rc<Requests>,
    connections: usize,
    pub(super) measured: Duration,
}

impl Turn<'_> {
    pub(super) fn run(self, contender: &Contender) -> Result<Measured, CannotInject> {
        // Complete the writes and deletions of the previous turn, so that this one does not pay for them.
        let base = File::open(self.base).or_cannot("open the directory")?;
        rustix::fs::syncfs(&base).or_cannot("sync the file system")?;
        let disk = rustix::fs::fstatvfs(&base).or_cannot("read the free disk space")?;
        let kind = contender.kind;
        let limit = if kind == Kind::Redis { REDIS_LIMIT_BYTES } else { LIMIT_BYTES };
        let limit = limit.min(disk.f_bavail.saturating_mul(disk.f_frsize) / 4);
        let most = if kind == Kind::Postgres { POSTGRES_CONNECTIONS } else { usize::MAX };
        let load = Load {
            requests: Rc::new(Requests::of(kind.protocol(), usize::from(self.kib) * 1024, limit)),
            connections: self.connections.min(most),
            measured: self.measured,
        };
        let directory = scratch(self.base)?;
        let (directory, program) = (directory.path(), contender.program.as_deref());
        let server = match (kind, program) {
            (Kind::Redis, Some(program)) => Server::redis(program, directory),
            (Kind::Postgres, Some(program)) => Server::postgres(program, directory),
            (Kind::Restate, Some(program)) => Server::restate(program, directory),
            (Kind::Floor | Kind::FloorFull, _) => {
                return floor::measure(kind == Kind::FloorFull, directory, &load);
            }
            _ => return node::measure(contender, directory, &load),
        }?;
        // The CPU time and memory of PostgreSQL are spread over many processes, and are not reported.
        let process = (kind != Kind::Postgres).then_some(&server.process);
        let figures = clients::on_this_thread(load.drive(server.port, process))?;
        server.check_stored(load.requests.acked())?;
        Ok(Measured { figures, settings: server.settings, samples: Vec::new() })
    }
}

impl Load {
    /// Runs the load, and returns the figures of its measured interval.
    pub(super) async fn drive(
        &self,
        port: u16,
        server: Option<&Process>,
    ) -> Result<Figures, CannotInject> {
        let Self { connections, measured, .. } = *self;
        let plan = Plan { port, connections, pace: Pace::Closed, warm_up: WARM_UP, measured };
        let cpu = || server.map_or(Ok(Duration::ZERO), Process::cpu);
        let answers = clients::drive(plan, &self.requests, cpu, async || our_cpu()).await?;
        if answers.acked == 0 {
            return Err(CannotInject(format!("no ack, and {} rejections", answers.refused)));
        }
        let (before, after) = answers.seen;
        Ok(Figures {
            per_second: answers.per_second(),
            p50_ms: answers.latency.percentile_ms(50),
            p99_ms: answers.latency.percentile_ms(99),
            cpu_us: server.map(|_| answers.cpu_us()),
            peak_rss_mib: server.and_then(peak_rss_mib),
            generator_cpu_us: micros_each(after.saturating_sub(before), answers.acked),
            rejected: answers.refused,
            connections,
            cut_short: answers.lasted < measured,
        })
    }
}

/// The time and the CPU times before the first request of a load.
pub(super) struct Start {
    at: Instant,
    cpu: Duration,
    generator_cpu: Duration,
}

impl Start {
    pub(super) fn now(server: &Process) -> Result<Self, CannotInject> {
        Ok(Self { at: Instant::now(), cpu: server.cpu()?, generator_cpu: our_cpu()? })
    }

    /// Replaces the rate and the costs with those since the first request, which include the warm-up and any backlog.
    pub(super) fn until_now(
        &self,
        server: &Process,
        acked: u64,
        figures: Figures,
    ) -> Result<Figures, CannotInject> {
        Ok(Figures {
            per_second: acked as f64 / self.at.elapsed().as_secs_f64(),
            cpu_us: Some(micros_each(server.cpu()?.saturating_sub(self.cpu), acked)),
            peak_rss_mib: peak_rss_mib(server),
            generator_cpu_us: micros_each(our_cpu()?.saturating_sub(self.generator_cpu), acked),
            ..figures
        })
    }
}

fn peak_rss_mib(process: &Process) -> Option<f64> {
    peak::of(process.pid()).map(|kib| kib / 1024.0)
}

fn micros_each(time: Duration, count: u64) -> f64 {
    time.as_secs_f64() * 1e6 / count as f64
}

/// Creates a directory that is deleted when dropped.
pub(in crate::bench) fn scratch(base: &Path) -> Result<TempDir, CannotInject> {
    let directory = tempfile::Builder::new().prefix("bench-").tempdir_in(base);
    directory.or_cannot(format_args!("create a directory in {}", base.display()))
}
