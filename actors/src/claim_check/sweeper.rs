//! Ends the leases of deleted hooks, and deletes old packs that have no lease.
//!
//! A *sweep* reads all leases, a page per step. With `retention_days`, it then prunes the local stores, a tenant per step.
//! Buckets are left to their lifecycle rules. If a lease cannot be read, its pack is kept.
//!
//! * **Owns:** every existing lease, and the deletion of packs by age. Killing it loses nothing: a new sweep starts.
//! * **Talks to:** the store and the local claim stores. The Eraser has it delete a tenant's leases.
//! * **Supervised by:** `services`, one_for_one.

use std::sync::Arc;
use std::time::Duration;

use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tracing::{info, warn};

use super::retention::{PruneProgress, SweepError, TenantPartition};
use super::{ClaimStores, DAY_MS, leases};
use crate::model::archive::Day;
use crate::model::claim::PREFIX;
use crate::model::keys::LeaseKey;
use crate::model::units::millis;
use crate::ports::{BlobError, ClaimEvent, Clock, Event, Events, KvError, latest_ms};
use crate::store::{RowWriter, StoreHandle, not_settled};
use crate::supervision::{Crash, Slot, told_to_crash};

/// The pause between two steps.
const STEP_PAUSE: Duration = Duration::from_millis(100);

/// The pause after `sweep_max_objects` deletions, or while the store is unavailable.
const LONG_PAUSE: Duration = Duration::from_secs(5);

pub enum SweeperMsg {
    /// Take one step, and schedule the next.
    Step,
    /// Delete a page of a tenant's leases, and reply with their number.
    DeleteLeases(String, RpcReplyPort<Result<u64, KvError>>),
    /// Panic, for a drill.
    Crash,
}

impl Crash for SweeperMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

/// Cheap to clone; survives restarts.
#[derive(Clone, Default)]
pub struct SweeperHandle(Slot<SweeperMsg>);

impl SweeperHandle {
    pub(crate) fn slot(&self) -> &Slot<SweeperMsg> {
        &self.0
    }

    /// Deletes a page of a tenant's leases, and returns their number.
    pub(crate) async fn delete_leases(&self, tenant: &str) -> Result<u64, KvError> {
        let ended =
            || KvError { detail: "the claim sweeper is restarting".into(), ..not_settled() };
        let message = |reply| SweeperMsg::DeleteLeases(tenant.into(), reply);
        self.0.call(message).await.ok_or_else(ended)?
    }
}

#[derive(Clone)]
pub(crate) struct SweeperArgs {
    pub(crate) stores: ClaimStores,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) events: Arc<dyn Events>,
    pub(crate) store: StoreHandle,
}

pub(crate) struct SweeperState {
    args: SweeperArgs,
    writer: RowWriter,
    /// The next lease to read; `None` once all are read.
    from: Option<Vec<u8>>,
    /// The tenants still to prune.
    partitions: Vec<TenantPartition>,
    /// The objects deleted in this sweep.
    deleted: u64,
    /// The objects deleted since the last long pause.
    spent: u64,
}

pub(crate) struct Sweeper;

impl Actor for Sweeper {
    type Msg = SweeperMsg;
    type State = SweeperState;
    type Arguments = SweeperArgs;

    async fn pre_start(
        &self,
        myself: ActorRef<SweeperMsg>,
        args: SweeperArgs,
    ) -> Result<SweeperState, ActorProcessingErr> {
        myself.cast(SweeperMsg::Step)?;
        let writer = RowWriter::new(args.store.clone());
        let from = Some(LeaseKey::all().start);
        Ok(SweeperState { args, writer, from, partitions: Vec::new(), deleted: 0, spent: 0 })
    }

