//! The end-to-end floor: hyper, HMAC, UUIDv7, a writer thread, a syncer thread, and a 201 after the fsync. It has no
//! actors, load shedding or fences: it guarantees durability and does not recover from errors.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use tokio::sync::{mpsc, oneshot};

use super::FloorError;
use super::check::now_ms;
use super::database::{Database, HEAD_BYTES, VALUE_BYTES};
use super::server::{self, Hook, Keep};

/// The capacity of the writer's queue, in hooks.
const WAITING_MAX: usize = 8_192;

/// The maximum hooks per group, as in the node's defaults.
const GROUP_HOOKS_MAX: usize = 4_096;

/// The maximum groups applied ahead of their fsync, as in the node's defaults.
const UNSYNCED_MAX: usize = 8;

type Callers = Vec<oneshot::Sender<()>>;

struct Job {
    value: Vec<u8>,
    caller: oneshot::Sender<()>,
}

#[derive(Clone)]
struct ToWriter(mpsc::Sender<Job>);

impl Keep for ToWriter {
    async fn keep(&self, hook: Hook) -> bool {
        let mut value = Vec::with_capacity(VALUE_BYTES);
        value.extend_from_slice(&hook.id);
        value.extend_from_slice(&hook.at_ms.to_be_bytes());
        value.resize(HEAD_BYTES, b'h');
        value.extend_from_slice(&hook.body);
        let (caller, durable) = oneshot::channel();
        self.0.send(Job { value, caller }).await.is_ok() && durable.await.is_ok()
    }
}

pub(super) fn serve(directory: &Path, like: &Path) -> Result<(), FloorError> {
    let database = Arc::new(Database::open(directory, like)?);
    let (to_writer, jobs) = mpsc::channel(WAITING_MAX);
    // The syncer holds one more group.
    let (applied, groups) = sync_channel(UNSYNCED_MAX - 1);
    let writes = Arc::clone(&database);
    // A thread that fails drops its channel end. Every request is then rejected, which the load generator reports.
    std::thread::spawn(move || write(&writes, jobs, &applied));
    std::thread::spawn(move || sync(&database, &groups));
    server::serve(ToWriter(to_writer))
}

/// Writes all waiting hooks as one group, in a loop.
fn write(
    database: &Database,
    mut jobs: mpsc::Receiver<Job>,
    applied: &SyncSender<Callers>,
) -> Result<(), FloorError> {
    let (mut waiting, mut seq) = (Vec::with_capacity(GROUP_HOOKS_MAX), 1);
    while jobs.blocking_recv_many(&mut waiting, GROUP_HOOKS_MAX) > 0 {
        database.apply(seq, now_ms(), waiting.iter().map(|job| job.value.as_slice()))?;
        seq += u64::try_from(waiting.len())?;
        applied.send(waiting.drain(..).map(|job| job.caller).collect())?;
    }
    Ok(())
}

/// Runs one fsync for all groups applied so far and acks their hooks, in a loop.
fn sync(database: &Database, groups: &Receiver<Callers>) -> Result<(), FloorError> {
    while let Ok(mut callers) = groups.recv() {
        groups.try_iter().for_each(|more| callers.extend(more));
        database.sync()?;
        for caller in callers {
            // The caller may be gone.
            let _ = caller.send(());
        }
    }
    Ok(())
}
