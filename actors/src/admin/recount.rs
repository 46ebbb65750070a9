//! `ctl recount`: compares every counter with the rows that it counts.

use std::collections::BTreeMap;

use super::Admin;
use crate::api::ApiError;
use crate::api::store::{CounterCheck, QuarantineRecount, RecountResult, WrongCounter};
use crate::model::cf::Cf;
use crate::model::counters;
use crate::model::ids::TenantOrd;
use crate::model::invariants::Miscount;
use crate::model::keys::TenantKey;
use crate::model::units::millis;
use crate::store::Recounted;

/// The most wrong counters that are listed individually.
const MAX_REPORTED: usize = 1_000;

impl Admin {
    /// Counts all rows in one snapshot, and with `repair` corrects the wrong counters.
    ///
    /// # Errors
    /// `store_unavailable`. A repair may still have been applied; count again to find out.
    pub async fn recount(&self, repair: bool) -> Result<RecountResult, ApiError> {
        let report = self.recount.recount(repair).await?;

        let mut names = BTreeMap::new();
        for tenant in reported(&report.counted).map(|wrong| wrong.key.tenant) {
            if let Some(name) = self.store.get(Cf::Tenants, &TenantKey(tenant).encode())? {
                names.insert(tenant, String::from_utf8_lossy(&name).into_owned());
            }
        }

        Ok(RecountResult {
            counters: recounted(&report.counted, report.repaired, &names),
            took_ms: millis(report.took),
            quarantine: self.recount_quarantine().await?,
        })
    }

    /// Recounts the quarantine and corrects its size. Returns `None` without the role `edge`.
    async fn recount_quarantine(&self) -> Result<Option<QuarantineRecount>, ApiError> {
        if !self.settings.roles.edge {
            return Ok(None);
        }
        let (stored, recounted) = self.quarantine.recount().await?;
        Ok(Some(QuarantineRecount { stored, recounted }))
    }
}

fn reported(counted: &Recounted) -> impl Iterator<Item = &Miscount> {
    counted.wrong.iter().take(MAX_REPORTED)
}

/// Describes a recount: up to `MAX_REPORTED` of the wrong counters, and their total number.
pub fn recounted(
    counted: &Recounted,
    repaired: bool,
    names: &BTreeMap<TenantOrd, String>,
) -> CounterCheck {
    let wrong = reported(counted).map(|Miscount { key, stored, recounted }| WrongCounter {
        tenant_id: names.get(&key.tenant).cloned(),
        ordinal: key.tenant.0,
        field: key.field.as_str().to_owned(),
        stored: stored.map(counters::clamped),
        recounted: *recounted,
    });
    CounterCheck {
        rows: counted.rows,
        miscounts: wrong.collect(),
        wrong_counters: counted.wrong.len(),
        repaired,
    }
}
