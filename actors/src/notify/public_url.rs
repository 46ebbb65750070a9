//! Checks that `http.public_url` leads to a node. A dead proxy loses every hook, and nothing else on the node can notice it.
//!
//! Many networks cannot reach their own public address, so a failure is evidence only once a check has succeeded. That fact
//! must survive a restart, which often comes with the death of the proxy. It is in one row, which is written only when the
//! verdict changes.

use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use super::message::short_hash;
use super::periods::Periods;
use super::setup::REQUEST_TIMEOUT;
use crate::health::HealthReader;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::meta::META_PUBLIC_URL;
use crate::model::units::millis;
use crate::monitor::PublicUrlHealth;
use crate::ports::Lane;
use crate::store::losses::Loss;

/// Fewer failures in a row may be a restart of the proxy.
const FAILURES_OF_AN_OUTAGE: u32 = 3;

/// The public address of the ingest port.
#[async_trait]
pub trait PublicUrl: Send + Sync + 'static {
    fn address(&self) -> &str;

    /// Requests the URL of a source, and succeeds if a node has answered.
    async fn check(&self, tenant: &str, source_id: &str) -> Result<(), String>;
}

/// The row `m:public_url`. Names are hashed, so that an erase need not know this row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct PublicUrlRecord {
    url: String,
    /// The source whose check has succeeded. `None` before that, and after a hook has arrived although the check failed.
    proven_source: Option<String>,
    /// The time of the last success before the current failures, in Unix milliseconds. After a restart, it is an estimate.
    failing_since_ms: Option<u64>,
    /// The last outage that has ended. `hooks` counts the outages.
    outage: Option<Loss>,
}

/// The result of one check.
pub(super) struct CheckResult {
    address: String,
    source_id: String,
    result: Result<(), String>,
}

pub(super) struct PublicUrlChecker {
    record: PublicUrlRecord,
    /// The row in the store. `None` until it has been read.
    stored: Option<PublicUrlRecord>,
    due_at: Instant,
    is_checking: bool,
    failures_in_a_row: u32,
    last_error: String,
    /// Unix milliseconds, in this process.
    last_success_ms: Option<u64>,
    first_failure_ms: Option<u64>,
}

impl PublicUrlChecker {
    pub(super) fn new() -> Self {
        Self {
            record: PublicUrlRecord::default(),
            stored: None,
            due_at: Instant::now(),
            is_checking: false,
            failures_in_a_row: 0,
            last_error: String::new(),
            last_success_ms: None,
            first_failure_ms: None,
        }
    }

    /// Returns the next check if it is due. The caller runs it, and passes its result to [`Self::finish`].
    pub(super) fn start(
        &mut self,
        url: &Arc<dyn PublicUrl>,
        reader: &HealthReader,
    ) -> Option<impl Future<Output = CheckResult> + use<>> {
        self.load(reader)?;
        let url_hash = short_hash(url.address());
        if self.record.url != url_hash {
            let record = PublicUrlRecord {
                url: url_hash,
                outage: self.record.outage,
                ..PublicUrlRecord::default()
            };
            *self = Self { record, stored: self.stored.take(), ..Self::new() };
        }
        if self.is_checking || Instant::now() < self.due_at {
            return None;
        }

        let (tenant, source_id) = self.next_source(reader)?;
        self.is_checking = true;
        let url = Arc::clone(url);
        Some(async move {
            let late =
                |_elapsed| Err(format!("no response within {} seconds", REQUEST_TIMEOUT.as_secs()));
            let result =
                timeout(REQUEST_TIMEOUT, url.check(&tenant, &source_id)).await.unwrap_or_else(late);
            CheckResult { address: url.address().to_owned(), source_id, result }
        })
    }

    /// Reads the row once. Returns `None` while that is impossible.
    fn load(&mut self, reader: &HealthReader) -> Option<()> {
        if self.stored.is_none() {
            let row = if reader.roles.has_store() {
                reader.store.get(Cf::Default, META_PUBLIC_URL).ok()?
            } else {
                None
            };
            self.record = row.and_then(|row| serde_json::from_slice(&row).ok()).unwrap_or_default();
            self.stored = Some(self.record.clone());
        }
        Some(())
    }

    /// A proxy may route only some sources. So the checks try each in turn, and then stay with the first that has worked.
    fn next_source(&self, reader: &HealthReader) -> Option<(String, String)> {
        let set = reader.sources.table().now();
        let enabled: Vec<_> = set.sources.iter().filter(|source| !source.switches.is_off).collect();
        let is_proven = |id: &str| {
            self.record.proven_source.as_ref().is_some_and(|hash| *hash == short_hash(id))
        };

        let in_turn = (self.failures_in_a_row as usize).checked_rem(enabled.len())?;
        let source =
            enabled.iter().find(|source| is_proven(&source.id)).unwrap_or(&enabled[in_turn]);
        Some((source.tenant.clone(), source.id.clone()))
    }

