//! The requests of a round: the write of this node's status, the listing, and the reads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::{OptionFuture, join_all};
use tokio::time::{Instant, timeout};
use tracing::error;

use super::peer_list::RoundPlan;
use crate::admin::{Admin, Remaining};
use crate::api::ApiError;
use crate::archive::sibling_prefixes;
use crate::backup::{BackupHandle, BackupSetup};
use crate::drain::Leftovers;
use crate::fleet::{PeerRound, ReadError, read_status};
use crate::health::{HealthReader, Kind, Probe, ReadyChecks, Severity};
use crate::intake::IntakeHandle;
use crate::model::batch::Batch;
use crate::model::fleet::{Backlog, Incident, STATUS_KEY, Status};
use crate::ports::{BlobError, BlobKey, Clock, KvError, Lane};
use crate::store::StoreHandle;
use crate::store::losses::{Loss, LossKey, Losses, ONLY_LOCAL};
use crate::store::new_store::NewStore;
use crate::store::restore_record::RestoreRecord;

/// The time limit of each request, and of counting the store.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The part of a stop's wait for its last status that counting the leftovers may take.
const LEFTOVERS_TIMEOUT: Duration = Duration::from_secs(1);

/// A run is short until it has lasted this many rounds. This many short runs are a crash loop, which keeps its counter.
const SHORT_ROUNDS: u64 = 3;
const LOOP_RUNS: u32 = 3;

/// The limit on each text in a status.
const MAX_TEXT_BYTES: usize = 500;

pub(super) fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
    text
}

/// Counts the work in this node's store.
#[async_trait]
pub(crate) trait StoreContents: Send + Sync {
    async fn remaining(&self) -> Result<Remaining, ApiError>;
    async fn leftovers(&self) -> Result<Leftovers, ApiError>;
}

#[async_trait]
impl StoreContents for Admin {
    async fn remaining(&self) -> Result<Remaining, ApiError> {
        Self::remaining(self).await
    }

    async fn leftovers(&self) -> Result<Leftovers, ApiError> {
        Leftovers::of(self).await
    }
}

/// Builds and writes this node's status, and reads those of its peers.
#[derive(Clone)]
pub(crate) struct StatusExchange {
    pub(crate) health: HealthReader,
    pub(crate) contents: Arc<dyn StoreContents>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) store: StoreHandle,
    pub(crate) backup: BackupHandle,
    /// `None` without an intake log.
    pub(crate) intake: Option<IntakeHandle>,
    pub(crate) backups: BackupSetup,
    pub(crate) started: Instant,
}

impl StatusExchange {
    /// Does not write until the node's previous status `is_loaded`, because that may be the only record of a rescue.
    pub(super) async fn round(
        &self,
        mut own: Status,
        mut is_loaded: bool,
        plan: RoundPlan,
    ) -> PeerRound {
        let fleet = &own.fleet.clone();
        let write = async {
            self.describe(&mut own).await;
            if !is_loaded {
                self.load(&mut own).await?;
                is_loaded = true;
            }
            self.write(&own).await
        };

        let list = OptionFuture::from(plan.should_list.then(|| self.list()));

        let read = async |prefix: String| {
            let status = self.read(fleet, &prefix).await;
            (prefix, status)
        };
        let reads = join_all(plan.prefixes.into_iter().map(read));

        let (written, listed, reads) = tokio::join!(biased; write, list, reads);
        PeerRound { own, is_loaded, written, listed, reads }
    }

    /// Adds what outlives a restart from the node's previous status.
    pub(super) async fn load(&self, own: &mut Status) -> Result<(), BlobError> {
        let previous = match self.read(&own.fleet, &own.prefix).await {
            Ok(previous) => previous,
            Err(ReadError::Missing | ReadError::Invalid(_)) => return Ok(()),
            Err(ReadError::Store(error)) => return Err(error),
        };

        if let Err(error) = self.record_local_acks(&previous).await {
            error!(%error, "cannot record that the replaced volume had hooks that no backup has");
        }

        // A node in a crash loop keeps its counter, so that its peers find it silent.
        if own.short_runs > 0 && !previous.is_stopped {
            own.short_runs = previous.short_runs.saturating_add(1);
        }
        if own.short_runs >= LOOP_RUNS {
            own.counter = previous.counter;
        }

        own.peers.extend(previous.peers);
        own.rescues.extend(previous.rescues);
        own.ready.splice(..0, previous.ready);
        Ok(())
    }

    /// Records a loss if hooks were only on the previous volume, and this store is new or comes from an earlier backup.
    async fn record_local_acks(&self, previous: &Status) -> Result<(), KvError> {
        let Some(first_ms) = previous.only_local_since_ms else { return Ok(()) };
        let written_ms = previous.written_ms;

        let restore = RestoreRecord::read(&self.store)?;
        let is_replaced = restore.window.is_some()
            && restore.restored_at_ms.is_none_or(|ms| ms > written_ms)
            && restore.backup_at_ms.is_none_or(|ms| ms < written_ms);
        let is_new = NewStore::read(&self.store)?.is_some_and(|new| new.created_at_ms > written_ms);
        if !is_replaced && !is_new {
            return Ok(());
        }

        let loss = Loss { first_ms, ..Loss::at(self.clock.now_ms()) };
        let mut losses = Losses::default();
        losses.add(LossKey::new("", ONLY_LOCAL, "volume"), loss);
        let mut batch = Batch::default();
        losses.write(&self.store, &mut batch)?;
        self.store.apply_synced(batch, Lane::Background).await
    }

