//! The reply to a commit, in a guard that always sends one.
//!
//! A commit has three outcomes: acked, rejected or unknown. Until the Writer starts a hook, either side can cancel it,
//! and exactly one of start and cancellation wins. Once the hook is started, the caller waits for the outcome, so a 503
//! is never followed by a commit.

use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use crate::model::ids::{HookId, Seq};
use crate::sync::Arc;
use crate::sync::atomic::{AtomicU8, Ordering};

/// The outcome of committing one hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitAnswer {
    /// An fsync that covers it has returned. In dual mode, the intake log has confirmed it too, unless `intake.when_down`
    /// is `accept`.
    Committed(Seq),
    /// The hook is not stored, because this earlier hook holds its dedupe key. An fsync has covered the earlier hook.
    Duplicate(HookId),
    /// The hook is not stored and never will be: it was rejected before the apply, or durably fenced after it.
    Refused(Refusal),
    /// The hook may or may not be stored. The connection is closed without a response.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// A queue is full or the commit path is stalled: 503 `overload`.
    Overload,
    /// The commit failed, the store is closed, or the start deadline passed: 503 `store_unavailable`.
    StoreUnavailable,
    /// A new tenant would exceed `tenants.max`: 503 `tenant_limit`.
    TenantLimit,
    /// The tenant has used up its share of the batcher, while others still have capacity: 429 `tenant_overload`.
    TenantOverload,
    /// A new dedupe key would exceed a limit: 503 `dedupe_quota`.
    DedupeQuota,
    /// The dead-letter queue exceeds a configured cap, and nothing can be evicted: 503 `dlq_full`.
    DlqFull,
    /// The tenant is being erased, or the hook was received before its erase ended: 503 `tenant_erasing`.
    TenantErasing,
    /// The intake log cannot accept the hook: 503 `intake_unavailable`.
    IntakeUnavailable { retry_after_s: u32 },
    /// The hook repeats one that is not yet in both the store and the intake log: 503 `intake_pending`.
    IntakePending,
}

/// A reply, and the extent of its promise.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitOutcome {
    pub(crate) answer: CommitAnswer,
    /// An ack in dual mode covers only the store.
    pub(crate) is_local: bool,
}

impl From<CommitAnswer> for CommitOutcome {
    fn from(answer: CommitAnswer) -> Self {
        Self { answer, is_local: false }
    }
}

const WAITING: u8 = 0;
const STARTED: u8 = 1;
const GIVEN_UP: u8 = 2;

/// The committing side. Dropping it sends a reply: `Refused` if the hook was never started, otherwise `Unknown`.
#[derive(Debug)]
pub struct Reply {
    sender: Option<oneshot::Sender<CommitOutcome>>,
    /// In dual mode, an ack does not cover a record in the intake log.
    pub(super) is_local: bool,
    state: Arc<AtomicU8>,
}

/// The waiting side. Dropping it cancels the hook, unless it has been started.
#[derive(Debug)]
pub struct Waiting {
    receiver: oneshot::Receiver<CommitOutcome>,
    state: Arc<AtomicU8>,
}

/// A connected pair.
pub(crate) fn reply() -> (Reply, Waiting) {
    let (sender, receiver) = oneshot::channel();
    let state = Arc::new(AtomicU8::new(WAITING));
    (
        Reply { sender: Some(sender), is_local: false, state: Arc::clone(&state) },
        Waiting { receiver, state },
    )
}

fn settle(state: &AtomicU8, to: u8) -> bool {
    state.compare_exchange(WAITING, to, Ordering::AcqRel, Ordering::Acquire).is_ok()
}

impl Reply {
    /// Starts the commit. Returns false if the caller has cancelled: the hook must not be committed then.
    #[must_use]
    pub fn start(&self) -> bool {
        settle(&self.state, STARTED)
    }

    pub(crate) fn send(mut self, answer: CommitAnswer) {
        if let Some(sender) = self.sender.take() {
            // The caller may be gone; that does not change the outcome.
            let _ = sender.send(CommitOutcome { answer, is_local: self.is_local });
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        let Some(sender) = self.sender.take() else { return };
        let started = self.state.load(Ordering::Acquire) == STARTED;
        let answer = if started {
            CommitAnswer::Unknown
        } else {
            CommitAnswer::Refused(Refusal::StoreUnavailable)
        };
        let _ = sender.send(answer.into());
    }
}

impl Waiting {
    /// Waits for the reply. A hook that is not started by `deadline` is cancelled and rejected immediately.
    pub async fn answer(self, deadline: Instant) -> CommitAnswer {
        self.outcome(deadline).await.answer
    }

    /// [`Self::answer`], and whether an ack in dual mode covers only the store.
    pub(crate) async fn outcome(mut self, deadline: Instant) -> CommitOutcome {
        let received = match timeout_at(deadline, &mut self.receiver).await {
            Ok(received) => received,
            Err(_elapsed) if settle(&self.state, GIVEN_UP) => {
                Ok(CommitAnswer::Refused(Refusal::StoreUnavailable).into())
            }
            Err(_elapsed) => (&mut self.receiver).await,
        };
        received.unwrap_or(CommitAnswer::Unknown.into())
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        settle(&self.state, GIVEN_UP);
    }
}

#[cfg(all(test, feature = "shuttle"))]
#[path = "reply_interleavings.rs"]
mod interleavings;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hook_not_started_in_time_is_refused_and_cannot_be_started_any_more() {
        let (reply, waiting) = reply();
        let answer = waiting.answer(Instant::now() + Duration::from_secs(2)).await;
        assert_eq!(answer, CommitAnswer::Refused(Refusal::StoreUnavailable));
        assert!(!reply.start());
    }

    #[tokio::test(start_paused = true)]
    async fn a_hook_that_was_started_is_waited_out() {
        let (reply, waiting) = reply();
        assert!(reply.start());
        let answer = tokio::join!(waiting.answer(Instant::now()), async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            reply.send(CommitAnswer::Committed(Seq(7)));
        });
        assert_eq!(answer.0, CommitAnswer::Committed(Seq(7)));
    }

    #[tokio::test]
    async fn a_forgotten_reply_answers_refused_before_the_start_and_unknown_after() {
        let deadline = Instant::now() + Duration::from_secs(60);
        let (dropped, waiting) = reply();
        drop(dropped);
        let answer = waiting.answer(deadline).await;
        assert_eq!(answer, CommitAnswer::Refused(Refusal::StoreUnavailable));
        let (dropped, waiting) = reply();
        assert!(dropped.start());
        drop(dropped);
        assert_eq!(waiting.answer(deadline).await, CommitAnswer::Unknown);
    }

    #[tokio::test]
    async fn a_caller_that_hangs_up_gives_its_hook_up() {
        let (reply, waiting) = reply();
        drop(waiting);
        assert!(!reply.start());
    }
}
