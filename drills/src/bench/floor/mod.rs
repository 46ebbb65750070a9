//! The floors: baselines that do the node's work as directly as possible, to give a lower bound on its cost.
//!
//! Each runs in its own process, so that its CPU time is separate from the load generator's, and exits when its standard
//! input closes. Floors share no code with the node: they build their own keys and ids, and read the RocksDB options from
//! a store that the node created.

mod check;
mod database;
mod end_to_end;
pub(super) mod fsync;
mod http;
mod log;
mod server;
mod store;

use std::error::Error;
use std::io::{self, Read, Write};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use super::process::Process;
use crate::harness::drill::{CannotInject, OrCannot};
pub(super) use store::Spent;

/// The hidden subcommand that runs this binary as a floor.
pub const COMMAND: &str = "bench-floor";

/// The first argument of the log floor.
const LOG: &str = "log";

/// The argument of a process that only uses CPU time.
const BUSY: &str = "busy";

/// Starts a process with one thread that never sleeps, at the benchmark's own priority.
pub(super) fn start_busy(directory: &Path) -> Result<Process, CannotInject> {
    let arguments = [COMMAND, BUSY].map(str::to_owned);
    Process::start("a busy process", arguments, &directory.join("busy.log"))
}

/// A running log floor.
pub(super) struct LogFloor {
    pub(super) process: Process,
    pub(super) port: u16,
}

impl LogFloor {
    /// Starts the floor with its files in `directory`. With a `sink_port`, it also delivers and archives.
    pub(super) fn start(directory: &Path, sink_port: Option<u16>) -> Result<Self, CannotInject> {
        let mut arguments =
            vec![COMMAND.to_owned(), LOG.to_owned(), directory.display().to_string()];
        arguments.extend(sink_port.map(|port| port.to_string()));
        let mut process = Process::start("the floor", arguments, &directory.join("floor.log"))?;
        let port = process.line()?.parse::<u16>().or_cannot("read the port of the floor")?;
        Ok(Self { process, port })
    }
}

/// The kind of floor that `bench ingest` measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Floor {
    /// hyper, HMAC, UUIDv7, 201.
    Http,
    /// A writer and a syncer over RocksDB.
    Store,
    /// Both: 201 after the fsync.
    EndToEnd,
}

impl Floor {
    const ALL: [Self; 3] = [Self::Http, Self::Store, Self::EndToEnd];

    const fn word(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Store => "store",
            Self::EndToEnd => "end-to-end",
        }
    }

    /// Returns the command line for [`run`]. The floor creates its store in `directory`, with the options of the node's
    /// store at `like`. Only [`Floor::Store`] uses the durations; the others serve until they are stopped.
    pub(super) fn arguments(
        self,
        directory: &Path,
        like: &Path,
        warm_up: Duration,
        measured: Duration,
    ) -> Vec<String> {
        let path = |path: &Path| path.display().to_string();
        let millis = |time: Duration| time.as_millis().to_string();
        let [command, word] = [COMMAND, self.word()].map(str::to_owned);
        vec![command, word, path(directory), path(like), millis(warm_up), millis(measured)]
    }
}

/// The error that stops a floor.
type FloorError = Box<dyn Error + Send + Sync>;

/// The floor process's entry point. Takes the arguments that follow the subcommand.
pub fn run(arguments: &[String]) -> ExitCode {
    match serve(arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "{COMMAND}: {error}");
            ExitCode::FAILURE
        }
    }
}

fn serve(arguments: &[String]) -> Result<(), FloorError> {
    end_with_standard_input();
    match arguments {
        [word] if word == BUSY => loop {
            std::hint::spin_loop();
        },
        [word, directory] if word == LOG => log::serve(Path::new(directory), None),
        [word, directory, sink_port] if word == LOG => {
            log::serve(Path::new(directory), Some(sink_port.parse::<u16>()?))
        }
        _ => serve_ingest(arguments),
    }
}

/// Takes the output of [`Floor::arguments`], without the subcommand.
fn serve_ingest(arguments: &[String]) -> Result<(), FloorError> {
    let [word, directory, like, warm_up, measured] = arguments else {
        return Err("a floor has a name, two directories and two times".into());
    };
    let floor = Floor::ALL.into_iter().find(|floor| floor.word() == word);
    let (directory, like) = (Path::new(directory), Path::new(like));
    match floor.ok_or("there is no such floor")? {
        Floor::Http => http::serve(),
        Floor::Store => {
            let millis = |text: &str| text.parse().map(Duration::from_millis);
            store::measure(directory, like, millis(warm_up)?, millis(measured)?)
        }
        Floor::EndToEnd => end_to_end::serve(directory, like),
    }
}

/// Exits when standard input closes. The parent holds the other end, so this also happens if the parent is killed.
fn end_with_standard_input() {
    std::thread::spawn(|| {
        let _ = io::stdin().read_to_end(&mut Vec::new());
        std::process::exit(0);
    });
}

/// Writes a line to the parent process.
fn say(line: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}")?;
    out.flush()
}
