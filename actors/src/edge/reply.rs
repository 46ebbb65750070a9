//! Replaces the response to a durable hook by its worker's reply, for a source with `reply`.
//!
//! The wait begins only when the usual response is ready. So a reply cannot precede the ack, and a waiting request holds
//! neither its body nor any capacity of the commit.
//!
//! If the reply does not come, the provider gets the handler's constant reply, if it has one.

use std::pin::Pin;

use super::admit::Admitted;
use super::answer::{Answer, Outgoing};
use super::ingest::Decision;
use super::limited::Unverified;
use crate::canary::REPLY_BEFORE_ACK;
use crate::dispatch::DispatchHandle;
use crate::dispatch::replies::{AttemptNews, PendingReply, ReplyRequest};
use crate::model::envelope::Envelope;
use crate::model::filter::Selection;
use crate::model::handshake::Response;
use crate::model::reply::{REPLY_HEADER, scoped_to_node};
use crate::ports::IngestOutcome;
use crate::sources::Source;
use crate::tallies::Tallies;

/// One request's wait for a reply. The default, for a caller without dispatch, never waits in the queue modes.
#[derive(Default)]
pub(crate) struct ReplyWait<'a> {
    dispatch: Option<&'a DispatchHandle>,
    tallies: Option<&'a Tallies>,
    pending: Option<Box<PendingReply>>,
    constant_reply: Option<Box<Response>>,
    passes_cookies: bool,
    /// The sender of a flagged hook may be anyone, and must not read the reply.
    is_flagged: bool,
    /// The provider gets 502 if the attempt does not start, or ends without a 2xx.
    reports_failure: bool,
}

impl<'a> ReplyWait<'a> {
    pub(crate) fn new(dispatch: &'a DispatchHandle, tallies: &'a Tallies) -> Self {
        Self { dispatch: Some(dispatch), tallies: Some(tallies), ..Self::default() }
    }

    /// Returns the request for the reply to `hook`, if its source has a replying sink and that sink gets the hook.
    pub(super) fn request(
        &mut self,
        admitted: &Admitted,
        hook: &Envelope,
        selection: &Selection,
        flagged: Option<&Unverified>,
    ) -> Option<ReplyRequest> {
        let source = &admitted.source;
        let rule = source.answers.reply.filter(|rule| selection.is_sure_of(rule.sink))?;

        // An interactive hook runs only while its request waits, so it waits even if it is flagged.
        let is_interactive = source.selector().is_interactive(hook);
        self.is_flagged = flagged.is_some();
        if self.is_flagged && !is_interactive {
            return None;
        }

        // The provider may have given up during a restart. An event runs anyway, so its reply keeps every chance.
        let since = if is_interactive { admitted.arrived_at } else { admitted.started };
        let (request, pending) = ReplyRequest::new(hook, since + rule.within, is_interactive);
        self.pending = Some(Box::new(pending));
        self.constant_reply =
            self.tallies.and_then(|it| it.constant_reply(&source.answers, hook)).map(Box::new);
        self.passes_cookies = source.stored_headers.passes_cookies();
        Some(request)
    }

    /// Sends a request to dispatch. It must arrive before the hook is committed.
    pub(super) fn send(&mut self, request: ReplyRequest, source: &Source) {
        self.reports_failure = request.is_interactive && !source.answers.has_response_body;
        if let Some(dispatch) = self.dispatch {
            dispatch.request_reply(request);
        }
    }

    /// Awaits the decision about the hook. The wait continues only if the hook is new and durable: no other is attempted.
    pub(super) async fn decided(
        &mut self,
        deciding: Pin<&mut impl Future<Output = Decision>>,
    ) -> Decision {
        let decision = match &mut self.pending {
            Some(pending) if REPLY_BEFORE_ACK.is_on() => Box::pin(race(pending, deciding)).await,
            Some(_) | None => deciding.await,
        };
        if decision.outcome != IngestOutcome::Committed {
            self.pending = None;
        }

        // The sender of a duplicate needs the reply too, or else it repeats the hook again.
        if !matches!(decision.outcome, IngestOutcome::Committed | IngestOutcome::Duplicate) {
            self.constant_reply = None;
        }
        decision
    }

    /// Returns the worker's reply if it comes in time, 502 if an interactive hook was not handled, and otherwise the
    /// constant reply or `usual`.
    pub(crate) async fn respond(self, usual: Outgoing) -> Outgoing {
        let expected = |usual| match &self.constant_reply {
            Some(reply) => Outgoing { answer: Answer::said(reply), ..usual },
            None => usual,
        };
        let Some(mut pending) = self.pending else { return expected(usual) };
        Box::pin(pending.wait()).await;

        let hook = pending.hook;
        let reply = match Box::pin(pending.take()).await {
            AttemptNews::Replied(reply) if !self.is_flagged => reply,
            AttemptNews::NotHandled if self.reports_failure => {
                return Outgoing { answer: Answer::not_handled(hook), ..usual };
            }
            // The handler is neither slow nor down, and has not given its constant reply.
            AttemptNews::Rejected => return usual,
            AttemptNews::Replied(_) | AttemptNews::NotHandled | AttemptNews::Started => {
                return expected(usual);
            }
        };

        let mut headers = vec![(REPLY_HEADER, hook.to_string())];
        if self.passes_cookies {
            headers
                .extend(reply.cookies.iter().map(|cookie| ("set-cookie", scoped_to_node(cookie))));
        }
        Outgoing { answer: Answer::said(&reply.response), headers, ..usual }
    }
}

/// The broken rule of [`REPLY_BEFORE_ACK`].
async fn race(pending: &mut PendingReply, deciding: impl Future<Output = Decision>) -> Decision {
    let accepted = Decision::new(IngestOutcome::Committed, Answer::accepted(pending.hook));
    tokio::select! {
        biased;
        decision = deciding => decision,
        () = pending.wait() => accepted,
    }
}
