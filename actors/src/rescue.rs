//! Delivers the backlog of another node, the *peer*, from a *copy* of its store. This is `ankusa drain --node` without its host.
//!
//! A [`Turn`] restores the peer's latest backup, replays its log, and delivers. The copy is kept for the next turn, until the peer
//! publishes another backup. Invariants:
//!
//! 1. The copy reaches the object stores, the log and the shared sources only through [`read_only`]. It can add claim packs,
//!    and [segments](archive) under the rescuer's prefix.
//! 2. The rescuer's pauses and erases, its [`Orders`], are in the copy before Dispatch starts.
//! 3. A copy without a [`CopyRecord`] has delivered nothing, and is discarded.
//! 4. An outcome is returned only if the log and the archive were read to their ends. It names the hooks that they lack.

mod archive;
mod commands;
mod deliver;
mod error;
mod find;
mod position;
mod read_only;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tracing::{info, warn};

pub use self::commands::Orders;
pub use self::error::{ArchiveSearchError, RescueError, ScratchError};
pub use self::find::{FindPeerError, Peer, find};
pub use self::position::backup_bytes;
use self::position::{CopyPosition, latest_backup};
pub use self::read_only::read_only;
use crate::archive::ArchiveSetup;
use crate::backup::{BackupHandle, Target, TargetName};
use crate::drain::{DrainError, DrainScope, Leftovers, PausedSinks};
use crate::intake::recovery::{RecoveryError, RecoveryRequest};
use crate::intake::{IntakeSetup, read_meta};
use crate::model::audit::Caller;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::fleet::Outcome;
use crate::model::input::format_instant;
use crate::model::keys::meta::META_RESCUE;
use crate::model::keys::{META_NEXT_SEQ, read_u64};
use crate::node::{Node, NodeOptions, NodeSettings, Ports, recover};
use crate::ports::{Cpu, KvError, Lane};
use crate::sources::SourceSetup;
use crate::store::StoreHandle;
use crate::store::restore_record::{LogFacts, RestoreRecord};
use crate::tree::Addresses;
use crate::tree::{MakeFront, Tree, no_front};

/// The most restores in one turn. A live peer can trim the records that follow a backup while that is restored.
const MAX_RESTORES: u32 = 3;

/// The place of the copy.
#[async_trait]
pub trait Scratch: Sync {
    /// Returns the ports of the existing database, if there is one.
    async fn kept(&self) -> Result<Option<Ports>, ScratchError>;

    /// Restores and prepares a store with `options`, as a boot on an empty volume does before its recovery.
    async fn restore(&self, options: &NodeOptions) -> Result<Ports, ScratchError>;

    async fn discard(&self) -> Result<(), ScratchError>;
}

/// One turn of a rescue. `settings`, `options` and `sources` are those with which the peer would start.
pub struct Turn<'a> {
    pub scratch: &'a dyn Scratch,
    pub cpu: Arc<dyn Cpu>,
    pub settings: NodeSettings,
    pub options: NodeOptions,
    pub sources: SourceSetup,
    pub orders: watch::Receiver<Orders>,
    /// As [`Job::after`](crate::fleet::Job::after).
    pub after: Option<Outcome>,
    /// `None` for an operator's run, which makes every delivery due, and waits for a worker that is down.
    pub patience: Option<Duration>,
    pub scope: DrainScope,
    /// Serves the pull sinks, if the scope includes them.
    pub pull_port: Option<MakeFront>,
    /// The peer's archive settings with the rescuer's key prefix. Without it, the turn writes no segment.
    pub archive_into: Option<ArchiveSetup>,
    /// As [`Job::is_archive_only`](crate::fleet::Job::is_archive_only).
    pub is_archive_only: bool,
    /// Notified after each successful read of the peer's data, and as deliveries end.
    pub progress: watch::Sender<()>,
    pub stop: watch::Receiver<bool>,
}