    async fn handle(
        &self,
        myself: ActorRef<SweeperMsg>,
        message: SweeperMsg,
        state: &mut SweeperState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SweeperMsg::Step => {
                // The store reports its own failures.
                let pause = state.step().await.unwrap_or(LONG_PAUSE);
                myself.send_after(pause, || SweeperMsg::Step);
            }
            SweeperMsg::DeleteLeases(tenant, reply) => {
                let _ = reply.send(leases::delete_of_tenant(&mut state.writer, &tenant).await);
            }
            SweeperMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

impl SweeperState {
    /// Returns the pause before the next step.
    async fn step(&mut self) -> Result<Duration, KvError> {
        let backlog = match self.from.clone() {
            Some(from) => {
                self.sweep_leases(from).await?;
                0
            }
            None => self.prune().await?,
        };
        self.emit(ClaimEvent::SweepLeft { backlog, partitions: self.partitions.len() as u64 });

        // The budget of deletes is used up, and the pause renews it.
        if backlog > 0 {
            self.spent = 0;
            return Ok(LONG_PAUSE);
        }
        if self.from.is_some() || !self.partitions.is_empty() {
            return Ok(STEP_PAUSE);
        }

        // The sweep is complete.
        let deleted = std::mem::take(&mut self.deleted);
        if deleted > 0 {
            info!(deleted, "deleted expired claim packs");
        }
        self.emit(ClaimEvent::Swept { deleted });
        self.from = Some(LeaseKey::all().start);
        self.spent = 0;
        Ok(self.args.stores.settings().sweep_interval)
    }

    /// Sweeps one page of leases. After the last one, lists the tenants to prune.
    async fn sweep_leases(&mut self, from: Vec<u8>) -> Result<(), KvError> {
        let settings = self.args.stores.settings();
        let max_rows = settings.sweep_max_objects.clamp(1, leases::PAGE_ROWS);
        let now_ms = self.args.clock.retention_ms();
        let expiry_ms = latest_ms(&*self.args.clock).saturating_add(millis(settings.redeem_grace));

        let swept = leases::sweep(&mut self.writer, from, max_rows, now_ms, expiry_ms).await?;
        self.emit(ClaimEvent::LeasesPruned { leases: swept.deleted });
        self.from = swept.next;

        if self.from.is_none() && settings.retention_days.is_some() {
            self.list_partitions().await;
        }
        Ok(())
    }

    async fn list_partitions(&mut self) {
        let stores = &self.args.stores;
        let local_stores: Vec<_> = stores.all().filter(|store| store.is_local).collect();
        for store in local_stores {
            match TenantPartition::all(stores, store).await {
                Ok(partitions) => self.partitions.extend(partitions),
                Err(error) => self.failed(PREFIX, &error),
            }
        }
    }

    /// Prunes one tenant, and returns its backlog.
    async fn prune(&mut self) -> Result<u64, KvError> {
        let settings = self.args.stores.settings();
        let Some(days) = settings.retention_days else { return Ok(0) };
        let Some(partition) = self.partitions.last() else { return Ok(0) };
        self.writer.check_reopened()?;

        let retention_ms = u64::from(days).saturating_mul(DAY_MS);
        let cutoff = Day::of_ms(self.args.clock.retention_ms().saturating_sub(retention_ms));
        let budget = (settings.sweep_max_objects as u64).max(1).saturating_sub(self.spent);
        let mut pruned = PruneProgress::default();
        let result = partition.prune(&self.args.store, cutoff, budget, &mut pruned).await;

        // The deletes before a failure count too.
        self.emit(ClaimEvent::Pruned { objects: pruned.deleted });
        self.deleted += pruned.deleted;
        self.spent += pruned.deleted;
        let error = match result {
            Ok(()) => pruned.error,
            Err(SweepError::Blob(error)) => Some(error),
            Err(SweepError::Store(error)) => return Err(error),
        };
        if let Some(error) = error {
            self.failed(&partition.prefix, &error);
        }

        if pruned.backlog == 0 {
            self.partitions.pop();
        }
        Ok(pruned.backlog)
    }

    fn failed(&self, directory: &str, error: &BlobError) {
        warn!(?directory, %error, "cannot delete expired claim packs; the next sweep tries again");
        self.emit(ClaimEvent::SweepFailed);
    }

    fn emit(&self, event: ClaimEvent) {
        self.args.events.emit(&Event::Claim(event));
    }
}
