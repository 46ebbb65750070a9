//! The requests of consumers, and their results.

use ractor::ActorRef;
use tokio::sync::oneshot;

use crate::dispatch::DispatchMsg;
use crate::model::failure_cause::FailureCause;
use crate::model::pull::{
    MAX_LEASE_MS, MAX_LEASES, MAX_WAITING, PullPolicy, QueueId, QueueName, Receipt,
};
use crate::ports::{Delivery, KvError, Outcome};

pub(crate) type ConsumerReply<T> = oneshot::Sender<Result<T, PullError>>;

/// A message of a consumer for Dispatch.
pub struct PullRequest(pub(crate) ConsumerRequest);

pub(crate) enum ConsumerRequest {
    Receive(QueueName, PullWaiter),
    Decide(QueueName, Vec<(Receipt, Verdict)>, ConsumerReply<Vec<Result<(), LeaseError>>>),
    Status(QueueName, ConsumerReply<QueueStatus>),
    /// A response with this many bytes of hooks has left memory.
    Sent(QueueId, usize),
}

/// A request for messages.
pub(crate) struct PullWaiter {
    pub(crate) max: usize,
    pub(crate) visibility_ms: Option<u64>,
    /// Whether it waits if the queue is empty.
    pub(crate) waits: bool,
    pub(crate) reply: ConsumerReply<Received>,
}

/// The messages of one response.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Received {
    pub messages: Vec<Pulled>,
    pub budget: Budget,
}

/// A leased delivery.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Pulled {
    pub delivery: Delivery,
    pub receipt: Receipt,
}

/// A response's part of `dispatch.max_inflight_bytes`. Keep it until the response has been written.
#[derive(Debug, Default)]
pub struct Budget(pub(crate) Option<(ActorRef<DispatchMsg>, QueueId, usize)>);

impl Drop for Budget {
    fn drop(&mut self) {
        if let Some((dispatch, queue, bytes)) = self.0.take() {
            // After a restart, the count begins at zero.
            let _ = dispatch
                .cast(DispatchMsg::Consumer(PullRequest(ConsumerRequest::Sent(queue, bytes))));
        }
    }
}

/// A consumer's decision on a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The hook is delivered. This also succeeds after the lease has ended.
    Delete,
    /// The lease ends after this time. 0 releases the message, which is a failed attempt.
    Extend {
        ms: u64,
    },
    /// The message is visible again, and has not used an attempt.
    Return,
    Report(Report),
    /// A report of a failure whose cause the consumer knows.
    Failure(Report, FailureCause),
}

/// The result of a consumer's attempt, with its worker's response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    pub outcome: Outcome,
    pub status: Option<u16>,
    pub response: Option<String>,
}

/// The reason that a verdict changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    #[error("the receipt is from another node or another queue")]
    InvalidReceipt,
    #[error("the lease has ended")]
    NotLeased,
    #[error("a lease lasts at most {} seconds in total", MAX_LEASE_MS / 1_000)]
    TooLong,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PullError {
    #[error("the queue does not exist or is disabled")]
    NoQueue,
    #[error("the queue has {MAX_LEASES} leases, which is the limit; delete or release messages")]
    TooManyLeases,
    #[error("{MAX_WAITING} requests are waiting for messages, which is the limit of the node")]
    TooManyWaiting,
    /// The request may have taken effect.
    #[error("{0}")]
    Unavailable(String),
}

impl From<KvError> for PullError {
    fn from(error: KvError) -> Self {
        // The detail has paths, which are not for consumers.
        Self::Unavailable(format!("the store is unavailable: {}", error.class.as_str()))
    }
}

/// The state of a queue. Its counts begin when dispatch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueueStatus {
    pub policy: PullPolicy,
    pub leases: u64,
    pub waiting_requests: u64,
    /// Unix milliseconds.
    pub last_poll_ms: Option<u64>,
    /// The time since the last poll or verdict, or without one since dispatch got the queue; 0 while a request waits.
    pub idle_ms: u64,
    pub expired: u64,
}