#[derive(Clone, Debug)]
pub struct Report {
    pub outcome: Outcome,
    /// The details of the outcome. `None` if the outcome of an earlier turn still stands.
    pub leftovers: Option<Leftovers>,
}

/// The row `m:rescue`: the facts that the turns on one copy share.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct CopyRecord {
    prefix: String,
    /// The peer's latest backup just before the restore.
    backup: String,
    /// The peer's own pauses. The copy's rows also have the rescuer's.
    paused: PausedSinks,
    /// The waiting deliveries were made due. Later turns keep the schedule of their retries.
    is_released: bool,
    delivered: u64,
    /// The log has grown after a finished rescue, so the peer is running.
    has_grown: bool,
}

impl CopyRecord {
    fn read(store: &StoreHandle) -> Result<Option<Self>, KvError> {
        Ok(store.get(Cf::Default, META_RESCUE)?.and_then(|row| serde_json::from_slice(&row).ok()))
    }

    async fn save(&self, store: &StoreHandle, mut batch: Batch) -> Result<(), KvError> {
        // Strings and integers always serialize.
        batch.put(Cf::Default, META_RESCUE, &serde_json::to_vec(self).unwrap_or_default());
        store.apply(batch, Lane::Background).await
    }
}

/// A copy that is ready to deliver.
struct PreparedCopy {
    ports: Ports,
    record: CopyRecord,
    /// The error is the reason that the log was not read to its end.
    position: Result<CopyPosition, RescueError>,
    gap: Option<String>,
}

/// The result of a replay of the peer's log, if the turn can continue.
enum LogReplay {
    Complete,
    /// The error does not keep the stored hooks from their sinks.
    Failed(RecoveryError),
}

