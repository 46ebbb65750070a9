//! Builds the stores to corrupt, by running real nodes and then killing or stopping them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use ankusa_drills_check::{Dump, Family};
use serde_json::json;
use tokio::time::sleep;

use crate::harness::drill::{CannotInject, OrCannot, Report};
use crate::harness::journal::Journal;
use crate::harness::load::{Load, LoadPlan};
use crate::harness::node::{Node, NodeSetup};
use crate::harness::scratch::Scratch;

/// Numbers of hooks that a restart has flushed to SST files, and that are only in the WAL.
const IN_TABLES: u64 = 700;
const IN_THE_LOG: u64 = 800;

/// Many concurrent clients and a gather delay produce large groups, and so few enough records to flip every header.
const CLIENTS: usize = 64;
const GATHER_MS: u64 = 20;

/// Timeout for the node to record in its WAL that the last hook is synced.
const NOTED_WITHIN: Duration = Duration::from_secs(20);

const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Key that every readiness probe writes.
const READY_PROBE: &[u8] = b"m:ready_probe";

/// Key of the synced mark, which is not hook data. The record after the last group may be lost: as the final record, it
/// is indistinguishable from a torn write, and it contains nothing that was acked.
const SYNCED_THROUGH: &[u8] = b"m:synced_through";

/// Prefix of the rows that record when a periodic job ran. They are not synced, and one can be the final record too.
const SCHEDULES: &[u8] = b"m:ran:";

/// A store that no process has open.
pub(super) struct AtRest {
    pub(super) name: &'static str,
    /// All files except RocksDB's `LOCK` and info logs.
    pub(super) files: BTreeMap<String, Vec<u8>>,
    /// The rows of the store.
    pub(super) dump: Dump,
}

/// Configures a node that accepts hooks and delivers none, in its own directory.
pub(super) fn setup(directory: &Path) -> Result<NodeSetup, CannotInject> {
    let data_dir = directory.join("data");
    let setup = NodeSetup::new(directory, &data_dir, "http://127.0.0.1:9/nobody")?;
    setup.with_config(&json!({
        "node": {"roles": ["edge"]},
        "batcher": {"max_delay_ms": GATHER_MS},
        "store": {"open_deadline_ms": 3_000},
    }))
}

/// Builds the killed and the stopped store.
pub(super) async fn make(
    seed: u64,
    scratch: &Scratch,
    report: &mut Report,
) -> Result<Vec<AtRest>, CannotInject> {
    let directory = scratch.subdirectory("made")?;
    let setup = setup(&directory)?;
    let (journal, next) = (Arc::new(Journal::new()), Arc::new(AtomicU64::new(0)));
    let load = async |node: &Node, end: u64| {
        let load =
            Load::start(CLIENTS, setup.http_port(), LoadPlan::new(seed), &next, end, &journal);
        load.finish().await;
        noted(node).await
    };
    let node = start(&setup).await?;
    load(&node, IN_TABLES).await?;
    node.stop_cleanly().await?;
    let base = read_files(&setup.store())?;

    let node = start(&setup).await?;
    // The clients drew numbers past the end without using them.
    next.store(IN_TABLES, std::sync::atomic::Ordering::SeqCst);
    load(&node, IN_TABLES + IN_THE_LOG).await?;
    let dump = dump(&node).await?;
    node.kill()?;
    let killed = AtRest { name: "killed", files: read_files(&setup.store())?, dump };

    write_files(&setup.store(), &base)?;
    let node = start(&setup).await?;
    next.store(IN_TABLES + IN_THE_LOG, std::sync::atomic::Ordering::SeqCst);
    load(&node, IN_TABLES + 2 * IN_THE_LOG).await?;
    node.stop_cleanly().await?;
    let files = read_files(&setup.store())?;
    // The stop adds an audit row, so the rows are read after it.
    let node = start(&setup).await?;
    let stopped = AtRest { name: "stopped", files, dump: self::dump(&node).await? };
    node.kill()?;

    let tally = journal.tally();
    (report.acked, report.refused, report.unknown) = (tally.acked, tally.refused, tally.unknown);
    let stores = vec![killed, stopped];
    let hooks = usize::try_from(IN_TABLES + IN_THE_LOG).unwrap_or(usize::MAX);
    if let Some(store) = stores.iter().find(|store| hooks_of(&store.dump).count() != hooks) {
        let found = hooks_of(&store.dump).count();
        return Err(CannotInject(format!("the {} store has {found} of {hooks} hooks", store.name)));
    }
    Ok(stores)
}

async fn start(setup: &NodeSetup) -> Result<Node, CannotInject> {
    setup.start().await.or_cannot("start a node on a sound store")
}

/// Waits until the node has written the synced mark after its last group. Only then is the store at rest.
async fn noted(node: &Node) -> Result<(), CannotInject> {
    let began = Instant::now();
    while began.elapsed() < NOTED_WITHIN {
        let dump = node.dump().await?;
        let noted = dump.rows.iter().find(|row| row.key == SYNCED_THROUGH);
        let noted =
            noted.and_then(|row| Some(u64::from_be_bytes(row.value.as_slice().try_into().ok()?)));
        if noted.is_some_and(|noted| noted + 1 == dump.next_seq) {
            return Ok(());
        }
        sleep(LOOK_AGAIN).await;
    }
    Err(CannotInject(format!("the log says nothing of its last hook after {NOTED_WITHIN:?}")))
}

/// Dumps all rows except the readiness probe, the synced mark and the schedules.
pub(super) async fn dump(node: &Node) -> Result<Dump, CannotInject> {
    let mut dump = node.dump().await?;
    dump.rows.retain(|row| row.key != READY_PROBE && row.key != SYNCED_THROUGH);
    dump.rows.retain(|row| !row.key.starts_with(SCHEDULES));
    Ok(dump)
}

/// The keys of the hooks.
pub(super) fn hooks_of(dump: &Dump) -> impl Iterator<Item = &[u8]> {
    let hooks = dump.rows.iter().filter(|row| row.family == Family::Hooks && row.key.len() == 8);
    hooks.map(|row| row.key.as_slice())
}

fn read_files(store: &Path) -> Result<BTreeMap<String, Vec<u8>>, CannotInject> {
    let mut files = BTreeMap::new();
    for entry in std::fs::read_dir(store).or_cannot("read a store")? {
        let entry = entry.or_cannot("read a store")?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_about_itself = name == "LOCK" || name.starts_with("LOG");
        if !is_about_itself && entry.path().is_file() {
            files.insert(name, std::fs::read(entry.path()).or_cannot("read a store")?);
        }
    }
    Ok(files)
}

/// Replaces the store directory with these files.
pub(super) fn write_files(
    store: &Path,
    files: &BTreeMap<String, Vec<u8>>,
) -> Result<(), CannotInject> {
    if store.exists() {
        std::fs::remove_dir_all(store).or_cannot("remove a store")?;
    }
    std::fs::create_dir_all(store).or_cannot("make a store's directory")?;
    for (name, bytes) in files {
        std::fs::write(store.join(name), bytes).or_cannot("write a store")?;
    }
    Ok(())
}
