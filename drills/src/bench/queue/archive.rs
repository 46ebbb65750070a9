//! `bench archive`: the rate and memory of draining a backlog, and the time to fetch a hook by id. No HTTP.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Instant;

use ankusa_actors::archive::{ArchiveConfig, ArchiveSetup, Fetched, LocalSearch};
use ankusa_actors::model::archive::SegmentRow;
use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::envelope::Envelope;
use ankusa_actors::model::ids::{HookId, Seq, TenantOrd};
use ankusa_actors::model::keys::{HookKey, SegmentKey};
use ankusa_actors::model::ops::{NewHook, Ops};
use ankusa_actors::model::value_version::ValueVersion;
use ankusa_actors::node::{NodeOptions, Roles};
use ankusa_actors::ports::{BlobScope, Clock, Lane};
use ankusa_node::blob::local_fs::{self, LocalFsSpec};
use ankusa_node::host::HostClock;
use tokio::sync::watch;

use super::ROWS;
use super::fill::{Past, fill};
use super::node::{OLD_TENANT, QUICK, Tree, envelope};
use crate::bench::blob::{peak, world};
use crate::bench::requests::body;
use crate::bench::{Bar, BenchOptions, BenchReport, Side, machine, median};
use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::stage::on_a_runtime;

/// Hooks of 1 KiB in the backlog.
const BACKLOG: u64 = 400_000;

/// Catalogue rows of earlier segments. Their objects do not exist.
const CATALOGUE_ROWS: u64 = 100_000;

const LOOKUPS: u64 = 50;
const BATCH: u64 = 4_000;
const NO_ROLES: Roles = Roles { edge: false, dispatch: false, storage: false };

pub(in crate::bench) fn run(options: &BenchOptions) -> Result<BenchReport, CannotInject> {
    let base = options.directory.clone().unwrap_or_else(|| PathBuf::from("."));
    let scratch = tempfile::Builder::new().prefix("bench-archive-").tempdir_in(&base);
    let scratch = scratch.or_cannot(format_args!("create a directory in {}", base.display()))?;
    let directory = scratch.path().canonicalize().or_cannot("resolve the scratch directory")?;
    let mut report =
        BenchReport { bench: "archive", bars: Vec::new(), lines: machine::describe(&directory)? };
    on_a_runtime(async {
        drain_and_fetch(&directory, &mut report).await?;
        fetch_local(&directory.join("local"), options.rows.unwrap_or(ROWS), &mut report).await
    })?;
    Ok(report)
}

async fn drain_and_fetch(directory: &Path, report: &mut BenchReport) -> Result<(), CannotInject> {
    let (store, root) = (directory.join("store"), directory.join("segments"));
    let ids = fill_backlog(&store).await?;
    let blob = local_fs::open(&LocalFsSpec { root: root.clone() }, BlobScope::Segments, &world());
    let config = ArchiveConfig { interval_ms: 0, ..ArchiveConfig::default() };
    let roll_bytes = config.roll_bytes as f64;
    let archive = Some(ArchiveSetup { blob: blob.or_cannot("open the object store")?, config });
    let options = NodeOptions { archive, ..NodeOptions::default() };
    let tree = Tree::start_with(&store, Roles { storage: true, ..NO_ROLES }, options).await?;

    let (flushed, before_kib, started) = (watch::Sender::default(), peak::reset(), Instant::now());
    tree.archive().flush(&flushed).await.or_cannot("flush the archive")?;
    let (drain_s, peak_kib) = (started.elapsed().as_secs_f64(), peak::since());
    let added =
        peak_kib.zip(before_kib).map_or(f64::NAN, |(peak, before)| (peak - before) * 1_024.0);
    let started = Instant::now();
    copy_segments(&root).or_cannot("copy the segments")?;
    let (copy_s, mb) = (started.elapsed().as_secs_f64(), flushed.borrow().bytes as f64 / 1e6);
    report.lines.push(format!(
        "{mb:.0} MB drained at {:.0} MB/s; cp and fsync {:.0} MB/s; the process grew by {:.0} MiB, RocksDB included",
        mb / drain_s,
        mb / copy_s,
        added / f64::from(1 << 20),
    ));
    report.bars.push(Bar::new("archive_drain_vs_cp", copy_s / drain_s, Side::AtLeast, 0.5));
    report.bars.push(Bar::new(
        "archive_memory_vs_roll_bytes",
        added / roll_bytes,
        Side::AtMost,
        4.0,
    ));
    time_lookups(&tree, &ids, "archive_fetch_archived_ms", 50.0, report).await?;
    tree.stop().await
}

