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

use super::walk::{self, Item};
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
        Writer { runtime: &runtime, kv: &*kv, ops: Ops::default(), tenants: BTreeMap::new() };
    writer.ops.set_next_seq(Seq::FIRST);
    // With only the next seq and no stamp, the store would be read as one of format 1.
    writer.ops.set_synced_through(Seq(0));
    writer.write_synced()?;
    let report = walk::run(store, keep_undecided, &mut |item| writer.add(item, keep_undecided))?;
    let omitted = if keep_undecided { 0 } else { report.undecided.count() };
    let lost =
        [report.lost.count(), report.possibly_lost.count(), report.quarantined_lost, omitted];
    let hooks = lost.into_iter().fold(0, u64::saturating_add);
    if hooks > 0 || !report.damage.is_empty() {
        writer.write()?;
        let rows = record_loss(&*kv, hooks, report.lost_period.clone());
        let written = rows.and_then(|rows| runtime.block_on(kv.apply(rows, Lane::Background)));
        written.map_err(io::Error::other)?;
    }
    writer.ops.set_next_seq(Seq(report.next_seq));
    writer.ops.set_synced_through(Seq(report.next_seq.saturating_sub(1)));
    writer.ops.stamp_format();
    writer.write_synced()?;
    runtime.block_on(engine.close(kv));
    Ok(report)
}

fn check_destination(store: &Path, to: &Path) -> io::Result<()> {
    let invalid = |why: &str| io::Error::other(format!("{}: {why}", to.display()));
    let absolute = std::path::absolute(to)?;
    let existing = absolute.ancestors().find_map(|path| path.canonicalize().ok());
    if existing.zip(store.canonicalize().ok()).is_some_and(|(to, store)| to.starts_with(store)) {
        return Err(invalid("the new store must be outside the directory of the old one"));
    }
    match fs::read_dir(to) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(invalid(&error.to_string())),
        // The root of a new volume has `lost+found`.
        Ok(mut entries) => {
            match entries.find(|it| !it.as_ref().is_ok_and(|it| it.file_name() == "lost+found")) {
                None => Ok(()),
                Some(_) => Err(invalid("the directory is not empty")),
            }
        }
    }
}

struct Writer<'a> {
    runtime: &'a Runtime,
    kv: &'a dyn Kv,
    ops: Ops,
    tenants: BTreeMap<String, TenantOrd>,
}

impl Writer<'_> {
    fn add(&mut self, item: Item<'_>, keep_undecided: bool) -> io::Result<()> {
        match item {
            Item::Tenant(name) => {
                self.ordinal(name)?;
            }
            Item::Hook(hook) if hook.state == HookState::Undecided && !keep_undecided => {}
            Item::Hook(hook) => {
                let tenant = self.ordinal(hook.envelope.tenant())?;
                let stored = (&hook.envelope, hook.value.clone());
                self.ops.restore_hook(hook.seq, tenant, stored, &hook.rows, hook.archive);
            }
            Item::Quarantined { key, summary, value, .. } => {
                key.put(summary, value.clone(), self.ops.batch_mut());
            }
            Item::DedupeKey(key, value) => {
                let tenant = self.ordinal(key.tenant())?;
                self.ops.take_key(tenant, key, value, Held::Nothing);
            }
            Item::Row(cf, key, value) => self.ops.batch_mut().put(cf, key, value),
        }
        if self.ops.bytes() < BATCH_BYTES { Ok(()) } else { self.write() }
    }

    /// Returns the ordinal of a tenant, and assigns the next one to a new tenant.
    fn ordinal(&mut self, name: &str) -> io::Result<TenantOrd> {
        if let Some(tenant) = self.tenants.get(name) {
            return Ok(*tenant);
        }
        let next = u32::try_from(self.tenants.len() + 2).map_err(io::Error::other)?;
        let tenant = TenantOrd(next - 1);
        self.ops.new_tenant(tenant, name, TenantOrd(next));
        self.tenants.insert(name.to_owned(), tenant);
        Ok(tenant)
    }

    fn write(&mut self) -> io::Result<()> {
        let batch = std::mem::take(&mut self.ops).finish();
        self.runtime.block_on(self.kv.apply(batch, Lane::Background)).map_err(io::Error::other)
    }

    fn write_synced(&mut self) -> io::Result<()> {
        self.write()?;
        self.runtime.block_on(self.kv.sync()).map_err(io::Error::other)
    }
}
