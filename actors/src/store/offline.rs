//! Operations that open a store without a node and close it again.

use std::collections::BTreeMap;

use super::boot::{self, BootError};
use super::recount::{Recounted, count_all, repair_counters, undisturbed};
use crate::model::cf::Cf;
use crate::model::ids::TenantOrd;
use crate::model::keys::{META_NEXT_SEQ, TenantKey, read_u64};
use crate::ports::{Engine, Kv, KvError, OpenError};

/// The result of an offline recount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OfflineRecount {
    pub counted: Recounted,
    /// The names of the tenants whose counters were wrong, where a name is stored.
    pub names: BTreeMap<TenantOrd, String>,
    /// The counters were durably corrected to match the rows.
    pub repaired: bool,
}

/// The reason that an offline operation failed.
#[derive(Debug, thiserror::Error)]
pub enum OfflineError {
    /// The class is `busy` if a node has the store open.
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Refused(#[from] BootError),
}

impl From<KvError> for OfflineError {
    fn from(error: KvError) -> Self {
        Self::Refused(BootError::Kv(error))
    }
}

/// Opens the store as a boot does, recounts it, repairs it if requested, and closes it. Without `repair` no row changes.
///
/// # Errors
/// A boot would reject the store, a row cannot be read, or a repair failed and may or may not have landed.
pub async fn recount_offline(
    engine: &dyn Engine,
    repair: bool,
) -> Result<OfflineRecount, OfflineError> {
    let kv = engine.open().await?;
    let done = recount(kv.as_ref(), repair).await;

    let is_right = done.as_ref().is_ok_and(OfflineRecount::is_right);
    if !is_right && !engine.last_open().closed_cleanly {
        // Do not seal the store as cleanly closed: the next boot must still recount it.
        drop(kv);
    } else {
        engine.close(kv).await;
    }
    done
}

/// Opens the store with the checks of a boot, and returns its next seq. An older format is accepted and not migrated.
///
/// # Errors
/// The reason that a boot would fail with.
pub(crate) async fn next_seq_offline(engine: &dyn Engine) -> Result<u64, OfflineError> {
    let kv = engine.open().await?;
    let checked = boot::check_any_format(kv.as_ref()).await;
    let next_seq = kv.get(Cf::Default, META_NEXT_SEQ);
    engine.close(kv).await;
    checked?;
    Ok(next_seq?.as_deref().and_then(read_u64).unwrap_or(1))
}

impl OfflineRecount {
    /// Whether the counters now match the rows.
    pub fn is_right(&self) -> bool {
        self.counted.wrong.is_empty() || self.repaired
    }
}

async fn recount(kv: &dyn Kv, repair: bool) -> Result<OfflineRecount, OfflineError> {
    boot::check(kv).await?;
    let counted = undisturbed(kv, count_all).await?;

    let mut names = BTreeMap::new();
    for tenant in counted.wrong.iter().map(|wrong| wrong.key.tenant) {
        if let Some(name) = kv.get(Cf::Tenants, &TenantKey(tenant).encode())? {
            names.insert(tenant, String::from_utf8_lossy(&name).into_owned());
        }
    }

    let repaired = repair && !counted.wrong.is_empty();
    if repaired {
        repair_counters(kv, &counted.wrong).await?;
    }
    Ok(OfflineRecount { counted, names, repaired })
}
