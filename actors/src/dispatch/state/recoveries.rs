//! Ends the long waits of `retry.slow_repeats` when a handler works again.
//!
//! If every attempt of a sink has failed for a while, the cause was probably the handler and not the hooks. So its next success
//! gives those hooks an *early run*, which leaves their schedule as it is. The row records that run, so a hook gets at most one.
//!
//! The periods are stored, because the deploy that repairs a handler often restarts the node too. An undelivered interactive
//! hook also begins a period, which shows the health that its sink has not succeeded since.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use super::DispatchState;
use crate::dispatch::operator::retry::SelectedSinks;
use crate::dispatch::rows::failure::RetryPlan;
use crate::dispatch::rows::job::{AttemptResult, FinishedAttempt};
use crate::dispatch::rows::stored::RowCursor;
use crate::dispatch::rows::targets::SinkTarget;
use crate::dispatch::rows::timing::Timing;
use crate::model::batch::Batch;
use crate::model::bulk::Selection;
use crate::model::cf::Cf;
use crate::model::ids::Seq;
use crate::model::keys::meta::META_FAILING_SINKS;
use crate::model::pull::QueueId;
use crate::ports::KvError;
use crate::store::damage::or_empty;

/// After a shorter period the hooks are due soon anyway. Without this limit, a busy sink would repeat each bad hook immediately.
const SHORTEST_PERIOD: Duration = Duration::from_secs(30);

/// The first byte of [`META_FAILING_SINKS`].
const VERSION: u8 = 1;

/// The time since a sink's last success, from the first run that has failed.
struct FailingPeriod {
    /// The time from which a success ends the waits.
    counts_from: Instant,
    /// The oldest hook whose first run has failed in it.
    oldest: Seq,
}

/// The rest of a walk over the rows of a failing period.
struct RecoveryWalk {
    sink: Selection,
    queue: QueueId,
    oldest: Seq,
    cursor: RowCursor,
}

pub(super) struct Recoveries {
    /// The last hook from before this actor's start.
    mark_at_start: Seq,
    /// By the sink's queue, which stays the same when a reload corrects the sink.
    failing: BTreeMap<QueueId, FailingPeriod>,
    walks: VecDeque<RecoveryWalk>,
    /// The contents of [`META_FAILING_SINKS`].
    stored: BTreeMap<QueueId, Seq>,
}

impl Recoveries {
    pub(super) const fn new(mark_at_start: Seq) -> Self {
        Self {
            mark_at_start,
            failing: BTreeMap::new(),
            walks: VecDeque::new(),
            stored: BTreeMap::new(),
        }
    }

    pub(super) fn is_walking(&self) -> bool {
        !self.walks.is_empty()
    }

    /// The oldest hook of the sink's failing period, if it has one.
    pub(super) fn failing_from(&self, target: &SinkTarget) -> Option<Seq> {
        self.failing.get(&target.overflows.of_row(false)).map(|period| period.oldest)
    }

    /// The oldest hook of each sink that a restart must remember. A period ends only with its walk.
    fn unfinished(&self) -> BTreeMap<QueueId, Seq> {
        let failing = self.failing.iter().map(|(queue, period)| (*queue, period.oldest));
        let walking = self.walks.iter().map(|walk| (walk.queue, walk.oldest));
        failing.chain(walking).collect()
    }

    /// Forgets the sinks that no longer exist.
    pub(super) fn retain(&mut self, exists: impl Fn(&QueueId) -> bool) {
        self.failing.retain(|queue, _| exists(queue));
    }
}

impl DispatchState {
    /// Continues the failing periods of the previous process.
    pub(super) fn load_failing_periods(&mut self) -> Result<(), KvError> {
        let value = or_empty(self.writer.store().get(Cf::Default, META_FAILING_SINKS))?;
        self.recoveries.stored =
            value.as_deref().and_then(decode_failing_sinks).unwrap_or_default();

        for (&queue, &oldest) in &self.recoveries.stored {
            let period = FailingPeriod { counts_from: Instant::now(), oldest };
            self.recoveries.failing.insert(queue, period);
        }
        Ok(())
    }

    pub(super) async fn store_failing_periods(&mut self) -> Result<(), KvError> {
        let unfinished = self.recoveries.unfinished();
        if unfinished == self.recoveries.stored {
            return Ok(());
        }

        let mut batch = Batch::default();
        if unfinished.is_empty() {
            batch.delete(Cf::Default, META_FAILING_SINKS);
        } else {
            batch.put(Cf::Default, META_FAILING_SINKS, &encode_failing_sinks(&unfinished));
        }
        self.writer.apply(batch).await?;
        self.recoveries.stored = unfinished;
        Ok(())
    }

