//! The rule for failed writes, shared by every actor that writes rows.
//!
//! A batch whose write failed may have landed, or may appear when the store is next opened. Counters are blind merges, so
//! writing it again could count it twice. After a failure the owner therefore waits until the store has been reopened
//! ([`RowWriter::begin_settling`]), compares its memory with the rows, and then calls [`RowWriter::settled`].
//!
//! The same steps follow the owner's start, and a write that it has stopped waiting for. A write outlives its caller, so they then
//! include a barrier, which waits for any write that is still in flight.
//!
//! A write that has succeeded needs no check: if a reopen loses it, the owner restarts.

use super::StoreHandle;
use crate::model::batch::Batch;
use crate::model::failure::FailureClass;
use crate::ports::{KvError, Lane};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Settlement {
    /// The owner's memory matches the store.
    Settled,
    /// A write may be in flight: one of a predecessor, or one whose call has not returned.
    InFlight,
    /// That write has ended, but its work may be unfinished.
    AfterBarrier,
    /// A write failed in this generation of the store.
    FailedIn(u64),
}

/// One actor's writes, and whether the outcome of all of them is known.
pub struct RowWriter {
    store: StoreHandle,
    settlement: Settlement,
}

impl RowWriter {
    /// Starts unsettled.
    pub fn new(store: StoreHandle) -> Self {
        Self { store, settlement: Settlement::InFlight }
    }

    pub(crate) fn store(&self) -> &StoreHandle {
        &self.store
    }

    /// Applies a background batch without an fsync, for work that is redone after a power cut. Skips an empty batch.
    ///
    /// # Errors
    /// If the store was closed, nothing was written and [`RowWriter::is_settled`] is unchanged. Otherwise the batch may
    /// have landed, and the writer is unsettled.
    pub(crate) async fn apply(&mut self, batch: Batch) -> Result<(), KvError> {
        if batch.is_empty() {
            return Ok(());
        }
        self.apply_on(batch, Lane::Background).await
    }

    /// Applies a batch on the given lane, without an fsync.
    ///
    /// # Errors
    /// As [`RowWriter::apply`].
    pub(crate) async fn apply_on(&mut self, batch: Batch, lane: Lane) -> Result<(), KvError> {
        self.apply_in_generation(batch, lane).await.map(drop)
    }

    /// Like [`RowWriter::apply_on`], and returns the generation of the store whose fsync can make the batch durable.
    pub(crate) async fn apply_in_generation(
        &mut self,
        batch: Batch,
        lane: Lane,
    ) -> Result<u64, KvError> {
        let lease = self.store.lease_for_write().await?;
        let before = self.begin_write();
        let written = self.store.apply_with(&lease, batch, lane).await;
        self.settlement = before;

        written.inspect_err(|_| self.failed_in(lease.generation()))?;
        Ok(lease.generation())
    }

    /// Applies a batch and fsyncs it.
    ///
    /// # Errors
    /// As [`RowWriter::apply`].
    pub(crate) async fn apply_synced(&mut self, batch: Batch, lane: Lane) -> Result<(), KvError> {
        let lease = self.store.lease_for_write().await?;
        let before = self.begin_write();
        let written = self.store.apply_synced_with(&lease, batch, lane).await;
        self.settlement = before;

        written.inspect_err(|_| self.failed_in(lease.generation()))
    }

    /// Leaves the writer unsettled if the call of the write is cancelled. Returns the state to restore once it has returned.
    fn begin_write(&mut self) -> Settlement {
        let before = self.settlement;
        if !matches!(before, Settlement::FailedIn(_)) {
            self.settlement = Settlement::InFlight;
        }
        before
    }

    /// Records a failure in this generation of the store, such as another actor's fsync of this writer's batches.
    pub(crate) fn failed_in(&mut self, generation: u64) {
        self.settlement = Settlement::FailedIn(match self.settlement {
            Settlement::FailedIn(earlier) => earlier.max(generation),
            Settlement::Settled | Settlement::InFlight | Settlement::AfterBarrier => generation,
        });
    }

    /// Whether the owner's memory is known to match the store.
    pub(crate) fn is_settled(&self) -> bool {
        self.settlement == Settlement::Settled
    }

    /// Returns once reads show the final outcome of every write of the owner and of its predecessor.
    ///
    /// # Errors
    /// As [`RowWriter::check_reopened`], or a write that was in flight has failed. Retry later.
    pub(crate) async fn begin_settling(&mut self) -> Result<(), KvError> {
        self.check_reopened()?;
        if self.settlement != Settlement::InFlight {
            return Ok(());
        }

        let lease = self.store.lease()?;
        let passed = self.store.report_result(lease.generation(), lease.kv().barrier().await);
        passed.inspect_err(|_| self.failed_in(lease.generation()))?;
        self.settlement = Settlement::AfterBarrier;
        Ok(())
    }

    /// Whether the store is open, healthy, and was reopened after the last failure.
    pub(crate) fn can_settle(&self) -> bool {
        self.check_reopened().is_ok()
    }

    /// [`RowWriter::can_settle`] as a result.
    ///
    /// # Errors
    /// The store's current failure, or `not_running`. Retry later.
    pub(crate) fn check_reopened(&self) -> Result<(), KvError> {
        let state = self.store.state();
        let reopened = match self.settlement {
            Settlement::Settled | Settlement::InFlight | Settlement::AfterBarrier => true,
            Settlement::FailedIn(generation) => state.generation > generation,
        };
        if reopened && state.open && state.failing.is_none() {
            return Ok(());
        }
        let class = state.failing.unwrap_or(FailureClass::NotRunning);
        Err(KvError { class, ..not_settled() })
    }

    /// The owner has compared its memory with the store, and no write has failed since.
    pub(crate) fn settled(&mut self) {
        self.settlement = Settlement::Settled;
    }
}

/// The error for a request that has to wait until the store has been reopened.
pub(crate) fn not_settled() -> KvError {
    KvError {
        class: FailureClass::NotRunning,
        op: "apply",
        detail: "the store has not been reopened yet".to_owned(),
    }
}