impl Turn<'_> {
    /// Dropping the future does not stop the copy's actors: raise `stop`, or end the process.
    ///
    /// # Errors
    /// Part of the peer's data cannot be read. The turn has delivered the rest, if it could restore the backup.
    pub async fn run(mut self) -> Result<Report, RescueError> {
        self.configure_copy();
        let intake =
            self.options.intake.clone().ok_or(RescueError::WrongLog(RecoveryError::NotDual))?;
        let backups = self.options.backup.as_ref().ok_or(RescueError::NoBackups)?;
        let targets = backups.targets(&self.cpu);
        let prefix = &backups.settings.key_prefix;

        // A finished rescue needs no copy while the peer has written nothing new.
        let backup = latest_backup(&targets).await?;
        if let Some(outcome) = self.unchanged_outcome(&backup, &intake).await? {
            if !matches!(self.is_worth_keeping().await, Ok(true)) {
                self.scratch.discard().await?;
            }
            return Ok(Report { outcome, leftovers: None });
        }

        let copy = self.prepare_latest(prefix, &targets, backup).await?;
        if self.is_archive_only {
            return self.only_archive(copy).await;
        }

        // Deliver and archive before returning an error of the log, so that the stored hooks reach their sinks anyway.
        let mut report = Box::pin(self.deliver(copy.ports.clone(), copy.record)).await?;
        self.archive(copy.ports, &mut report.outcome).await;
        report.outcome.position = copy.position?.to_string();
        report.outcome.gap = copy.gap;
        Ok(report)
    }

    /// Turns the peer's settings and options into those of its copy.
    fn configure_copy(&mut self) {
        self.options = read_only::options(std::mem::take(&mut self.options), &self.progress);
        self.settings.roles.edge = true;
        self.settings.roles.dispatch = true;
        self.settings.store.reserve_bytes = 0;
        self.settings.store.scrub_bytes_per_s = 0;
    }

    /// Returns the outcome of the finished rescue, if there is one and the peer has written no backup and no record since.
    async fn unchanged_outcome(
        &self,
        backup: &str,
        intake: &IntakeSetup,
    ) -> Result<Option<Outcome>, RescueError> {
        let Some(finished) = &self.after else { return Ok(None) };
        if self.can_repeat_archive(finished).await? {
            return Ok(None);
        }
        let Some(position) = CopyPosition::parse(&finished.position) else { return Ok(None) };
        let current = position.if_current(backup, intake).await?;
        Ok(current.map(|position| Outcome { position: position.to_string(), ..finished.clone() }))
    }

    /// Prepares a copy of `backup`. If the copy may lack hooks and the peer has a later backup by then, it starts again from that.
    async fn prepare_latest(
        &self,
        prefix: &str,
        targets: &[Target],
        mut backup: String,
    ) -> Result<PreparedCopy, RescueError> {
        let mut copy = Box::pin(self.prepare(prefix, &backup)).await?;
        for _ in 1..MAX_RESTORES {
            if copy.gap.is_some() || copy.position.is_err() {
                backup = latest_backup(targets).await.unwrap_or(backup);
            }
            if backup == copy.record.backup {
                break;
            }
            copy = Box::pin(self.prepare(prefix, &backup)).await?;
        }
        Ok(copy)
    }

    async fn stopped(&self) {
        if self.stop.clone().wait_for(|stop| *stop).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Starts only the Store.
    async fn open(&self, ports: &Ports) -> Result<Node, RescueError> {
        let ports = ports.clone();
        let settings = self.settings.clone();
        let options = NodeOptions { intake: None, ..self.options.clone() };
        let sources = SourceSetup { store: None, ..self.sources.clone() };
        let node =
            Node::spawn(ports, settings, options, sources, no_front(), Tree::store_and_sources);
        Ok(node.await.map_err(DrainError::Start)?)
    }

    /// Returns the kept copy, if it is complete and of this backup. A later backup can have hooks and changes that no log has.
    async fn kept(&self, prefix: &str, backup: &str) -> Result<Option<Ports>, RescueError> {
        let Some(ports) = self.scratch.kept().await? else { return Ok(None) };
        let node = self.open(&ports).await?;
        let record = CopyRecord::read(&node.addresses().store);
        node.close().await;

        match record? {
            Some(record) if record.prefix == prefix && record.backup == backup => Ok(Some(ports)),
            Some(_) | None => Ok(None),
        }
    }

    /// Without the finished copy of a running peer, each new hook would repeat all deliveries since that peer's backup.
    async fn is_worth_keeping(&self) -> Result<bool, RescueError> {
        let Some(ports) = self.scratch.kept().await? else { return Ok(false) };
        let node = self.open(&ports).await?;
        let store = &node.addresses().store;
        let record = CopyRecord::read(store);
        let missing_erases = self.orders.borrow().missing_erases(store);
        node.close().await;

        let is_peer_running = record?.is_some_and(|record| record.has_grown);
        Ok(is_peer_running && missing_erases?.is_empty())
    }

    /// Restores a copy of `backup` unless one is kept, replays the log, and stores the record and the rescuer's orders.
    async fn prepare(&self, prefix: &str, backup: &str) -> Result<PreparedCopy, RescueError> {
        let kept = self.kept(prefix, backup).await;
        let kept = kept.inspect_err(|error| warn!(%error, "cannot use the kept copy; restoring"));
        let ports = if let Ok(Some(ports)) = kept {
            ports
        } else {
            self.scratch.discard().await?;
            self.scratch.restore(&self.options).await?
        };
        let replay = self.replay(&ports).await?;

        // The store is closed again whether or not the writes succeed.
        let node = self.open(&ports).await?;
        let prepared = async {
            let Addresses { store, backup: backup_handle, .. } = node.addresses();
            let record = self.record_of(store, prefix, backup).await?;
            let gap = describe_gap(store, backup_handle).await?;
            let meta = read_meta(store)?;

            let orders = self.orders.borrow().clone();
            record.save(store, orders.rows(store, ports.clock.now_ms())?).await?;
            store.sync().await?;

            let position = match replay {
                LogReplay::Complete => Ok(CopyPosition::new(backup, &meta)),
                LogReplay::Failed(error) => Err(RescueError::Replay(error)),
            };
            Ok::<_, KvError>(PreparedCopy { ports, record, position, gap })
        };
        let prepared = prepared.await;
        node.close().await;
        Ok(prepared?)
    }

    /// Returns the copy's record for this turn.
    async fn record_of(
        &self,
        copy: &StoreHandle,
        prefix: &str,
        backup: &str,
    ) -> Result<CopyRecord, KvError> {
        let mut record = match CopyRecord::read(copy)? {
            Some(record) => record,
            // The copy is new, so all of its pauses are still the peer's own.
            None => CopyRecord {
                prefix: prefix.to_owned(),
                backup: backup.to_owned(),
                paused: copy.read_live(PausedSinks::read).await?,
                ..CopyRecord::default()
            },
        };

        record.has_grown |= self.after.is_some();
        if self.scope.is_all {
            record.paused = PausedSinks::default();
        }
        Ok(record)
    }

    /// Replays the peer's log into the copy. An error ends the turn.
    async fn replay(&self, ports: &Ports) -> Result<LogReplay, RescueError> {
        // As a restored store, the copy also reads the records of the peer's replacement.
        let request = RecoveryRequest {
            is_restored: true,
            allow_gap: Some(Caller::system()),
            ..Default::default()
        };
        let progress = watch::Sender::default();
        let node = (ports.clone(), self.settings.clone(), self.options.clone());

        match recover(node, self.sources.clone(), &request, &progress, self.stopped()).await {
            Ok(summary) => {
                info!("replayed the intake log: {summary}");
                Ok(LogReplay::Complete)
            }
            Err(RecoveryError::Stopped) => Err(RescueError::Interrupted),
            Err(error @ RecoveryError::NodeMismatch(_)) => Err(RescueError::WrongLog(error)),
            Err(error) => {
                warn!(%error, "cannot replay the intake log; delivering the stored hooks");
                Ok(LogReplay::Failed(error))
            }
        }
    }
}

