//! The one way to open a store. [`open`] applies the [rules](Purpose::rules) of a [`Purpose`], and changes no file. RocksDB
//! opens the database later, at [`Engine::open`], because a restore must come first and a running node reopens it.
//!
//! Only `ankusa salvage` and `ankusa inspect` bypass this module. They parse the files without RocksDB.

#[cfg(test)]
mod tests;
pub(crate) mod upgrade;
mod volume;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ankusa_actors::migrate::{self, Plan};
use ankusa_actors::model::backup::CURRENT;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::ports::{
    DiskRoom, DiskUsage, Engine, Events, Kv, KvError, Moment, OpenError as EngineError, OpenReport,
    SharedVolume,
};
pub(crate) use ankusa_actors::purpose::Purpose;
use ankusa_actors::purpose::{Access, IfMissing, IfOld, VolumeCheck};
use ankusa_actors::store::{BootError, check_current};
use async_trait::async_trait;
use tracing::{error, info};

use self::upgrade::{Upgrade, Upgraded, not_imported};
use super::parts::rocks_options;
use crate::config::Config;
use crate::rocks::{Admit, Contents, RocksEngine, read_only};

const NEEDS_MIGRATION: &str =
    "it needs a migration, which would change it; run `ankusa migrate` first";

/// The reason that a store cannot be used for a purpose. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error("there is no store at {0}")]
    Missing(PathBuf),
    #[error("{path}: {source}")]
    Unreadable { path: PathBuf, source: io::Error },
    #[error("{0}; use a larger volume, or set store.min_free_bytes to start anyway")]
    SmallVolume(#[from] volume::SmallVolume),
}

/// A store that has passed the checks of its purpose. As an [`Engine`], it upgrades the store at the first open if it may.
pub(crate) struct Opened {
    engine: RocksEngine,
    purpose: Purpose,
    upgrade: Upgrade,
    may_upgrade: bool,
    is_upgraded: AtomicBool,
}

/// Returns the directory of the node's own store.
pub(crate) fn store_path(config: &Config) -> PathBuf {
    config.instance_dir().join("store")
}

/// Checks the store in the directory `path` for `purpose`. Any path other than [`store_path`] is that of a copy.
pub(crate) async fn open(
    config: &Config,
    path: &Path,
    purpose: Purpose,
) -> Result<Opened, OpenError> {
    let rules = purpose.rules();
    let is_own = path == store_path(config);
    let upgrade = Upgrade::new(config, path, is_own);

    // RocksDB creates a database that it does not find.
    match rules.if_missing {
        IfMissing::Create => {}
        IfMissing::CreateCopy if !is_own => {}
        IfMissing::CreateCopy | IfMissing::UseLegacy | IfMissing::Fail => {
            check_exists(path, rules.if_missing, &upgrade)?;
        }
    }

    // The engine checks the rows before RocksDB's open, after which an earlier release may no longer read the store.
    let engine = RocksEngine::new(path, rocks_options(config));
    let (mut engine, may_upgrade) = match rules.if_old {
        IfOld::UpgradeCopy if is_own => (engine.admitting(admit_only_migrated()), false),
        IfOld::Upgrade | IfOld::UpgradeCopy => (engine.admitting(admit(Plan::of)), true),
        IfOld::Reject => (engine.admitting(admit(check_current)), false),
        IfOld::Keep => (engine, false),
    };

    if rules.volume != VolumeCheck::Skip && config.has_store() {
        let shared = volume::shared_with(config, path).await;
        engine = engine.backed_up(config.backup.enabled).sharing_volume(shared);
        let total_bytes = engine.room().await.map_or(0, |room| room.total_bytes);
        let is_enforced = rules.volume == VolumeCheck::Enforce && !path.join(CURRENT).exists();
        volume::check_size(&config.store, total_bytes, is_enforced)?;
    }
    Ok(Opened { engine, purpose, upgrade, may_upgrade, is_upgraded: AtomicBool::new(false) })
}

fn check_exists(path: &Path, if_missing: IfMissing, upgrade: &Upgrade) -> Result<(), OpenError> {
    let unreadable = |source| OpenError::Unreadable { path: path.to_owned(), source };
    let exists = match Contents::of(path).map_err(unreadable)? {
        Contents::Database | Contents::Restored(_) => true,
        Contents::Interrupted(_) => false,
        // A restore follows, which rejects these files and explains the next step.
        Contents::Unrecognized(_) if if_missing == IfMissing::CreateCopy => true,
        Contents::Empty | Contents::Unrecognized(_) => {
            if_missing == IfMissing::UseLegacy && upgrade.has_legacy_files()
        }
    };
    if exists { Ok(()) } else { Err(OpenError::Missing(path.to_owned())) }
}