    /// Begins or ends the failing period of an attempt's sink.
    pub(super) fn record_for_recovery(&mut self, done: &FinishedAttempt) {
        let target = &done.job.target;
        let queue = target.overflows.of_row(false);

        if done.result.is_success() {
            if let Some(FailingPeriod { counts_from, oldest }) =
                self.recoveries.failing.remove(&queue)
                && Instant::now() >= counts_from
            {
                let sink = Selection::of_sink(&target.source.id, &target.id);
                let cursor = RowCursor::over(oldest..self.args.mark.get().plus(1));
                self.recoveries.walks.push_back(RecoveryWalk { sink, queue, oldest, cursor });
            }
            return;
        }

        // A replayed hook can be old, and the walk would then repeat the hooks of earlier periods.
        let row = &done.job.row;
        if row.replay.is_some() {
            return;
        }

        let is_first_run = done.plan == RetryPlan::Repeat && row.runs() == 0;
        let repeats_slowly = is_first_run && target.policy.retries(self.rules.retry).slow_repeats;
        // The hooks that a restore or a kill has left behind show nothing about the worker.
        let is_failed_interaction = done.job.timing == Timing::Interactive
            && (done.result != AttemptResult::NotAwaited
                || done.job.claimed.seq > self.recoveries.mark_at_start);
        if repeats_slowly || is_failed_interaction {
            let seq = done.job.claimed.seq;
            let period =
                FailingPeriod { counts_from: Instant::now() + SHORTEST_PERIOD, oldest: seq };
            let period = self.recoveries.failing.entry(queue).or_insert(period);
            period.oldest = period.oldest.min(seq);
        }
    }

    /// Makes a chunk of the rows of a recovered sink due.
    pub(super) async fn continue_recoveries(&mut self) -> Result<(), KvError> {
        let Some(walk) = self.recoveries.walks.front() else { return Ok(()) };
        let sinks = SelectedSinks::Recovered(walk.sink.clone());
        let cursor = walk.cursor;

        // The walk has to find the last failures in the store.
        self.flush().await?;
        let (next, batch) = self.make_retries_due(sinks, Some(cursor)).await?;
        self.writer.apply(batch).await?;

        match (next, self.recoveries.walks.front_mut()) {
            (Some(next), Some(walk)) => walk.cursor = next,
            _ => _ = self.recoveries.walks.pop_front(),
        }
        self.store_failing_periods().await
    }
}

/// Returns the value of `m:failing_sinks`, which has the oldest failed hook of each sink's queue.
pub fn encode_failing_sinks(periods: &BTreeMap<QueueId, Seq>) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    for (queue, oldest) in periods {
        bytes.extend(queue.second().to_be_bytes());
        bytes.extend(oldest.0.to_be_bytes());
    }
    bytes
}

/// The inverse of [`encode_failing_sinks`]. Returns `None` for a corrupt row, or one of another version.
pub fn decode_failing_sinks(bytes: &[u8]) -> Option<BTreeMap<QueueId, Seq>> {
    let mut periods = BTreeMap::new();
    let mut rest = bytes.strip_prefix(&[VERSION])?;
    while !rest.is_empty() {
        let (queue, after_queue) = rest.split_first_chunk()?;
        let (oldest, after_oldest) = after_queue.split_first_chunk()?;
        let queue = QueueId::of_second(u64::from_be_bytes(*queue))?;
        periods.insert(queue, Seq(u64::from_be_bytes(*oldest)));
        rest = after_oldest;
    }
    Some(periods)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &[u8] = b"\x01\0\x10\0\0\0\0\0\x07\0\0\0\0\0\0\x01\x02";

    #[test]
    fn stored_periods_keep_their_bytes() {
        let periods = BTreeMap::from([(QueueId::of_second((1 << 52) + 7).unwrap(), Seq(258))]);
        assert_eq!(encode_failing_sinks(&periods), GOLDEN);
        assert_eq!(decode_failing_sinks(GOLDEN), Some(periods));
    }

    #[test]
    fn a_truncated_row_or_another_version_is_rejected() {
        for length in 2..GOLDEN.len() {
            assert_eq!(decode_failing_sinks(&GOLDEN[..length]), None);
        }
        assert_eq!(decode_failing_sinks(&[&[2], &GOLDEN[1..]].concat()), None);
    }
}
