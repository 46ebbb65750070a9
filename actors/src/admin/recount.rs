//! `ctl recount`: compares every counter with the rows that it counts.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Admin;
use crate::api::ApiError;
use crate::edge::PenSize;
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
    pub async fn recount(&self, repair: bool) -> Result<Value, ApiError> {
        let report = self.recount.recount(repair).await?;

        let mut names = BTreeMap::new();
        for tenant in reported(&report.counted).map(|wrong| wrong.key.tenant) {
            if let Some(name) = self.store.get(Cf::Tenants, &TenantKey(tenant).encode())? {
                names.insert(tenant, String::from_utf8_lossy(&name).into_owned());
            }
        }

        let mut response = recounted(&report.counted, report.repaired, &names);
        response["took_ms"] = json!(millis(report.took));
        response["quarantine"] = self.recount_quarantine().await?;
        Ok(response)
    }

    /// Recounts the quarantine and corrects its size. Returns the old and new sizes, or null without the role `edge`.
    async fn recount_quarantine(&self) -> Result<Value, ApiError> {
        if !self.settings.roles.edge {
            return Ok(Value::Null);
        }
        let (before, counted) = self.quarantine.recount().await?;
        let describe = |size: PenSize| json!({"entries": size.entries, "bytes": size.bytes});
        Ok(json!({"stored": describe(before), "recounted": describe(counted)}))
    }
}

fn reported(counted: &Recounted) -> impl Iterator<Item = &Miscount> {
    counted.wrong.iter().take(MAX_REPORTED)
}

/// A recount as JSON: up to `MAX_REPORTED` of the wrong counters, and their total number.
pub fn recounted(
    counted: &Recounted,
    repaired: bool,
    names: &BTreeMap<TenantOrd, String>,
) -> Value {
    let wrong = reported(counted).map(|Miscount { key, stored, recounted }| {
        // The node's totals have no tenant id.
        json!({
            "tenant_id": names.get(&key.tenant),
            "ordinal": key.tenant.0,
            "field": key.field.as_str(),
            "stored": stored.map(counters::clamped),
            "recounted": recounted,
        })
    });
    json!({
        "rows": counted.rows,
        "miscounts": wrong.collect::<Vec<_>>(),
        "wrong_counters": counted.wrong.len(),
        "repaired": repaired,
    })
}
