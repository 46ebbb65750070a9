//! Decides whether a newer hook has superseded a row of a sink with `latest`.

use super::delay::{continued_burst_start_ms, delay_end_ms};
use super::sink_ref::SinkRef;
use super::stored::is_test_hook;
use super::undecided::filter_failure;
use crate::model::delivery::DeliveryRow;
use crate::model::envelope::{Envelope, VerificationStatus, VerificationTerm};
use crate::model::ids::HookId;
use crate::model::keys::DeliveryKey;
use crate::model::ordering::LaneRules;
use crate::ports::KvError;
use crate::store::StoreHandle;
use crate::store::newest::{SeriesPosition, series_key};

/// A row whose hook belongs to a series.
pub(crate) struct SeriesRow {
    /// The key of the series' record.
    pub(crate) key: Vec<u8>,
    /// For a hook with a query, the key that its series has in release 0.6.0.
    key_without_query: Option<Vec<u8>>,
    pub(crate) position: SeriesPosition,
    /// An operator has resent the hook by its id.
    is_rollback: bool,
    /// False for a test hook, and for one that anybody may have sent.
    pub(crate) can_supersede: bool,
    /// The sink's delay, or 0.
    pub(crate) delay_ms: u64,
}

/// A row that is not to be delivered, because its series has a newer hook.
pub(crate) struct SupersededRow {
    pub(crate) hook: HookId,
    pub(crate) successor: SeriesPosition,
    /// The replay that has queued the row.
    pub(crate) replay: Option<String>,
    pub(crate) wait: InheritedWait,
}

/// The times that a successor takes over from the rows that it supersedes, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct InheritedWait {
    /// The time since which the series has been due, for the health.
    waiting_since_ms: Option<u64>,
    /// The arrival of the first hook of the burst, which bounds the successor's delay.
    burst_start_ms: Option<u64>,
}

impl InheritedWait {
    pub(crate) fn of(row: &DeliveryRow) -> Self {
        Self { waiting_since_ms: row.waiting_since_ms, burst_start_ms: row.burst_start_ms() }
    }

    /// Takes the earlier of each pair of times.
    pub(crate) fn merged(self, other: Self) -> Self {
        let earlier = |one: Option<u64>, other: Option<u64>| one.into_iter().chain(other).min();
        Self {
            waiting_since_ms: earlier(self.waiting_since_ms, other.waiting_since_ms),
            burst_start_ms: earlier(self.burst_start_ms, other.burst_start_ms),
        }
    }

    pub(crate) fn stored_in(self, row: DeliveryRow) -> DeliveryRow {
        DeliveryRow {
            waiting_since_ms: self.waiting_since_ms,
            burst_start_ms: self.burst_start_ms,
            ..row
        }
    }
}

impl SeriesRow {
    pub(crate) fn of(
        sink: SinkRef<'_>,
        key: DeliveryKey,
        row: &DeliveryRow,
        hook: &Envelope,
    ) -> Option<Self> {
        let SinkRef { source, index, .. } = sink;
        if !source.lanes.is_latest(index) || source.interactive_sink(hook) == Some(index) {
            return None;
        }
        // A hook that the sink may not want must not replace one that it wants.
        if filter_failure(sink, row, hook).is_some() {
            return None;
        }

        let event_type = source.selector().event_type(hook).unwrap_or_default();
        let series = source.lanes.series(index, hook, &event_type)?;
        let of_query = LaneRules::series_of_query(series, hook);

        // A resend by id is a rollback. It supersedes what has arrived before it, and gives way to what arrives afterwards.
        let resend = row.replay.as_deref().filter(|_| row.is_by_hand).and_then(HookId::parse);
        let at_ms = resend.map_or(hook.received_at_ms, |replay_id| replay_id.at_ms());
        let is_live = row.replay.is_none() || resend.is_some();

        Some(Self {
            key: series_key(&source.id, of_query.unwrap_or(series)),
            key_without_query: of_query.map(|_| series_key(&source.id, series)),
            position: SeriesPosition::new(hook.id, at_ms, is_live, key)
                .with_in_order(row.is_in_order()),
            is_rollback: resend.is_some(),
            delay_ms: sink.sink.policy().delay_ms.unwrap_or(0),
            can_supersede: resend.is_some()
                || !(is_test_hook(hook) || has_failed_verification(hook)),
        })
    }

    /// Reads the record of the series, or the one that release 0.6.0 kept for all queries if that is newer.
    pub(crate) fn newest(&self, store: &StoreHandle) -> Result<Option<SeriesPosition>, KvError> {
        let own = SeriesPosition::read(store, &self.key)?;
        let Some(key_without_query) = &self.key_without_query else { return Ok(own) };

        let of_all_queries = SeriesPosition::read(store, key_without_query)?
            .filter(|record| record.covers_any_query_at(self.position.at_ms))
            .filter(|record| own.as_ref().is_none_or(|own| record.outdates(own)));
        Ok(of_all_queries.or(own))
    }

    /// Whether this row is newer than the record of its series. `now_ms` is the wall clock.
    pub(crate) fn is_after(&self, newest: &SeriesPosition, now_ms: u64) -> bool {
        let position = &self.position;
        if let Some(is_later) = position.is_later_than(newest, now_ms) {
            return is_later;
        }

        // The clock has been set back. A resent dead letter keeps its old seq, so a rollback wins unless it was requested
        // before the correction.
        if self.is_rollback {
            return position.at_ms <= now_ms;
        }

        // Seqs give the order of arrival. A bulk replay gives old hooks new seqs, which compare only with those of replays.
        (position.live || !newest.live) && position.row().seq > newest.row().seq
    }

    /// Returns the newer hook of the series, if there is one. `now_ms` is the wall clock.
    pub(crate) fn successor(
        &self,
        store: &StoreHandle,
        now_ms: u64,
    ) -> Result<Option<SeriesPosition>, KvError> {
        let newest = self.newest(store)?;
        Ok(newest.filter(|newest| newest.id != self.position.id && !self.is_after(newest, now_ms)))
    }
}

impl SupersededRow {
    /// `delay_ms` is the sink's delay, or 0.
    pub(crate) fn new(
        row: &DeliveryRow,
        hook: &Envelope,
        successor: SeriesPosition,
        delay_ms: u64,
    ) -> Self {
        let mut wait =
            InheritedWait { waiting_since_ms: row.waiting_since_ms, burst_start_ms: None };

        // A replayed hook can be months old without having waited, and nobody waits for a test.
        if row.replay.is_none() && !is_test_hook(hook) {
            let arrival_ms = hook.received_at_ms;
            let due_ms =
                row.delay_end_ms().unwrap_or_else(|| delay_end_ms(delay_ms, row, arrival_ms));
            let was_due = due_ms <= arrival_ms.max(successor.at_ms);
            wait = wait.merged(InheritedWait {
                waiting_since_ms: was_due.then_some(due_ms),
                burst_start_ms: continued_burst_start_ms(
                    delay_ms,
                    row,
                    arrival_ms,
                    successor.at_ms,
                ),
            });
        }
        Self { hook: hook.id, successor, replay: row.replay.clone(), wait }
    }
}

fn has_failed_verification(hook: &Envelope) -> bool {
    let term = hook.verification.as_ref().and_then(|term| VerificationTerm::decode(term).ok());
    term.is_some_and(|term| term.status == VerificationStatus::Failed)
}