    pub(super) fn finish(&mut self, check: CheckResult, now_ms: u64, periods: &Periods) {
        // A reload may have changed the URL.
        if short_hash(&check.address) != self.record.url {
            return;
        }

        self.is_checking = false;
        match check.result {
            Ok(()) => self.succeeded(&check.source_id, now_ms),
            Err(error) => self.failed(error, now_ms, periods),
        }

        let is_suspicious =
            self.record.proven_source.is_some() || self.failures_in_a_row < FAILURES_OF_AN_OUTAGE;
        let is_urgent = self.failures_in_a_row > 0 && is_suspicious;
        let wait = if is_urgent { periods.max_retry } else { periods.check_url_every };
        self.due_at = Instant::now() + wait;
    }

    fn end_outage(&mut self, now_ms: u64) {
        if let Some(first_ms) = self.record.failing_since_ms.take() {
            let earlier = self.record.outage.map_or(0, |outage| outage.hooks);
            self.record.outage = Some(Loss { hooks: earlier + 1, first_ms, last_ms: now_ms });
        }
    }

    fn succeeded(&mut self, source_id: &str, now_ms: u64) {
        self.end_outage(now_ms);
        self.record.proven_source = Some(short_hash(source_id));
        self.failures_in_a_row = 0;
        self.last_success_ms = Some(now_ms);
        self.first_failure_ms = None;
    }

    fn failed(&mut self, error: String, now_ms: u64, periods: &Periods) {
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        self.last_error = error;
        let first_failure_ms = *self.first_failure_ms.get_or_insert(now_ms);
        if self.failures_in_a_row >= FAILURES_OF_AN_OUTAGE && self.record.proven_source.is_some() {
            // A success is not stored, because an idle node would then make a backup after each check.
            let estimate_ms = first_failure_ms.saturating_sub(millis(periods.check_url_every));
            self.record.failing_since_ms.get_or_insert(self.last_success_ms.unwrap_or(estimate_ms));
        }
    }

    /// A provider's hook that arrives between two failed checks shows that the check is broken. Earlier hooks may still be lost.
    pub(super) fn note_hooks(&mut self, reader: &HealthReader, check: &CheckResult) {
        let Some(since_ms) = self.first_failure_ms.filter(|_| check.result.is_err()) else {
            return;
        };
        let tallies = &reader.sources.table().tallies().sources;
        let has_hook = !tallies.select(|tally| tally.last_real_hook_ms > Some(since_ms)).is_empty();
        if has_hook {
            self.record.proven_source = None;
            self.end_outage(reader.clock.now_ms());
        }
    }

    /// Writes the row if it has changed. The next call repeats a write that fails.
    pub(super) async fn save(&mut self, reader: &HealthReader) {
        let is_changed = self.stored.as_ref().is_some_and(|stored| *stored != self.record);
        if !is_changed || !reader.roles.has_store() || !reader.store.state().takes_hooks() {
            return;
        }

        // Strings and integers always serialize.
        let mut batch = Batch::default();
        batch.put(
            Cf::Default,
            META_PUBLIC_URL,
            &serde_json::to_vec(&self.record).unwrap_or_default(),
        );
        let write = reader.store.apply_synced(batch, Lane::Background);
        if let Ok(Ok(())) = timeout(super::record::FILE_WAIT, write).await {
            self.stored = Some(self.record.clone());
        }
    }

    pub(super) fn health(&self, url: &dyn PublicUrl) -> PublicUrlHealth {
        let is_failing = self.failures_in_a_row >= FAILURES_OF_AN_OUTAGE
            || (self.failures_in_a_row > 0 && self.record.failing_since_ms.is_some());
        PublicUrlHealth {
            address: url.address().to_owned(),
            error: is_failing.then(|| self.last_error.clone()),
            failing_since_ms: self.record.failing_since_ms,
            outage: self.record.outage,
        }
    }
}

#[cfg(test)]
#[test]
fn the_row_keeps_its_format() {
    let golden: serde_json::Value =
        serde_json::from_str(include_str!("../../../tests/golden/health.json")).unwrap();
    let record = PublicUrlRecord {
        url: short_hash("https://hooks.example"),
        proven_source: Some(short_hash("stripe")),
        failing_since_ms: Some(9),
        outage: Some(Loss { hooks: 1, first_ms: 5, last_ms: 7 }),
    };
    assert_eq!(serde_json::to_string(&record).unwrap(), golden["m:public_url"].to_string());
}
