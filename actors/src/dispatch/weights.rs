//! Resolves tenant weights: the configuration uses tenant ids, but rows use ordinals.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::config::ShareConfig;
use crate::model::cf::Cf;
use crate::model::ids::TenantOrd;
use crate::model::keys::TenantNameKey;
use crate::ports::KvError;
use crate::store::StoreHandle;

/// The interval between lookups of configured tenants that have no ordinal yet.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// The weights of all tenants. Ordinals are never reused, so cached entries stay valid.
#[derive(Debug)]
pub(super) struct Weights {
    default: u32,
    known: BTreeMap<TenantOrd, u32>,
    /// Configured tenants that have no ordinal yet.
    unknown: BTreeMap<String, u32>,
    ask_at: Instant,
}

impl Weights {
    pub(super) fn new(config: &ShareConfig) -> Self {
        let ShareConfig { default_weight, weights, .. } = config;
        Self {
            default: *default_weight,
            known: BTreeMap::new(),
            unknown: weights.clone(),
            ask_at: Instant::now(),
        }
    }

    /// Looks up the missing ordinals, at most once per `ASK_EVERY`.
    pub(super) fn learn(&mut self, store: &StoreHandle) -> Result<(), KvError> {
        if self.unknown.is_empty() || Instant::now() < self.ask_at {
            return Ok(());
        }
        self.ask_at = Instant::now() + ASK_EVERY;
        for (id, weight) in std::mem::take(&mut self.unknown) {
            let ordinal = match store.get(Cf::Tenants, &TenantNameKey(&id).encode()) {
                Ok(value) => value.and_then(|value| TenantNameKey::read_value(&value)),
                Err(error) => {
                    self.unknown.insert(id, weight);
                    return Err(error);
                }
            };
            match ordinal {
                Some(tenant) => self.known.insert(tenant, weight),
                None => self.unknown.insert(id, weight).and(None),
            };
        }
        Ok(())
    }

    pub(super) fn of(&self, tenant: TenantOrd) -> u32 {
        self.known.get(&tenant).copied().unwrap_or(self.default).max(1)
    }
}
