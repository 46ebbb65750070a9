//! The programs of a host, with the steps in the order of the binary's boot: presence, restore, prepare, recover, compare, start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ankusa_actors::admin::Admin;
use ankusa_actors::backup::{LatestInTarget, RestoredFrom, TargetName};
use ankusa_actors::intake::recovery::{RecoveryError, RecoveryRequest};
use ankusa_actors::model::audit::Caller;
use ankusa_actors::model::backup::{BackupId, Manifest};
use ankusa_actors::model::cf::Cf;
use ankusa_actors::node::Handles;
use ankusa_actors::node::{
    ComparisonStep, Mode, NameRefusal, Node, NodeOptions, NodeSettings, OldStore, Ports,
    PrepareError, PrepareOptions, Purpose, Restore, RestoreVolume, Restored, StoreOrigin,
    prepare_store, recover,
};
use ankusa_actors::ports::sim::{SimDisk, SimEngine};
use ankusa_actors::ports::{Engine, KvError, RestoreDir, RestoreFile};
use ankusa_actors::presence::acquire_all;
use ankusa_actors::sources::SourceSetup;
use ankusa_actors::tree::{Front, MakeFront};
use ankusa_drills_replacement::Program;
use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::watch;
use tracing::info;

use crate::common::millis;

/// The wait for a bucket that a boot can do without.
const PATIENCE: Duration = Duration::from_secs(2);

/// The state of the store's directory.
#[derive(Clone, Default)]
pub enum Contents {
    #[default]
    Empty,
    /// Downloaded or new, and not prepared yet.
    Marked(StoreOrigin, Option<RestoredFrom>),
    Database,
}

#[derive(Default)]
pub struct Volume {
    pub disk: Arc<SimDisk>,
    contents: Mutex<Contents>,
    refusal: OnceLock<Vec<u8>>,
}

impl Volume {
    pub fn copy(&self) -> Self {
        Self {
            disk: self.disk.copy(),
            contents: self.contents().into(),
            refusal: self.refusal.clone(),
        }
    }

    fn contents(&self) -> Contents {
        self.contents.lock().unwrap().clone()
    }

    fn set(&self, contents: Contents) {
        *self.contents.lock().unwrap() = contents;
    }
}

/// The inputs of one process.
pub struct Boot {
    pub ports: Ports,
    pub settings: NodeSettings,
    pub options: NodeOptions,
    pub sources: SourceSetup,
    pub volume: Arc<Volume>,
    pub stop: watch::Receiver<bool>,
    pub skips_delivered: bool,
    /// Set once the node serves.
    pub handles: Arc<OnceLock<Handles>>,
    /// Starts the clients of a node or a drain.
    pub on_start: Box<dyn Fn(Admin) + Send + Sync>,
}

impl Boot {
    pub async fn run(mut self, program: Program) -> Result<(), String> {
        let mut request = RecoveryRequest::at_boot();
        match &program {
            Program::Restore(id) => {
                self.download(Some(id.parse().unwrap())).await?;
                let is_found = !matches!(self.volume.contents(), Contents::Empty);
                return is_found.ok_or("not_found".to_owned());
            }
            Program::AcceptGap => {
                request = RecoveryRequest {
                    allow_gap: Some(Caller::system()),
                    ..RecoveryRequest::default()
                };
            }
            Program::Drain(backup) => return self.drain(backup.as_deref()).await,
            Program::Node => {
                if !self.check_for_second_node().await? {
                    return Ok(());
                }
            }
            Program::Salvage => panic!("a simulated disk has no files to salvage"),
        }
        let has_store = !matches!(self.volume.contents(), Contents::Empty);
        if !self.restore().await? || !self.recover(&request).await? || program == Program::AcceptGap
        {
            return Ok(());
        }
        if has_store && !self.compare().await {
            return Ok(());
        }
        let (mut node, _) = self.start().await?;
        self.handles.get_or_init(|| node.handles().clone());
        tokio::select! {
            biased;
            () = self.stopped() => {
                node.wind_down().await;
                stop(node).await;
            }
            () = node.gave_up() => panic!("the supervision tree failed"),
        }
        Ok(())
    }

