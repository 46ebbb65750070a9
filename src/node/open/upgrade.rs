//! Brings the store up to date when it is first opened: at boot, after a restore, and for `ankusa migrate`.
//!
//! 1. Everything that can reject the store runs first, and changes no file.
//! 2. The files of a 0.3 node are imported, and then renamed. A copy of a store imports none: it is deleted later.
//! 3. The migration runs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ankusa_actors::migrate::import::{Artifact, Import, ImportError, Imported, LegacyFile};
use ankusa_actors::migrate::{self, ConfiguredSinks, Migrated, Plan};
use ankusa_actors::model::batch::{Batch, Change};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::model::failure::FailureClass;
use ankusa_actors::model::keys::{RateLimitKey, SourceKey, is_sentinel};
use ankusa_actors::ports::{Clock, Engine, Kv, Moment, OpenError};
use ankusa_actors::store::{BootError, scan};
use tokio::sync::mpsc;
use tracing::{info, warn};

use crate::config::{Config, Role};
use crate::host::HostClock;
use crate::rocks::{Contents, RocksEngine, read_only};

/// Rows of the `default` column family, without sentinels.
pub(crate) type SettingRows = BTreeMap<Vec<u8>, Vec<u8>>;

/// The result of an upgrade, or of its dry run.
#[derive(Debug, Default)]
pub(crate) struct Upgraded {
    pub(crate) imported: Imported,
    pub(crate) migrated: Migrated,
    /// The files of a 0.3 node that cannot be imported, because the store is in use already.
    pub(crate) ignored: Vec<Artifact>,
}

/// The inputs of the upgrade of one store.
pub(crate) struct Upgrade {
    files: LegacyFiles,
    sinks: Arc<ConfiguredSinks>,
}

/// Whether the volume is known to have no database files, and no file of a 0.3 node to import.
pub(crate) fn is_volume_empty(config: &Config, store: &Path) -> bool {
    let files = LegacyFiles::of(config, store, true);
    matches!(Contents::of(store), Ok(Contents::Empty | Contents::Interrupted(_)))
        && files.present().is_ok_and(|present| present.is_empty())
}

impl Upgrade {
    pub(super) fn new(config: &Config, store: &Path, is_own: bool) -> Self {
        let sinks = config.sources.iter().map(|(id, source)| (id.clone(), source.sinks.clone()));
        Self { files: LegacyFiles::of(config, store, is_own), sinks: Arc::new(sinks.collect()) }
    }

    /// Whether there may be a file to import.
    pub(super) fn has_legacy_files(&self) -> bool {
        !self.files.present().is_ok_and(|present| present.is_empty())
    }

    /// Returns what [`Self::run`] would do. Changes no file, and blocks the calling thread.
    pub(crate) fn dry_run(&self) -> Result<Upgraded, OpenError> {
        let mut plan =
            read_only(&self.files.store, Plan::of)?.map_err(|error| self.refused(&error))?;
        let LegacyCheck { import, imported, ignored } = self.files.check()?;
        if plan.format.is_none() && import.is_some() {
            plan = Plan { format: None, ..Plan::foreign(1) };
        }
        Ok(Upgraded { imported, migrated: Migrated { plan, ..Migrated::default() }, ignored })
    }

    /// Returns the rows of the sources and rate limits, including those that an import would add. Changes no file, and
    /// blocks the calling thread.
    pub(crate) fn stored_settings(&self) -> Result<SettingRows, OpenError> {
        let mut present = self.files.present()?;
        present.retain(|artifact| matches!(artifact, Artifact::Sources | Artifact::RateLimits));

        // Read the stored rows, and plan the import against the same state of the store.
        let mut rows = SettingRows::new();
        let read = |store: &dyn Moment| -> Result<Import, ImportError> {
            for range in [SourceKey::all(), RateLimitKey::all()] {
                rows.extend(store.scan(scan(Cf::Default, range, usize::MAX))?.pairs);
            }
            Import::plan(&present, |key| store.get(Cf::Default, key))
        };
        let import = read_only(&self.files.store, read)?;
        let import = import.map_err(|error| self.files.not_imported(&error))?;

        // Add the rows that the import would write.
        self.files.read(&import, &mut |batch: Batch| {
            for change in batch.changes() {
                if let Change::Put { key, value, .. } = change {
                    rows.insert(key.to_vec(), value.to_vec());
                }
            }
            true
        })?;

        rows.retain(|key, value| !is_sentinel(Cf::Default, key, value));
        Ok(rows)
    }

    /// Opens and upgrades the store.
    pub(super) async fn run(
        &self,
        engine: &RocksEngine,
    ) -> Result<(Box<dyn Kv>, Upgraded), OpenError> {
        let LegacyCheck { import, ignored, .. } = match self.check_files().await {
            // The store could not be read. An open either repairs a write that a power cut tore, or reports the cause.
            Err(error) if error.class != FailureClass::Other => {
                engine.close(engine.open().await?).await;
                self.check_files().await?
            }
            checked => checked?,
        };

        let kv = engine.open().await?;
        match self.import_and_migrate(&*kv, import, ignored).await {
            Ok(upgraded) => Ok((kv, upgraded)),
            Err(error) => {
                engine.close(kv).await;
                Err(error)
            }
        }
    }

    async fn import_and_migrate(
        &self,
        kv: &dyn Kv,
        import: Option<Import>,
        ignored: Vec<Artifact>,
    ) -> Result<Upgraded, OpenError> {
        let imported = match import {
            Some(import) => self.import(kv, import).await?,
            None => Imported::default(),
        };
        let migrated = migrate::run(kv, &self.sinks).await.map_err(|error| self.refused(&error))?;
        Ok(Upgraded { imported, migrated, ignored })
    }