/// Builds a check for [`RocksEngine::admitting`]. It admits a store that it cannot read, so that the open reports the cause.
fn admit<T: 'static>(check: fn(&dyn Moment) -> Result<T, BootError>) -> Admit {
    Arc::new(move |store: &dyn Moment| match check(store) {
        Ok(_) | Err(BootError::Kv(_)) => Ok(()),
        Err(refusal) => Err((refusal.class(), refusal.to_string())),
    })
}

/// Also rejects a store that only lacks a step of its migration, because the actors rely on all steps.
fn admit_only_migrated() -> Admit {
    Arc::new(|store: &dyn Moment| match Plan::of(store) {
        Ok(plan) if plan.steps.is_empty() => Ok(()),
        Ok(_) => Err((FailureClass::Other, NEEDS_MIGRATION.to_owned())),
        Err(_) => admit(Plan::of)(store),
    })
}

impl Opened {
    pub(crate) fn path(&self) -> &Path {
        self.engine.path()
    }

    pub(crate) const fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// Returns the upgrade, to find out what it would do.
    pub(crate) const fn upgrade(&self) -> &Upgrade {
        &self.upgrade
    }

    /// Reports reclaimed disk space to `events`.
    pub(super) fn with_events(self, events: Arc<dyn Events>) -> Self {
        Self { engine: self.engine.with_events(events), ..self }
    }

    /// Reads the rows of the closed store. Changes no file, and blocks the calling thread.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&dyn Moment) -> T) -> Result<T, EngineError> {
        read_only(self.path(), read)
    }

    /// Like the first [`Engine::open`], but returns the result of the upgrade instead of logging it.
    pub(crate) async fn open_and_upgrade(&self) -> Result<(Box<dyn Kv>, Upgraded), EngineError> {
        if !self.may_upgrade {
            return Err(self.denied("upgrade"));
        }
        self.upgrade.run(&self.engine).await
    }

    fn denied(&self, action: &str) -> EngineError {
        let detail = format!("the purpose {:?} may not {action} it", self.purpose);
        EngineError { path: self.path().to_owned(), class: FailureClass::Other, detail }
    }
}

#[async_trait]
impl Engine for Opened {
    async fn open(&self) -> Result<Box<dyn Kv>, EngineError> {
        if self.purpose.rules().store != Access::Write {
            return Err(self.denied("write"));
        }
        if !self.may_upgrade {
            return self.engine.open().await;
        }

        if self.is_upgraded.load(Ordering::Relaxed) {
            let kv = self.engine.open().await?;
            // A restore that falls back to its secondary target replaces the database.
            if !migrate::is_foreign(&*kv) {
                return Ok(kv);
            }
            self.engine.close(kv).await;
        }

        let (kv, Upgraded { migrated, ignored, .. }) = self.open_and_upgrade().await?;
        self.is_upgraded.store(true, Ordering::Relaxed);

        for artifact in ignored {
            error!("{}", not_imported(artifact));
        }
        if !migrated.plan.steps.is_empty() {
            info!(from_format = migrated.plan.format, "the store is migrated");
        }
        Ok(kv)
    }

    async fn close(&self, kv: Box<dyn Kv>) {
        self.engine.close(kv).await;
    }

    fn last_open(&self) -> OpenReport {
        self.engine.last_open()
    }

    async fn probe_disk(&self) -> Result<(), KvError> {
        self.engine.probe_disk().await
    }

    async fn room(&self) -> Result<DiskRoom, KvError> {
        self.engine.room().await
    }

    async fn usage(&self) -> Result<DiskUsage, KvError> {
        self.engine.usage().await
    }

    fn shared_volume(&self) -> SharedVolume {
        self.engine.shared_volume()
    }

    async fn read_uptime(&self) -> Vec<u8> {
        self.engine.read_uptime().await
    }

    async fn write_uptime(&self, record: Vec<u8>, needs_sync: bool) -> Result<(), KvError> {
        self.engine.write_uptime(record, needs_sync).await
    }

    async fn set_reserve(&self, bytes: u64) -> Result<(), KvError> {
        self.engine.set_reserve(bytes).await
    }
}
