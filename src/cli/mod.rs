//! The command line.
//!
//! Results go to standard output and errors to standard error. Exit codes:
//!
//! * 0: success.
//! * 1: failure, or a negative result.
//! * 2: invalid arguments.
//! * 3: a recount found wrong counters and did not repair them.
//! * 10 to 20: an object store error (`ctl blob`).
//! * 70: the node's actors crashed too often (`start`, `demo`).
//! * 78: invalid configuration.

mod backup;
mod blob_check;
mod check_config;
mod ctl;
mod demo;
mod healthcheck;
mod http;
mod inspect;
mod print_config;
mod recount;
mod salvage;
mod start;
mod version;

use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};

use crate::config::{Config, DEFAULT_PATH, EXIT_CONFIG, Environment};

/// The exit code of a recount that found wrong counters and did not repair them.
const EXIT_WRONG_COUNTERS: u8 = 3;

#[derive(Debug, Parser)]
#[command(
    name = "ankusa",
    about = "A webhook receiver that returns 2xx only after the hook is durably stored"
)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node until SIGTERM
    Start(ConfigFile),
    /// Run a node with a built-in configuration and a worker, and print requests to try
    Demo,
    /// Validate the configuration and print one line per error. Opens no store or port
    CheckConfig(ConfigFile),
    /// Print the effective configuration as JSON, with secrets redacted
    PrintConfig(ConfigFile),
    /// Print the version
    Version,
    /// Check the readiness of the local node. Exits 0 if it is ready
    Healthcheck(ConfigFile),
    /// Check the queue counters of a stopped node's store against its rows. Exits 0 if they are correct, 3 if not
    Recount(recount::RecountArgs),
    /// Test each configured object store, including conditional writes. Needs no running node. Exits 0 if all pass
    BlobCheck(ConfigFile),
    /// List or extract the hooks in a stopped node's store or in archive files, or summarize backup manifests. Changes nothing. Exits 1 if a file is corrupt
    Inspect(inspect::InspectArgs),
    /// Build a new store from the readable contents of a corrupt one, and report the lost seqs. Does not change the old store
    Salvage(salvage::SalvageArgs),
    /// List, verify or rehearse the configured backups. Needs no running node
    #[command(subcommand)]
    Backup(backup::BackupCommand),
    /// Restore a backup into an empty directory. Never overwrites a database. A node on an empty volume does this itself
    Restore(backup::RestoreArgs),
    /// Inspect or control the local node through its control socket
    Ctl(ctl::CtlArgs),
}

/// The location of the configuration file.
#[derive(Debug, Args)]
struct ConfigFile {
    /// The configuration file
    #[arg(long = "config", env = "ANKUSA_CONFIG", default_value = DEFAULT_PATH, value_name = "FILE")]
    path: PathBuf,
}

impl ConfigFile {
    /// Loads the configuration. On failure, prints every error and returns the exit code.
    fn load(&self) -> Result<Config, ExitCode> {
        Config::load(&self.path, &Environment::of_the_process()).map_err(|errors| {
            print_error(errors);
            ExitCode::from(EXIT_CONFIG)
        })
    }
}

pub(crate) fn run(args: impl Iterator<Item = String>) -> ExitCode {
    let cli = match Cli::try_parse_from(std::iter::once("ankusa".to_owned()).chain(args)) {
        Ok(cli) => cli,
        Err(usage) => {
            // A failure to print the usage cannot be reported anywhere.
            let _ = usage.print();
            return ExitCode::from(u8::try_from(usage.exit_code()).unwrap_or(2));
        }
    };
    match cli.command {
        Command::Start(file) => start::run(&file),
        Command::Demo => demo::run(),
        Command::CheckConfig(file) => check_config::run(&file),
        Command::PrintConfig(file) => print_config::run(&file),
        Command::Version => version::run(),
        Command::Healthcheck(file) => healthcheck::run(&file),
        Command::BlobCheck(file) => blob_check::run(&file),
        Command::Recount(args) => recount::run(&args),
        Command::Inspect(args) => inspect::run(&args),
        Command::Salvage(args) => salvage::run(&args),
        Command::Backup(command) => backup::run(&command),
        Command::Restore(args) => backup::restore(&args),
        Command::Ctl(args) => ctl::run(&args),
    }
}

/// Writes `text` to standard output. A closed pipe (`| head`) fails without a message.
fn print(text: &str) -> ExitCode {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

fn print_error(what: impl Display) {
    // A failure to write to standard error cannot be reported anywhere.
    let _ = writeln!(io::stderr(), "{what}");
}

/// Runs a future to completion on a single-threaded runtime.
fn run_to_completion<T>(work: impl Future<Output = T>) -> Result<T, io::Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(work))
}
