//! Counts the outcomes of replayed deliveries by replay id, until the Replayer collects them. No I/O.

use std::collections::BTreeMap;

use crate::dispatch::rows::job::{AttemptResult, FinishedAttempt};
use crate::dispatch::rows::outcome::DeadLetter;
use crate::model::delivery::DeliveryRow;

/// Replay ids kept if they are not collected. The oldest is dropped first.
const MAX_REPLAYS: usize = 1_024;

/// The outcomes of one replay's deliveries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplayOutcomes {
    pub delivered: u64,
    pub dead: u64,
    /// Deliveries postponed by an open circuit breaker.
    pub parked: u64,
    /// Deliveries that stopped waiting for an attempt, whatever the result.
    pub handled: u64,
}

/// The outcomes since the last report, and the load of dispatch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayReport {
    pub outcomes: BTreeMap<String, ReplayOutcomes>,
    /// The time that the oldest due, unclaimed row has waited, in milliseconds.
    pub lag_ms: u64,
    /// Whether the in-flight limits allow another claim.
    pub has_capacity: bool,
}

#[derive(Debug, Default)]
pub(crate) struct ReplayTally {
    pub(crate) outcomes: BTreeMap<String, ReplayOutcomes>,
}

impl ReplayTally {
    pub(crate) fn attempted(&mut self, done: &FinishedAttempt) {
        // The claim that files a held row counts it, and a dead letter without an attempt is counted below.
        let Some(replay) = &done.job.row.replay else { return };
        if matches!(done.result, AttemptResult::Held | AttemptResult::NotAwaited) {
            return;
        }

        let outcomes = self.of(replay);
        outcomes.handled += 1;
        if done.result.is_success() {
            outcomes.delivered += 1;
        }
    }

    /// Counts a row that a circuit breaker holds.
    pub(crate) fn parked(&mut self, replay: &str) {
        let outcomes = self.of(replay);
        outcomes.handled += 1;
        outcomes.parked += 1;
    }

    /// Counts a row that has expired or was superseded, if it is of a replay.
    pub(crate) fn deleted(&mut self, replay: Option<&str>) {
        if let Some(replay) = replay {
            self.of(replay).handled += 1;
        }
    }

    pub(crate) fn dead(&mut self, dead: &DeadLetter) {
        if let Ok(DeliveryRow { replay: Some(replay), attempts, .. }) =
            DeliveryRow::decode(&dead.row)
        {
            let outcomes = self.of(&replay);
            outcomes.dead += 1;
            // A row with an attempt was counted as handled then.
            if attempts == 0 {
                outcomes.handled += 1;
            }
        }
    }

    fn of(&mut self, replay: &str) -> &mut ReplayOutcomes {
        if self.outcomes.len() >= MAX_REPLAYS && !self.outcomes.contains_key(replay) {
            self.outcomes.pop_first();
        }
        self.outcomes.entry(replay.to_owned()).or_default()
    }
}
