//! The pauses and erases of the rescuer, which apply to a copy too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;

use super::RescueError;
use crate::admin::Admin;
use crate::dispatch::{Pauses, SinkRef, SinkSelection};
use crate::drain::{DrainError, PausedSinks};
use crate::erase::{EraserMsg, adopt_hook_markers, adoption_in, has_job};
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::erase::{EraseKey, EraseProgress, Erased, Stage};
use crate::model::erase_job::{EraseJob, HookMarker};
use crate::model::pause::{Pause, PauseKey};
use crate::ports::{KvError, Moment};
use crate::queue::{erased_through, markers_in};
use crate::store::{StoreHandle, scan};

const POLL: Duration = Duration::from_millis(200);

/// The time of an erase whose row is corrupt: the end of the year 9999.
const LATEST_MS: u64 = 253_402_300_799_999;

/// The rescuer's pauses and erases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Orders {
    pub(super) paused: PausedSinks,
    /// The receive time up to which each tenant is erased. For an erase in progress, that is its start.
    erased: BTreeMap<String, u64>,
    hook_markers: Vec<HookMarker>,
}

impl Orders {
    /// # Errors
    /// The store cannot be read.
    pub fn read(store: &dyn Moment) -> Result<Self, KvError> {
        let mut erased = BTreeMap::<String, u64>::new();
        for (key, value) in store.scan(scan(Cf::Default, EraseKey::all(), usize::MAX))?.pairs {
            let Some(key) = EraseKey::decode(&key) else { continue };
            let at_ms = match key {
                EraseKey::Progress(_) => {
                    EraseProgress::decode(&value).ok().map(|progress| progress.started_at_ms)
                }
                EraseKey::Tombstone(_) => key.erases_through(&value),
            };

            let known = erased.entry(key.tenant().to_owned()).or_default();
            *known = at_ms.unwrap_or(LATEST_MS).clamp(*known, LATEST_MS);
        }

        let jobs = store.scan(scan(Cf::Default, EraseJob::all(), usize::MAX))?.pairs;
        Ok(Self { paused: PausedSinks::read(store)?, erased, hook_markers: markers_in(&jobs) })
    }

    /// # Errors
    /// The store cannot be read.
    pub async fn of(rescuer: &StoreHandle) -> Result<Self, RescueError> {
        rescuer.read_live(Self::read).await.map_err(RescueError::Orders)
    }

    /// Sends each change, until the store cannot be read. Returns that error, which must end the turn.
    pub async fn follow(rescuer: &StoreHandle, to: &watch::Sender<Self>) -> RescueError {
        loop {
            sleep(POLL).await;
            match Self::of(rescuer).await {
                Ok(orders) => orders.send(to),
                Err(error) => return error,
            }
        }
    }

    /// Notifies the receivers only of a change.
    pub fn send(self, to: &watch::Sender<Self>) {
        to.send_if_modified(|last| std::mem::replace(last, self) != *last);
    }

    /// The erases that the copy has not adopted.
    pub(super) fn missing_erases(&self, copy: &StoreHandle) -> Result<Erased, KvError> {
        let mut missing = Erased::default();
        for (tenant, at_ms) in &self.erased {
            if erased_through(copy, tenant)?.is_none_or(|adopted_ms| adopted_ms < *at_ms) {
                missing.raise(tenant, *at_ms);
            }
        }
        Ok(missing)
    }

    /// The same for the erases of hooks.
    fn missing_hook_markers(&self, copy: &StoreHandle) -> Result<Vec<HookMarker>, KvError> {
        let mut missing = Vec::new();
        for marker in &self.hook_markers {
            if !has_job(|key| copy.get(Cf::Default, key), marker)? {
                missing.push(marker.clone());
            }
        }
        Ok(missing)
    }

    /// Returns the rows for a copy whose actors do not run. Only [`Self::apply`] ends a pause.
    pub(super) fn rows(&self, copy: &StoreHandle, at_ms: u64) -> Result<Batch, KvError> {
        let get = |key: &[u8]| copy.get(Cf::Default, key);
        let mut batch = adoption_in(get, &self.missing_erases(copy)?)?;
        adopt_hook_markers(get, &self.hook_markers, &mut batch)?;

        for (source_id, sink_ids) in &self.paused.0 {
            for sink_id in sink_ids {
                let pause = Pause { is_resuming: false, at_ms };
                batch.put(Cf::Default, &PauseKey { source_id, sink_id }.encode(), &pause.encode());
            }
        }
        Ok(batch)
    }

    /// Begins the erases that a running copy has not adopted.
    pub(super) fn begin_erases(&self, copy: &Admin) -> Result<(), KvError> {
        let missing = self.missing_erases(&copy.store)?;
        if !missing.is_empty() {
            copy.erases.slot().cast(EraserMsg::Markers(missing));
        }

        let missing = self.missing_hook_markers(&copy.store)?;
        if !missing.is_empty() {
            copy.erases.slot().cast(EraserMsg::HookMarkers(missing));
        }
        Ok(())
    }

    /// Begins the erases in a running copy, and pauses exactly the sinks that the rescuer or the peer has paused.
    pub(super) async fn apply(
        &self,
        copy: &Admin,
        of_peer: &PausedSinks,
    ) -> Result<(), DrainError> {
        self.begin_erases(copy)?;

        let Admin { store, dispatch, .. } = copy;
        let set = copy.sources()?;
        let stored = Pauses::read(store).await?;
        let mut changes = Vec::new();
        for sink in set.sources.iter().flat_map(|source| SinkRef::all(source)) {
            let is_paused = self.paused.has_own(sink) || of_peer.has_own(sink);
            if is_paused != stored.own_pause_at(sink).is_some() {
                let source_id = sink.source.id.clone();
                changes.push((SinkSelection { source_id, sink_id: sink.id() }, is_paused));
            }
        }

        let wanted: BTreeSet<_> =
            self.paused.destinations().chain(of_peer.destinations()).collect();
        for name in wanted.symmetric_difference(&stored.paused_destinations().collect()) {
            changes.push((SinkSelection::of_destination(name), wanted.contains(name)));
        }

        for (sinks, is_paused) in changes {
            dispatch.set_paused(sinks, is_paused).await?;
        }
        Ok(())
    }

    /// Whether the copy may still have erased hooks.
    pub(super) fn is_erasing(&self, copy: &Admin) -> Result<bool, KvError> {
        let deleting = Stage::Queue..=Stage::Quarantine;
        Ok(!self.missing_erases(&copy.store)?.is_empty()
            || !self.missing_hook_markers(&copy.store)?.is_empty()
            || copy.erases.is_deleting_hooks()?
            || copy.erases.all()?.values().any(|erase| deleting.contains(&erase.progress.stage)))
    }
}
