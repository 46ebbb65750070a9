//! Writes the new store. The format stamp is the last write, and a boot rejects a store with rows and no stamp, so an
//! interrupted salvage cannot be mistaken for a complete one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::{fs, io};

use ankusa_actors::model::batch::Batch;
use ankusa_actors::model::ids::{Seq, TenantOrd};
use ankusa_actors::model::keys::Held;
use ankusa_actors::model::ops::Ops;
use ankusa_actors::ports::{Engine, Kv, KvError, Lane};
use tokio::runtime::Runtime;

use super::walk::{self, WalkItem};
use super::{HookState, SalvageReport, StoreReader};
use crate::rocks::probe::make_private;
use crate::rocks::{RocksEngine, RocksOptions};

/// The size at which a batch is written.
const BATCH_BYTES: usize = 4 << 20;

/// Returns the rows that record a loss in the new store, given the number of hooks, which may be 0, and the period of their receipt.
pub(super) type RecordLoss = dyn Fn(&dyn Kv, u64, Range<u64>) -> Result<Batch, KvError>;

pub(super) fn run(
    store: &StoreReader,
    to: &Path,
    options: RocksOptions,
    keep_undecided: bool,
    record_loss: &RecordLoss,
) -> io::Result<SalvageReport> {
    check_destination(&store.directory, to)?;
    // A missing directory is created private by the open.
    make_private(to);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let engine = RocksEngine::new(to, options);
    let kv = runtime.block_on(engine.open()).map_err(io::Error::other)?;
    let mut writer =
        StoreWriter { runtime: &runtime, kv: &*kv, ops: Ops::default(), tenants: BTreeMap::new() };

    writer.begin()?;
    let report = walk::run(store, keep_undecided, &mut |item| writer.add(item, keep_undecided))?;

    // Record the loss before the stamp makes the store usable.
    let missing_hooks = count_missing_hooks(&report, keep_undecided);
    if missing_hooks > 0 || !report.damage.is_empty() {
        writer.write()?;
        let rows = record_loss(&*kv, missing_hooks, report.lost_period.clone())
            .map_err(io::Error::other)?;
        writer.apply(rows)?;
    }

    writer.finish(report.next_seq)?;
    runtime.block_on(engine.close(kv));
    Ok(report)
}

/// Counts the hooks that the old store may have had and the new one does not have.
fn count_missing_hooks(report: &SalvageReport, keep_undecided: bool) -> u64 {
    let omitted = if keep_undecided { 0 } else { report.undecided.count() };
    let counts =
        [report.lost.count(), report.possibly_lost.count(), report.quarantined_lost, omitted];
    counts.into_iter().fold(0, u64::saturating_add)
}

/// Checks that `to` is outside the old store, and is empty or missing.
fn check_destination(store: &Path, to: &Path) -> io::Result<()> {
    let invalid = |why: &str| io::Error::other(format!("{}: {why}", to.display()));

    // Only an existing path can be resolved, so use the nearest ancestor that exists.
    let absolute = std::path::absolute(to)?;
    let existing = absolute.ancestors().find_map(|path| path.canonicalize().ok());
    if let Some(existing) = existing
        && let Ok(store) = store.canonicalize()
        && existing.starts_with(&store)
    {
        return Err(invalid("the new store must be outside the directory of the old one"));
    }

    let entries = match fs::read_dir(to) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(invalid(&error.to_string())),
    };
    for entry in entries {
        // The root of a new volume has `lost+found`.
        if !entry.is_ok_and(|entry| entry.file_name() == "lost+found") {
            return Err(invalid("the directory is not empty"));
        }
    }
    Ok(())
}

struct StoreWriter<'a> {
    runtime: &'a Runtime,
    kv: &'a dyn Kv,
    ops: Ops,
    tenants: BTreeMap<String, TenantOrd>,
}

impl StoreWriter<'_> {
    /// Makes the store one with rows and no stamp, which a boot rejects.
    fn begin(&mut self) -> io::Result<()> {
        self.ops.set_next_seq(Seq::FIRST);
        // With only the next seq and no stamp, the store would be read as one of format 1.
        self.ops.set_synced_through(Seq(0));
        self.write_synced()
    }

    /// Writes the last rows together with the stamp.
    fn finish(&mut self, next_seq: u64) -> io::Result<()> {
        self.ops.set_next_seq(Seq(next_seq));
        self.ops.set_synced_through(Seq(next_seq.saturating_sub(1)));
        self.ops.stamp_format();
        self.write_synced()
    }

    fn add(&mut self, item: WalkItem<'_>, keep_undecided: bool) -> io::Result<()> {
        match item {
            WalkItem::Tenant(name) => {
                self.ordinal(name)?;
            }
            WalkItem::Hook(hook) if hook.state == HookState::Undecided && !keep_undecided => {}
            WalkItem::Hook(hook) => {
                let tenant = self.ordinal(hook.envelope.tenant())?;
                let stored = (&hook.envelope, hook.value.clone());
                self.ops.restore_hook(hook.seq, tenant, stored, &hook.rows, hook.archive);
            }
            WalkItem::Quarantined { key, summary, value, .. } => {
                key.put(summary, value.clone(), self.ops.batch_mut());
            }
            WalkItem::DedupeKey(key, value) => {
                let tenant = self.ordinal(key.tenant())?;
                self.ops.take_key(tenant, key, value, Held::Nothing);
            }
            WalkItem::Row(cf, key, value) => self.ops.batch_mut().put(cf, key, value),
        }

        if self.ops.bytes() < BATCH_BYTES { Ok(()) } else { self.write() }
    }

    /// Returns the ordinal of a tenant, and assigns the next one to a new tenant.
    fn ordinal(&mut self, name: &str) -> io::Result<TenantOrd> {
        if let Some(tenant) = self.tenants.get(name) {
            return Ok(*tenant);
        }
        // Ordinals start at 1, and `next` is the one after this tenant's.
        let next = u32::try_from(self.tenants.len() + 2).map_err(io::Error::other)?;
        let tenant = TenantOrd(next - 1);
        self.ops.new_tenant(tenant, name, TenantOrd(next));
        self.tenants.insert(name.to_owned(), tenant);
        Ok(tenant)
    }

    fn write(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.ops).finish();
        self.apply(batch)
    }

    fn apply(&self, batch: Batch) -> io::Result<()> {
        self.runtime.block_on(self.kv.apply(batch, Lane::Background)).map_err(io::Error::other)
    }

    fn write_synced(&mut self) -> io::Result<()> {
        self.write()?;
        self.runtime.block_on(self.kv.sync()).map_err(io::Error::other)
    }
}
