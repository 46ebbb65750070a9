//! The contenders, and where their programs are installed.

use std::path::{Path, PathBuf};

use ankusa_drills_brokers::cache_dir;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::PeersOptions;
use crate::bench::node::binaries;
use crate::bench::protocol::Protocol;
use crate::harness::drill::CannotInject;

/// A server and the work that it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// The node: verify, deduplicate and ack.
    Ack,
    /// The node: also deliver and archive, until the queue has drained.
    Full,
    /// A minimal server without a database: verify, append, sync and ack.
    Floor,
    /// That server: also deliver and archive.
    #[serde(rename = "floor-full")]
    FloorFull,
    /// XADD with appendfsync always.
    Redis,
    /// INSERT with a unique key and synchronous_commit on.
    Postgres,
    /// A one-way call with an idempotency key.
    Restate,
}

impl Kind {
    pub(super) fn is_node(self) -> bool {
        matches!(self, Self::Ack | Self::Full)
    }

    pub(super) fn protocol(self) -> Protocol {
        match self {
            Self::Ack | Self::Full | Self::Floor | Self::FloorFull => Protocol::Webhook,
            Self::Redis => Protocol::Redis,
            Self::Postgres => Protocol::Postgres,
            Self::Restate => Protocol::Restate,
        }
    }

    /// The name in options, and the label in tables and charts.
    fn names(self) -> (&'static str, &'static str) {
        match self {
            Self::Ack => ("ack", "Ankusa: ack"),
            Self::Full => ("full", "Ankusa: ack, deliver, archive"),
            Self::Floor => ("floor", "Floor: ack"),
            Self::FloorFull => ("floor-full", "Floor: ack, deliver, archive"),
            Self::Redis => ("redis", "Redis: XADD"),
            Self::Postgres => ("postgres", "PostgreSQL: INSERT"),
            Self::Restate => ("restate", "Restate: send"),
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Contender {
    pub(super) kind: Kind,
    pub(super) name: String,
    pub(super) label: String,
    /// The position of the node's binary among those that are compared; 0 for a peer.
    pub(super) binary: usize,
    /// The server's executable. `None` is the built-in node or the floor.
    pub(super) program: Option<PathBuf>,
}

impl Contender {
    pub(super) fn new(kind: Kind, binary: usize, program: Option<PathBuf>) -> Self {
        let suffix = if binary == 0 { String::new() } else { format!(" #{}", binary + 1) };
        let (name, label) = kind.names();
        let (name, label) = (format!("{name}{suffix}"), format!("{label}{suffix}"));
        Self { kind, name, label, binary, program }
    }
}

/// Returns the selected contenders that are installed, and a message for each of the others.
pub(super) fn select(
    options: &PeersOptions,
) -> Result<(Vec<Contender>, Vec<String>), CannotInject> {
    let binaries = binaries(&options.node)?;
    let (mut contenders, mut skipped) = (Vec::new(), Vec::new());
    for &kind in Kind::value_variants() {
        if !options.only.is_empty() && !options.only.contains(&kind) {
            continue;
        }
        let found = match kind {
            Kind::Ack | Kind::Full => {
                let numbered = binaries.iter().cloned().enumerate();
                contenders.extend(numbered.map(|(at, program)| Contender::new(kind, at, program)));
                continue;
            }
            Kind::Floor | Kind::FloorFull => {
                contenders.push(Contender::new(kind, 0, None));
                continue;
            }
            Kind::Redis => on_path("redis-cli").and(on_path("redis-server")),
            Kind::Postgres => debian_postgres().map_or_else(|| on_path("postgres"), Ok),
            Kind::Restate => on_path("node").and(restate(options.restate.as_deref())),
        };
        match found {
            Ok(program) => contenders.push(Contender::new(kind, 0, Some(program))),
            Err(reason) => skipped.push(format!(
                "skipped {}: {reason}; scripts/setup.sh --peers installs it",
                kind.names().0
            )),
        }
    }
    Ok((contenders, skipped))
}

fn on_path(name: &str) -> Result<PathBuf, String> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut candidates = std::env::split_paths(&path).map(|directory| directory.join(name));
    candidates.find(|file| file.is_file()).ok_or_else(|| format!("{name} is not on the PATH"))
}

/// Finds the newest of Debian's PostgreSQL servers, which are not on the `PATH`.
fn debian_postgres() -> Option<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").ok()?.flatten().filter_map(|entry| {
        let version: u32 = entry.file_name().to_str()?.parse().ok()?;
        Some((version, entry.path().join("bin/postgres"))).filter(|(_, file)| file.is_file())
    });
    versions.max().map(|(_, file)| file)
}

fn restate(directory: Option<&Path>) -> Result<PathBuf, String> {
    let directory = directory.map_or_else(|| cache_dir().join("restate"), Path::to_owned);
    let arch = if cfg!(target_arch = "aarch64") { "arm64" } else { "x64" };
    let package = directory.join(format!("node_modules/@restatedev/restate-server-linux-{arch}"));
    let server = package.join("bin/restate-server");
    server.canonicalize().map_err(|_| format!("{} does not exist", server.display()))
}