    /// Returns false if a stop interrupted it.
    async fn check_for_second_node(&mut self) -> Result<bool, String> {
        for record in &mut self.options.presence {
            let refusal = NameRefusal::of([record.key.to_string()]);
            if self.volume.refusal.get().is_some_and(|stored| refusal.repeats(stored)) {
                return Err("replacement_unconfirmed".to_owned());
            }

            let acquired = acquire_all(std::slice::from_ref(record), PATIENCE, || ()).await;
            if acquired.is_err() && matches!(self.volume.contents(), Contents::Empty) {
                self.volume.refusal.get_or_init(|| refusal.encode());
            }
            let Some(mut acquired) = acquired? else { return Ok(false) };
            *record = acquired.remove(0);
        }
        Ok(true)
    }

    /// Compares the store with the latest backup. Returns false if a stop interrupted it.
    async fn compare(&self) -> bool {
        if !self.skips_delivered {
            return true;
        }
        let (ports, settings, options) = self.node();
        let targets = options.backup.as_ref().unwrap().targets(&ports.cpu);
        let latest = LatestInTarget::find(&targets, PATIENCE).await;
        let rows = BTreeMap::from_iter(self.volume.disk.rows(Cf::Default));
        let step = ComparisonStep::needed(latest, |key| Ok(rows.get(key).cloned()), &*ports.clock);

        let (scratch, progress) = (&Download::default(), &watch::Sender::default());
        let configured = &self.sources.configured;
        let store =
            OldStore { ports, settings, options, configured, scratch, progress, stop: &self.stop };
        if let Some(step) = step.unwrap()
            && let Err(error) = Box::pin(store.run(step)).await
        {
            info!(%error, "cannot compare this store with the latest backup");
        }
        !*self.stop.borrow()
    }

    async fn start(&self) -> Result<(Node, Admin), String> {
        let front: MakeFront = Arc::new(|_: &_| Front { before: Vec::new(), after: Vec::new() });
        let (ports, settings, options) = self.node();
        let started = Node::start_with(ports, settings, options, self.sources.clone(), front).await;
        let node = started.map_err(|error| error.to_string())?;
        let admin = node.handles().admin.clone();
        (self.on_start)(admin.clone());
        Ok((node, admin))
    }

    async fn drain(mut self, backup: Option<&str>) -> Result<(), String> {
        if let Some(id) = backup {
            self.volume = Arc::default();
            self.ports.engine = Arc::new(SimEngine::on(&self.volume.disk));
            self.download(Some(id.parse().unwrap())).await?;
        }
        if matches!(self.volume.contents(), Contents::Empty) {
            return Err("not_found: there is no store".to_owned());
        }
        self.options = NodeOptions { mode: Mode::Disk, intake: None, ..self.options }
            .for_purpose(Purpose::Drain);
        if !self.compare().await {
            return Err("interrupted".to_owned());
        }
        let (node, admin) = self.start().await?;
        while admin.sources().is_err() {
            millis(10).await;
        }
        admin.release_backlog(false).await.map_err(|error| error.to_string())?;
        // A stored replay job can commit a hook during the flush. The binary then exits 1, and the operator runs it again.
        let mut flushed = None;
        while flushed != Some(node.addresses().mark.get()) {
            while admin.unfinished() != Ok(0) {
                millis(100).await;
            }
            flushed = Some(node.addresses().mark.get());
            if self.settings.roles.storage {
                let _ = admin.archive.flush(&watch::Sender::default()).await;
            }
        }
        let left = admin.remaining().await.map_err(|error| error.to_string())?;
        stop(node).await;
        let kinds = [
            (left.dead > 0, "dead letters"),
            (left.quarantined > 0, "quarantined hooks"),
            (left.unarchived > 0, "unarchived hooks"),
        ];
        kinds
            .iter()
            .find(|(is_left, _)| *is_left)
            .map_or(Ok(()), |(_, kind)| Err(format!("the store still has {kind}")))
    }

    fn node(&self) -> (Ports, NodeSettings, NodeOptions) {
        (self.ports.clone(), self.settings.clone(), self.options.clone())
    }

    async fn stopped(&self) {
        self.stop.clone().wait_for(|stop| *stop).await.unwrap();
    }

