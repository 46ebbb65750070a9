//! The sink port: the destination of a delivery.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::time::Instant;

use crate::model::envelope::Envelope;
use crate::model::failure_cause::FailureCause;
use crate::model::filter::EVENT_TYPE_HEADER;
use crate::model::pull::PullPolicy;
use crate::model::reply::WorkerReply;
use crate::model::sink_policy::SinkPolicy;
use crate::model::subpath::Subpath;

/// One attempt to deliver one hook to one sink.
#[derive(Clone, Debug)]
pub struct Delivery {
    pub envelope: Arc<Envelope>,
    /// 1 for the first attempt.
    pub attempt: u32,
    /// The replay job that sent it, if one did.
    pub replay_id: Option<String>,
    /// Provider headers the source forwards: lowercase names, repeats joined, the exact bytes of the values. It
    /// also has `x-ankusa-event-type`, if the hook has [an event type](Self::event_type), and `x-ankusa-subpath`, if it
    /// was sent to a path below its source.
    pub forwarded: Vec<(Bytes, Bytes)>,
}

impl Delivery {
    /// Returns the first attempt to deliver `envelope`, without forwarded headers.
    pub fn new(envelope: impl Into<Arc<Envelope>>) -> Self {
        Self { envelope: envelope.into(), attempt: 1, replay_id: None, forwarded: Vec::new() }
    }

    /// Returns the event type, if the source defines one and the hook has it.
    pub fn event_type(&self) -> Option<&str> {
        let (_, value) = self.forwarded.iter().rfind(|(name, _)| name == EVENT_TYPE_HEADER)?;
        str::from_utf8(value).ok()
    }

    pub fn subpath(&self) -> Option<Subpath<'_>> {
        Subpath::in_headers(&self.forwarded)
    }
}

/// The result of a delivery attempt. The text is the reason that an operator sees on a dead letter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Durably handled downstream.
    Ok,
    /// The delivery can never succeed: dead-letter it immediately.
    Permanent(String),
    /// Retry after at least this many milliseconds.
    RetryAfter { ms: u64, reason: String },
    /// The delivery has waited inside the node, and the receiver has not failed it. A throttle that does not use an attempt.
    Deferred { ms: u64, reason: String },
    /// Retry according to the retry policy.
    Retry(String),
}

/// The circumstances of one [attempt](Sink::attempt).
#[derive(Clone, Copy, Debug)]
pub struct AttemptTerms<'a> {
    /// The time at which the caller drops the attempt. A sink with a queue of its own returns a [deferral](Outcome::Deferred)
    /// before then if the delivery has spent its time in that queue.
    pub deadline: Instant,
    /// The reference (`urn:ankusa:claim:...`) of the hook's checked-in body. A sink that [needs a claim](Sink::needs_claim) and
    /// gets none sends the body inline if it fits, and otherwise fails permanently.
    pub claim: Option<&'a str>,
    /// The node keeps history, so it also wants the start of the response to a success.
    pub keeps_history: bool,
    /// Set for the sink of a source's `reply`, which returns the complete response after a success.
    pub reply: Option<ReplyTerms>,
    /// The attempt must not use an idle connection, which the receiver may be closing.
    pub needs_new_connection: bool,
}

impl AttemptTerms<'_> {
    /// Returns the terms of an attempt that has nothing but a deadline.
    pub const fn until(deadline: Instant) -> Self {
        Self {
            deadline,
            claim: None,
            keeps_history: false,
            reply: None,
            needs_new_connection: false,
        }
    }
}

/// The conditions under which a provider waits for a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTerms {
    /// The end of the wait for the response's body.
    pub until: Instant,
    /// The hook is interactive, so the attempt must not repeat a request that the handler may have run.
    pub must_run_once: bool,
}

/// The result of an attempt, and the receiver's response.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempted {
    pub outcome: Outcome,
    /// The start of the response.
    pub response: Option<String>,
    /// The HTTP status of the response.
    pub status: Option<u16>,
    /// Set by a successful attempt with [`AttemptTerms::reply`].
    pub reply: Option<Box<WorkerReply>>,
    /// `None` if the sink gives only a reason.
    pub cause: Option<FailureCause>,
}

impl Attempted {
    /// Returns the cause of a failure. That of a custom sink is recovered from its reason.
    pub fn failure_cause(&self) -> FailureCause {
        self.cause.unwrap_or_else(|| self.outcome.cause_in_reason())
    }
}

impl Outcome {
    /// See [`FailureCause::of_reason`].
    pub fn cause_in_reason(&self) -> FailureCause {
        match self {
            Self::Ok => FailureCause::Unknown,
            Self::Permanent(reason)
            | Self::RetryAfter { reason, .. }
            | Self::Deferred { reason, .. }
            | Self::Retry(reason) => FailureCause::of_reason(reason),
        }
    }
}

impl From<(Outcome, Option<String>)> for Attempted {
    fn from(result: (Outcome, Option<String>)) -> Self {
        let (outcome, response) = result;
        Self { outcome, response, status: None, reply: None, cause: None }
    }
}

#[async_trait]
pub trait Sink: Send + Sync + 'static {
    /// The module atom stored in delivery rows, e.g. `Elixir.Ankusa.Sink.Http`.
    fn module(&self) -> &'static str;

    /// A short name for metrics: `http`, `log`.
    fn kind(&self) -> &'static str;

    /// The configured name that its delivery rows bind to. Rows of a sink without one bind to its position.
    fn name(&self) -> Option<&str> {
        None
    }

    async fn deliver(&self, delivery: &Delivery) -> Outcome;

    /// [`Sink::deliver`], for a sink that uses claims or has more to report than an outcome. The node calls only this method.
    /// The start of a response is stored for operators, and never logged.
    async fn attempt(&self, delivery: &Delivery, _terms: AttemptTerms<'_>) -> Attempted {
        Attempted::from((self.deliver(delivery).await, None))
    }

    /// The size of the largest body that is sent inline, or `None` for a sink that never uses claims.
    fn inline_max_bytes(&self) -> Option<usize> {
        None
    }

    /// Whether the body must be checked in before this delivery: it exceeds [`Sink::inline_max_bytes`], or the message
    /// would exceed the broker's limit.
    fn needs_claim(&self, delivery: &Delivery) -> bool {
        self.inline_max_bytes().is_some_and(|max| delivery.envelope.body.len() > max)
    }

    /// Whether the receiver keeps a hook that it has confirmed. False for `log` and `redis`.
    fn is_durable(&self) -> bool {
        true
    }

    /// The receiver's address, such as `host:port`. It is logged, so it must not contain a secret.
    fn destination(&self) -> Option<&str> {
        None
    }

    /// The limits and retry schedule that dispatch applies to this sink. Read once.
    fn policy(&self) -> SinkPolicy {
        SinkPolicy::default()
    }

    /// The settings of a sink whose consumers poll the node. Dispatch never attempts such a sink. It must have a name, and
    /// the module [`PULL_MODULE`](crate::model::pull::PULL_MODULE).
    fn pulled(&self) -> Option<PullPolicy> {
        None
    }

    /// Whether this result of [`Sink::deliver`] is a throttle: the receiver is up and requests fewer deliveries. A throttle
    /// slows the sink, and does not count as a failure for its circuit breaker.
    fn is_throttle(&self, outcome: &Outcome) -> bool {
        matches!(outcome, Outcome::RetryAfter { .. } | Outcome::Deferred { .. })
    }
}