/// Writes the catalogue rows and the backlog, and returns the ids of some of its hooks.
async fn fill_backlog(store: &Path) -> Result<Vec<HookId>, CannotInject> {
    let tree = Tree::start(store, NO_ROLES).await?;
    let apply =
        async |batch| tree.store().apply(batch, Lane::Background).await.or_cannot("write rows");
    let (now_ms, mut ids) = (HostClock.now_ms(), Vec::new());
    let mut rows = Batch::default();
    for seq in 1..=CATALOGUE_ROWS {
        let id = HookId::v7(now_ms - (CATALOGUE_ROWS + 1 - seq) * 30_000, 0).to_string();
        let key = |extension| {
            format!("archive/v1/dt=2000-01-01/node/seg-{seq:020}-{seq:020}.{extension}")
        };
        let row = SegmentRow {
            key: key("seg"),
            idx_key: key("idx"),
            first_seq: Seq(seq),
            last_seq: Seq(seq),
            min_id: id.clone(),
            max_id: id,
            count: 1,
            bytes: 0,
            format: 1,
            codec: None,
            node: None,
            dt: None,
            sha256: Some("0".repeat(64)),
        };
        rows.put(Cf::Archive, &SegmentKey(Seq(seq)).encode(), &row.encode());
    }
    apply(rows).await?;
    for first in (0..BACKLOG).step_by(usize::try_from(BATCH).unwrap_or(1)) {
        let (mut ops, tenant) = (Ops::default(), TenantOrd::FIRST);
        ops.new_tenant(tenant, OLD_TENANT, TenantOrd(2));
        for number in first..first + BATCH {
            let (seq, at_ms) = (Seq(CATALOGUE_ROWS + 1 + number), now_ms + number / 10);
            let hook = envelope(number, at_ms, QUICK, OLD_TENANT, body(number).into());
            ids.extend(number.is_multiple_of(BACKLOG / LOOKUPS).then_some(hook.id));
            let value = hook.encode(ValueVersion::V0).into();
            ops.commit_hook::<&[u8]>(NewHook {
                seq,
                tenant,
                at_ms,
                value,
                rows: &[],
                archive: true,
            });
        }
        ops.set_next_seq(Seq(CATALOGUE_ROWS + 1 + first + BATCH));
        apply(ops.finish()).await?;
    }
    tree.stop().await?;
    Ok(ids)
}

/// Copies and syncs each segment, from the page cache.
fn copy_segments(directory: &Path) -> std::io::Result<()> {
    for entry in fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>()? {
        let (path, copy) = (entry.path(), entry.path().with_extension("copy"));
        if path.is_dir() {
            copy_segments(&path)?;
        } else if path.extension().is_some_and(|extension| extension == "seg") {
            fs::copy(&path, &copy)?;
            File::open(&copy)?.sync_all()?;
        }
    }
    Ok(())
}

async fn fetch_local(
    store: &Path,
    rows: u64,
    report: &mut BenchReport,
) -> Result<(), CannotInject> {
    fill(store, Past::Pending, rows).await?;
    let tree = Tree::start(store, NO_ROLES).await?;
    let keys = (0..LOOKUPS).map(|n| HookKey(Seq(1 + n * rows / LOOKUPS)).encode().to_vec());
    let values = tree.store().multi_get(Cf::Hooks, keys.collect()).await.or_cannot("read hooks")?;
    let hooks = values.iter().flatten().flat_map(|value| Envelope::decode(value));
    let ids: Vec<HookId> = hooks.map(|hook| hook.id).collect();
    time_lookups(&tree, &ids, "archive_fetch_local_ms", 100.0, report).await?;
    tree.stop().await
}

/// Compares the slowest lookup with `bar_ms`.
async fn time_lookups(
    tree: &Tree,
    ids: &[HookId],
    name: &str,
    bar_ms: f64,
    report: &mut BenchReport,
) -> Result<(), CannotInject> {
    let mut times_ms = Vec::new();
    for id in ids {
        let started = Instant::now();
        let fetched =
            tree.archive().fetch(*id, LocalSearch::Nearby).await.or_cannot("fetch a hook")?;
        times_ms.push(started.elapsed().as_secs_f64() * 1_000.0);
        if !matches!(fetched, Fetched::Found(_)) {
            return Err(CannotInject(format!("cannot find hook {id}")));
        }
    }
    let slowest = times_ms.iter().copied().fold(f64::NAN, f64::max);
    report.lines.push(format!(
        "{name}: median {:.1}, slowest of {} {slowest:.1}",
        median(times_ms),
        ids.len()
    ));
    report.bars.push(Bar::new(name, slowest, Side::AtMost, bar_ms));
    Ok(())
}
