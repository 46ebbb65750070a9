//! A store that contains hooks, built once and copied for every read-fault trial.

use std::fs;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ankusa_drills_check::Request;

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::journal::Journal;
use crate::harness::load::{Load, LoadPlan};
use crate::harness::node::NodeSetup;
use crate::harness::scratch::Scratch;

/// Number of hooks in the store.
const HOOKS: u64 = 300;

/// Concurrent clients.
const CLIENTS: usize = 16;

/// The store of a node that was killed before it could deliver anything.
pub(super) struct Held {
    data_dir: PathBuf,
    /// The requests that the node received, with their responses.
    pub(super) requests: Vec<Request>,
}

impl Held {
    /// Builds the store in a directory below `scratch`.
    pub(super) async fn make(seed: u64, scratch: &Scratch) -> Result<Self, CannotInject> {
        let directory = scratch.subdirectory("held")?;
        let data_dir = scratch.subdirectory("held/data")?;
        let journal = Arc::new(Journal::new());
        // The sink never responds, so the kill interrupts every attempt. A sink that failed would delay the rows by a
        // backoff.
        let silent = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).or_cannot("listen as the sink")?;
        let port = silent.local_addr().or_cannot("listen as the sink")?.port();
        let sink = format!("http://127.0.0.1:{port}/hooks");
        let setup = NodeSetup::new(&directory, &data_dir, &sink)?;
        let node = setup.start().await.or_cannot("start a node to fill a store")?;
        let (plan, next) = (LoadPlan::new(seed), Arc::new(AtomicU64::new(0)));
        Load::start(CLIENTS, setup.http_port(), plan, &next, HOOKS, &journal).finish().await;
        node.kill()?;
        let acked = journal.tally().acked;
        if acked < HOOKS {
            return Err(CannotInject(format!("fill a store: {acked} of {HOOKS} hooks were acked")));
        }
        Ok(Self { data_dir, requests: journal.requests(&plan) })
    }

    /// Returns the first unused request number.
    pub(super) fn end(&self) -> u64 {
        HOOKS
    }

    /// Copies the store into an existing empty directory.
    pub(super) fn copy_to(&self, target: &Path) -> Result<(), CannotInject> {
        copy(&self.data_dir, target).or_cannot("copy a store")
    }
}

/// Copies files and directories, and skips anything else that the process left, such as a socket.
fn copy(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (source, target) = (entry.path(), to.join(entry.file_name()));
        let kind = entry.file_type()?;
        if kind.is_dir() {
            fs::create_dir(&target)?;
            copy(&source, &target)?;
        } else if kind.is_file() {
            fs::copy(&source, &target)?;
        }
    }
    Ok(())
}