    /// Restores the backup `wanted`, or the latest, from the first target where that succeeds.
    async fn download(&self, wanted: Option<BackupId>) -> Result<(), String> {
        let targets = self.options.backup.as_ref().unwrap().targets(&self.ports.cpu);
        let download = Download::default();
        let restore = Restore {
            targets: &targets,
            volume: &download,
            log: &|| Ok(self.options.intake.as_ref().map(|it| it.log.clone())),
            progress: &watch::Sender::default(),
            stop: &self.stop,
        };
        let restored = restore.run(wanted).await.map_err(|error| error.to_string())?;
        let Some(Restored { target, manifest, .. }) = restored else { return Ok(()) };
        let Manifest { id, created_at_ms, archive_node, .. } = manifest;
        self.volume.disk.replace_rows(&download.disk.lock().unwrap());
        let mut from = RestoredFrom::new(id);
        (from.created_at_ms, from.target) = (Some(created_at_ms), target);
        from.is_chosen = wanted.is_some();
        self.volume.set(Contents::Marked(StoreOrigin::Restored { archive_node }, Some(from)));
        info!(%id, target = target.as_str(), "restored from the backup");
        Ok(())
    }

    /// Returns false if a stop interrupted it.
    pub async fn restore(&self) -> Result<bool, String> {
        if matches!(self.volume.contents(), Contents::Empty) {
            self.download(None).await?;
        }
        let (origin, restored_from) = match self.volume.contents() {
            Contents::Database => return Ok(true),
            Contents::Empty => (StoreOrigin::New, None),
            Contents::Marked(origin, from) => (origin, from),
        };
        self.volume.set(Contents::Marked(origin.clone(), restored_from));
        let (ports, settings, options) = self.node();
        let node = (ports, settings, NodeOptions { restored_from, ..options });
        let (sources, report) = (self.sources.clone(), watch::Sender::default());
        let options = PrepareOptions::default().sources(sources);
        match prepare_store(node, &origin, &report, self.stopped(), options).await {
            Ok(_) => self.volume.set(Contents::Database),
            Err(PrepareError::Stopped) => return Ok(false),
            Err(error) => return Err(error.to_string()),
        }
        Ok(true)
    }

    /// Returns false if a stop interrupted it.
    async fn recover(&self, request: &RecoveryRequest) -> Result<bool, String> {
        if self.options.intake.is_none() {
            return Ok(true);
        }
        let progress = watch::Sender::default();
        match recover(self.node(), self.sources.clone(), request, &progress, self.stopped()).await {
            Ok(summary) => info!("recovered from the intake log: {summary}"),
            Err(RecoveryError::Stopped) => return Ok(false),
            Err(error) => return Err(error.to_string()),
        }
        Ok(true)
    }
}

async fn stop(node: Node) {
    let limit = node.stop_limit();
    assert!(node.stop(limit).await, "the stop timed out");
}

/// A restore in progress, which a kill discards.
#[derive(Default)]
struct Download {
    directory: Directory,
    disk: Mutex<Arc<SimDisk>>,
}

#[async_trait]
impl RestoreVolume for Download {
    fn receiving(&self, _: TargetName, _: bool) -> Box<dyn RestoreDir> {
        self.directory.0.lock().unwrap().clear();
        Box::new(self.directory.clone())
    }

    async fn commit(&self) -> Result<Arc<dyn Engine>, KvError> {
        let (files, mut disk) = (self.directory.0.lock().unwrap(), self.disk.lock().unwrap());
        *disk = Arc::default();
        files.iter().for_each(|(_, file)| disk.restore(&file.0.lock().unwrap()));
        Ok(Arc::new(SimEngine::on(&disk)))
    }

    async fn revert(&self) -> Result<(), KvError> {
        Ok(())
    }

    async fn confirm(&self) -> Result<(), KvError> {
        Ok(())
    }
}

/// The downloaded files, by name.
#[derive(Clone, Default)]
struct Directory(Arc<Mutex<Vec<(String, File)>>>);

#[derive(Clone, Default)]
struct File(Arc<Mutex<Vec<u8>>>);

#[async_trait]
impl RestoreDir for Directory {
    async fn begin(&self, _: &Manifest, keep: &BTreeSet<String>) -> Result<(), KvError> {
        self.0.lock().unwrap().retain(|(name, _)| keep.contains(name));
        Ok(())
    }

    async fn create(&self, name: &str) -> Result<Box<dyn RestoreFile>, KvError> {
        let file = File::default();
        if name.ends_with(".sst") {
            self.0.lock().unwrap().push((name.to_owned(), file.clone()));
        }
        Ok(Box::new(file))
    }
}

#[async_trait]
impl RestoreFile for File {
    async fn append(&mut self, chunk: Bytes) -> Result<(), KvError> {
        self.0.lock().unwrap().extend_from_slice(&chunk);
        Ok(())
    }

    async fn finish(&mut self) -> Result<(), KvError> {
        Ok(())
    }
}