    pub(super) async fn write(&self, own: &Status) -> Result<(), BlobError> {
        let refused = |why: &str| BlobError::Misconfigured(why.to_owned());
        if self.backup.is_superseded() {
            return Err(refused("the status belongs to the store that has replaced this one"));
        }
        let key = BlobKey::new(format!("{}{STATUS_KEY}", own.prefix));
        let key = key.map_err(|error| refused(&error.to_string()))?;

        let mut own = own.clone();
        let keys = &self.backups.settings.signing_keys;
        let object = loop {
            match own.encode(keys) {
                Some(object) => break object,
                // The object may be too large. The comparison of the sources can wait, and a forgotten rescue is only repeated.
                None if own.sources.is_some() => own.sources = None,
                None if !own.rescues.is_empty() => own.rescues.truncate(own.rescues.len() * 9 / 10),
                None => return Err(refused("intake.peers requires backup.signing_key")),
            }
        };

        let put = self.backups.primary.put(&key, object.into(), Some(Instant::now() + TIMEOUT));
        timeout(TIMEOUT, put).await.unwrap_or(Err(BlobError::Deadline))
    }

    async fn read(&self, fleet: &str, prefix: &str) -> Result<Status, ReadError> {
        let BackupSetup { primary, settings, .. } = &self.backups;
        let deadline = Some(Instant::now() + TIMEOUT);
        let read = read_status(primary, &settings.signing_keys, fleet, prefix, deadline);
        timeout(TIMEOUT, read).await.unwrap_or(Err(ReadError::Store(BlobError::Deadline)))
    }

    async fn list(&self) -> Result<Vec<String>, BlobError> {
        let own = &self.backups.settings.key_prefix;
        let listed = timeout(TIMEOUT, sibling_prefixes(&self.backups.primary, own)).await;
        let mut prefixes = listed.unwrap_or(Err(BlobError::Deadline))?;
        // A node at the parent would not see this one.
        prefixes.retain(|prefix| !own.starts_with(prefix));
        Ok(prefixes)
    }

    /// Sets the backlog, and advances the counter. A node that cannot deliver lets itself become silent.
    pub(super) async fn count(&self, own: &mut Status) {
        let remaining = match timeout(TIMEOUT, self.contents.remaining()).await {
            Ok(Ok(remaining)) if self.store.state().failing.is_none() => Some(remaining),
            Ok(_) | Err(_) => None,
        };

        let short_run = Duration::from_millis(SHORT_ROUNDS * own.every_ms);
        if own.is_stopped || self.started.elapsed() >= short_run {
            own.short_runs = 0;
        }
        if remaining.is_some() && own.short_runs < LOOP_RUNS {
            own.counter = own.counter.wrapping_add(1);
        }

        own.backlog = remaining.map(|remaining| Backlog {
            deliveries: remaining.deliveries.unsigned_abs(),
            dead: remaining.dead.unsigned_abs(),
            quarantined: remaining.quarantined as u64,
            unarchived: remaining.unarchived.unsigned_abs(),
        });
        own.only_local_since_ms =
            self.intake.as_ref().and_then(|intake| intake.only_local_since_ms());
        own.written_ms = self.clock.now_ms();
    }

    /// Replaces the store's contents in the status of a stop with what is left, from which the peers decide on a rescue.
    pub(super) async fn count_leftovers(&self, own: &mut Status) {
        let Some(contents) = own.backlog else { return };
        own.backlog = match timeout(LEFTOVERS_TIMEOUT, self.contents.leftovers()).await {
            Ok(Ok(left)) if left.unread_log.is_none() && left.count_error.is_none() => {
                Some(Backlog {
                    deliveries: left.waiting(),
                    dead: left.dead,
                    quarantined: left.quarantined,
                    unarchived: left.unarchived,
                })
            }
            // A large backlog takes longer to count.
            Err(_elapsed) if contents != Backlog::default() => Some(contents),
            Ok(_) | Err(_) => None,
        };
    }

    pub(super) async fn ready_checks(&self) -> ReadyChecks {
        ReadyChecks::read(&self.health.ready, Probe::Skip).await
    }

    /// Does the work of [`Self::count`], and also sets the incidents.
    async fn describe(&self, own: &mut Status) {
        let findings = self.health.read(Probe::Skip).await.findings;

        // A node whose commits are stuck lets itself become silent too.
        let counter = own.counter;
        self.count(own).await;
        if findings.count(Kind::CommitsStuck, Severity::Critical) > 0 {
            own.counter = counter;
            own.backlog = None;
        }

        // Every node finds these by itself.
        let is_own = |kind| ![Kind::PeerSilent, Kind::PeerHooksLeft].contains(&kind);
        let incidents = findings.incidents(is_own).into_iter().map(|incident| {
            let kinds: BTreeSet<_> = incident.kinds().map(str::to_owned).collect();
            Incident {
                is_critical: incident.severity == Severity::Critical,
                thing: shortened(incident.thing),
                title: shortened(incident.title),
                kinds: kinds.into_iter().collect(),
            }
        });
        own.incidents = incidents.collect();
    }
}
