//! The last success of a periodic job, stored so that a node that restarts more often than the job's interval still runs it.
//!
//! Only the first wait of a process depends on the wall clock. The later ones use timers.

use std::sync::Arc;
use std::time::Duration;

use super::StoreHandle;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::keys::{read_u64, u64_value};
use crate::ports::{Clock, Lane};

/// The delay, after a start, of a job that is due.
pub(crate) const SOON: Duration = Duration::from_millis(750);

/// Two rows: `m:ran:<job>` is the time of the last success in Unix milliseconds, and `m:ran:<job>:at` the position of an
/// unfinished run. Writes are not synced and their errors are ignored, because a lost row only repeats work.
#[derive(Clone)]
pub(crate) struct Schedule {
    job: &'static str,
    store: StoreHandle,
    clock: Arc<dyn Clock>,
}

impl Schedule {
    pub(crate) fn new(job: &'static str, store: &StoreHandle, clock: &Arc<dyn Clock>) -> Self {
        Self { job, store: store.clone(), clock: Arc::clone(clock) }
    }

    fn key(&self, suffix: &str) -> Vec<u8> {
        format!("m:ran:{}{suffix}", self.job).into_bytes()
    }

    /// The time since the last success; `None` if there is none, or if the clock has been set back to before it.
    pub(crate) fn age(&self) -> Option<Duration> {
        let at_ms = read_u64(&self.store.get(Cf::Default, &self.key("")).ok()??)?;
        self.clock.now_ms().checked_sub(at_ms).map(Duration::from_millis)
    }

    /// The wait before the first run of this process, which is at most `interval`.
    pub(crate) fn first_wait(&self, interval: Duration) -> Duration {
        let age = self.age().filter(|_| self.position().is_none());
        interval.saturating_sub(age.unwrap_or(interval)).max(SOON).min(interval)
    }

    pub(crate) fn position(&self) -> Option<Vec<u8>> {
        self.store.get(Cf::Default, &self.key(":at")).ok()?
    }

    pub(crate) async fn save_position(&self, position: &[u8]) {
        let mut batch = Batch::default();
        batch.put(Cf::Default, &self.key(":at"), position);
        let _ = self.store.apply(batch, Lane::Background).await;
    }

    pub(crate) async fn succeeded(&self) {
        let mut batch = Batch::default();
        batch.put(Cf::Default, &self.key(""), &u64_value(self.clock.now_ms()));
        batch.delete(Cf::Default, &self.key(":at"));
        let _ = self.store.apply(batch, Lane::Background).await;
    }
}
