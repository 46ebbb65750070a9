//! Facts from the store that decide which records of the intake log belong to it: its mode and its incarnations.

use tracing::warn;

use super::read_meta;
use crate::model::backup::lineage::META_LINEAGE;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::intake::{FIRST_INCARNATION, LogRecord};
use crate::model::keys::META_INCARNATION;
use crate::model::keys::meta::{META_INTAKE_OFF, META_INTAKE_RECOVERING};
use crate::model::lifecycle::Incarnations;
use crate::ports::{KvError, Lane};
use crate::store::StoreHandle;
use crate::store::restore_record::{LogFacts, RestoreRecord};

/// Whether the log has the hooks that followed this state of the store.
pub(crate) fn is_logged(store: &StoreHandle) -> Result<bool, KvError> {
    Ok(read_meta(store)?.node.is_some() && store.get(Cf::Default, META_INTAKE_OFF)?.is_none())
}

/// Whether the store is known to lack records of the log: no recovery has followed its restore, or one is unfinished.
///
/// # Errors
/// The store cannot be read.
pub(crate) fn awaits_replay(store: &StoreHandle) -> Result<bool, KvError> {
    Ok(store.get(Cf::Default, META_INTAKE_RECOVERING)?.is_some()
        || super::replay_end(store)?.is_some()
        || (RestoreRecord::read(store)?.was_logged && !LogFacts::read(store)?.is_replayed))
}

/// Records the mode for [`is_logged`]. Must precede the first ack and the first backup of a process.
pub(crate) async fn record_mode(store: StoreHandle, is_dual: bool) {
    if let Err(error) = write_mode(&store, is_dual).await {
        warn!(%error, "cannot record wal.type in the store");
    }
}

async fn write_mode(store: &StoreHandle, is_dual: bool) -> Result<(), KvError> {
    let has_used_log = read_meta(store)?.node.is_some();
    if !has_used_log || is_logged(store)? == is_dual {
        return Ok(());
    }

    let mut batch = Batch::default();
    if is_dual {
        batch.delete(Cf::Default, META_INTAKE_OFF);
    } else {
        batch.put(Cf::Default, META_INTAKE_OFF, &[]);
        // The report then has the window of the records that are left.
        let mut facts = LogFacts::read(store)?;
        if facts.is_replaying {
            facts.is_replaying = false;
            facts.write(&mut batch);
        }
    }
    store.apply_synced(batch, Lane::Background).await
}

/// Recognizes the records of a store that was restored in place of this one. This store must not deliver their hooks,
/// unless it is the current one again.
pub(super) struct Successors {
    /// This store's incarnations. `None` without backups, which decide the current store.
    own: Option<Incarnations>,
}

impl Successors {
    pub(super) fn read(store: &StoreHandle) -> Result<Self, KvError> {
        let history = Incarnations::decode(store.get(Cf::Default, META_INCARNATION)?.as_deref());
        let has_backups = store.get(Cf::Default, META_LINEAGE)?.is_some();
        Ok(Self { own: if has_backups { history.ok() } else { None } })
    }

    pub(super) fn wrote(&self, record: &LogRecord) -> bool {
        let Some(own) = &self.own else { return false };
        let Some(incarnation) = record.incarnation() else { return false };
        incarnation != FIRST_INCARNATION && !own.contains(incarnation)
    }
}