/// Describes the acknowledged hooks that the copy may lack after its replay.
async fn describe_gap(
    store: &StoreHandle,
    backup: &BackupHandle,
) -> Result<Option<String>, KvError> {
    let restore = RestoreRecord::read(store)?;
    let log = LogFacts::read(store)?;

    let mut gaps = Vec::new();
    if let Some(window) = restore.resend(&log) {
        let from = format_instant(window.from_ms);
        let to = format_instant(window.to_ms);
        gaps.push(format!("The intake log may lack hooks from {from} to {to}."));
    }

    if let Some(fallback) = restore.fallback.filter(|fallback| fallback.restored != fallback.latest)
    {
        let id = fallback.restored;
        gaps.push(format!("The latest backup is corrupt, so the earlier backup {id} was used."));
    } else if restore.target.as_deref() == Some(TargetName::Secondary.as_str()) {
        gaps.push("The secondary backup was used, and the primary may be newer.".to_owned());
    } else if restore.window.is_none() && has_history_before_log(store, backup, &log).await? {
        gaps.push(
            "The node has no backup, and may have had hooks that its intake log lacks.".to_owned(),
        );
    }

    if let unsure @ 1.. = restore.unsure_deliveries + log.unsure_deliveries {
        gaps.push(format!("Up to {unsure} deliveries are missing if a filter has changed."));
    }
    Ok((!gaps.is_empty()).then(|| gaps.join(" ")))
}

/// Whether a copy that was built without a backup shows that the peer may have had more hooks than its log.
async fn has_history_before_log(
    store: &StoreHandle,
    backup: &BackupHandle,
    log: &LogFacts,
) -> Result<bool, KvError> {
    // Only the archive raises the seq beyond the hooks of the log.
    let next_seq = store.get(Cf::Default, META_NEXT_SEQ)?.as_deref().and_then(read_u64);
    let mut has_history = next_seq.is_some_and(|seq| seq > log.hooks + 1);
    for target in backup.targets() {
        has_history |= matches!(target.has_been_used().await, Ok(true));
    }
    Ok(has_history)
}