    async fn check_files(&self) -> Result<LegacyCheck, OpenError> {
        let files = self.files.clone();
        let checked = tokio::task::spawn_blocking(move || files.check()).await;
        checked.map_err(|error| self.files.error(FailureClass::Other, error))?
    }

    async fn import(&self, kv: &dyn Kv, import: Import) -> Result<Imported, OpenError> {
        info!(path = %self.files.directory.display(), "importing the files of an Elixir 0.3 node");
        let artifacts = import.imported.clone();

        // A blocking thread reads the files, while this task writes its batches.
        let files = self.files.clone();
        let (sender, mut batches) = mpsc::channel(1);
        let reading = tokio::task::spawn_blocking(move || {
            files.read(&import, &mut |batch| sender.blocking_send(batch).is_ok())
        });
        while let Some(batch) = batches.recv().await {
            migrate::write(kv, batch).await.map_err(|error| self.refused(&error.into()))?;
        }
        let imported =
            reading.await.map_err(|error| self.files.error(FailureClass::Other, error))??;
        for warning in &imported.warnings {
            warn!("0.3 import: {warning}");
        }

        // A file is renamed only after every batch is written.
        for artifact in artifacts {
            let moved_to = self.files.move_away(artifact)?;
            let records = imported.records.get(&artifact).copied();
            info!(records, moved_to = %moved_to.display(), "imported {}", artifact.path());
        }
        Ok(imported)
    }

    fn refused(&self, error: &BootError) -> OpenError {
        self.files.error(error.class(), error)
    }
}

/// Describes an artifact of [`Upgraded::ignored`].
pub(crate) fn not_imported(artifact: Artifact) -> String {
    format!(
        "{} is from an Elixir 0.3 node and is not imported, because the store is in use already; to deliver its hooks, move \
         the 0.3 files to an empty data directory and run a node on that",
        artifact.path()
    )
}

/// The result of reading the files of a 0.3 node without writing anything.
#[derive(Default)]
struct LegacyCheck {
    /// `None` if there is nothing to import.
    import: Option<Import>,
    /// The result that the import will have.
    imported: Imported,
    /// The files that exist, but are not part of the import.
    ignored: Vec<Artifact>,
}

/// The files of a 0.3 node in the instance's directory.
#[derive(Clone)]
struct LegacyFiles {
    directory: PathBuf,
    store: PathBuf,
    /// The store is the node's own. No file is present for a copy.
    is_own: bool,
    /// The node has the role `storage`.
    archives: bool,
}

impl LegacyFiles {
    fn of(config: &Config, store: &Path, is_own: bool) -> Self {
        Self {
            directory: config.instance_dir(),
            store: store.to_owned(),
            is_own,
            archives: config.has_role(Role::Storage),
        }
    }

    fn error(&self, class: FailureClass, detail: impl ToString) -> OpenError {
        OpenError { path: self.store.clone(), class, detail: detail.to_string() }
    }

    fn not_imported(&self, error: &ImportError) -> OpenError {
        let class =
            if let ImportError::Kv(error) = error { error.class } else { FailureClass::Other };
        self.error(class, error)
    }

    fn present(&self) -> Result<Vec<Artifact>, OpenError> {
        if !self.is_own {
            return Ok(Vec::new());
        }

        let mut present = Vec::new();
        for artifact in Artifact::ALL {
            match self.directory.join(artifact.path()).try_exists() {
                Ok(true) => present.push(artifact),
                Ok(false) => {}
                // `segments` is also the default root of the archive, whose faults must not stop a node.
                Err(_) if artifact == Artifact::Index => {}
                Err(error) => {
                    return Err(self.not_imported(&ImportError::Read(artifact.path(), error)));
                }
            }
        }
        Ok(present)
    }

    /// Reads the files without writing anything.
    fn check(&self) -> Result<LegacyCheck, OpenError> {
        let mut present = self.present()?;
        if present.is_empty() {
            return Ok(LegacyCheck::default());
        }

        let plan = |store: &dyn Moment| Import::plan(&present, |key| store.get(Cf::Default, key));
        let import = read_only(&self.store, plan)?.map_err(|error| self.not_imported(&error))?;
        let discard_batch = &mut |_| true;
        let imported = self.read(&import, discard_batch)?;

        present.retain(|artifact| !import.imported.contains(artifact));
        let import = if import.imported.is_empty() { None } else { Some(import) };
        Ok(LegacyCheck { import, imported, ignored: present })
    }

    /// Converts the files to batches. `write` receives each one, and returns whether to continue.
    fn read(
        &self,
        import: &Import,
        write: &mut dyn FnMut(Batch) -> bool,
    ) -> Result<Imported, OpenError> {
        let open = |path: &str| match File::open(self.directory.join(path)) {
            Ok(file) => Ok(Some(Box::new(BufReader::new(file)) as Box<dyn LegacyFile>)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        };
        import.run(&open, self.archives, write).map_err(|error| self.not_imported(&error))
    }

    /// Durably renames an imported artifact, and returns its new path.
    fn move_away(&self, artifact: Artifact) -> Result<PathBuf, OpenError> {
        let path = artifact.path();
        let now_s = HostClock.now_ms() / 1_000;
        let to = self.directory.join(format!("{path}.migrated-{now_s}"));
        let moved = fs::rename(self.directory.join(path), &to)
            .and_then(|()| File::open(to.parent().unwrap_or(Path::new(".")))?.sync_all());
        moved.map(|()| to).map_err(|error| {
            self.error(FailureClass::Other, format!("legacy_rename_failed: {path}: {error}"))
        })
    }
}
