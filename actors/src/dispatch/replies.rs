//! Passes a worker's reply to the request that brought its hook.
//!
//! The edge sends a [`ReplyRequest`] before it commits the hook, so the request is known when the attempt starts. Dispatch
//! claims and attempts the hook like any other. Dropping the request ends the wait, so a crash leaves nothing waiting.
//!
//! The channel of a request also decides the race between the end of its wait and the start of the attempt. Either the request
//! reads [`AttemptNews::Started`], or sending that fails and an interactive hook does not start.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, timeout_at};

use super::canary;
use crate::model::envelope::Envelope;
use crate::model::ids::HookId;
use crate::model::reply::{DropCause, ReplyContent, ReplyOutcome, WorkerReply};
use crate::model::units::DAY_MS;

/// The most requests that wait for a reply on one node.
pub(crate) const MAX_WAITING: usize = 1_024;

/// One source may have one part in this many of the waiting requests.
const SOURCE_PART: usize = 4;

/// This many dropped replies are a warning, if each comes within a day of the last.
const DROPPED_FOR_WARNING: u32 = 3;

/// This many replies in a row that are passed on reset that count.
const PASSED_FOR_RESET: u32 = 10;

/// The bodies with which frameworks only acknowledge a hook. A provider does not miss them.
/// White space and case are ignored.
const ACKNOWLEDGEMENTS: [&str; 9] = [
    "",
    "ok",
    "{}",
    r#"{"ok":true}"#,
    r#"{"received":true}"#,
    r#"{"status":"ok"}"#,
    r#"{"success":true}"#,
    "<response/>",
    "<response></response>",
];

/// What a request knows about the attempt of its hook.
#[derive(Debug)]
pub(crate) enum AttemptNews {
    /// The attempt has not started, or has ended without a 2xx.
    NotHandled,
    /// The handler has rejected an event with a 4xx.
    Rejected,
    /// The attempt is running, or has got a 2xx without a reply to pass on.
    Started,
    Replied(ReplyContent),
}

/// The sending half of one request's wait.
#[derive(Debug)]
pub(crate) struct ReplyRequest {
    source_id: String,
    hook: HookId,
    pub(crate) until: Instant,
    pub(crate) is_interactive: bool,
    port: mpsc::Sender<AttemptNews>,
}

/// The half that the request keeps.
#[derive(Debug)]
pub(crate) struct PendingReply {
    pub(crate) hook: HookId,
    until: Instant,
    port: mpsc::Receiver<AttemptNews>,
    latest: AttemptNews,
}

impl ReplyRequest {
    pub(crate) fn new(
        hook: &Envelope,
        until: Instant,
        is_interactive: bool,
    ) -> (Self, PendingReply) {
        // One message for the start of the attempt, and one for its end.
        let (sender, receiver) = mpsc::channel(2);
        let source_id = hook.source_id.clone();
        let request = Self { source_id, hook: hook.id, until, is_interactive, port: sender };
        (
            request,
            PendingReply { hook: hook.id, until, port: receiver, latest: AttemptNews::NotHandled },
        )
    }
}

impl PendingReply {
    /// Waits until the reply has come, can no longer come, or is late. It can be cancelled.
    pub(crate) async fn wait(&mut self) {
        while !matches!(self.latest, AttemptNews::Replied(_))
            && let Ok(Some(news)) = timeout_at(self.until, self.port.recv()).await
        {
            self.latest = news;
        }
    }

    /// Ends the wait. Closing comes first, so that a message counts as sent only if it is read here.
    pub(crate) async fn take(mut self) -> AttemptNews {
        self.port.close();
        while let Some(news) = self.port.recv().await {
            self.latest = news;
        }
        self.latest
    }
}

/// The fate of one reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyReport {
    pub(crate) outcome: ReplyOutcome,
    /// The reply is one of [`ACKNOWLEDGEMENTS`], or the handler's constant one.
    is_empty: bool,
    has_cookies: bool,
}

impl ReplyReport {
    /// Whether a provider would miss this reply.
    pub(crate) const fn has_content(self) -> bool {
        !self.is_empty || self.has_cookies
    }

    /// Records whether the reply is the handler's constant one, which the edge has sent if this one came late.
    pub(crate) const fn with_constant(self, is_constant: bool) -> Self {
        Self { is_empty: self.is_empty || is_constant, ..self }
    }

    /// Passes `reply` to `request`, if there is one and it still waits.
    pub(crate) fn of_passing(reply: WorkerReply, request: Option<&ReplyRequest>) -> Self {
        let is_empty =
            reply.as_ref().is_ok_and(|content| is_acknowledgement(&content.response.body));
        let has_cookies = reply.as_ref().is_ok_and(|content| !content.cookies.is_empty());
        let passed = reply.and_then(|content| {
            let port = &request.ok_or(DropCause::Late)?.port;
            port.try_send(AttemptNews::Replied(content)).map_err(|_closed| DropCause::Late)
        });
        let outcome = passed.map_or_else(ReplyOutcome::Dropped, |()| ReplyOutcome::PassedOn);
        Self { outcome, is_empty, has_cookies }
    }
}

fn is_acknowledgement(body: &[u8]) -> bool {
    let declaration = body.strip_prefix(b"<?xml");
    let after_declaration =
        declaration.and_then(|rest| rest.splitn(2, |byte| *byte == b'>').nth(1));
    let content =
        after_declaration.unwrap_or(body).iter().filter(|byte| !byte.is_ascii_whitespace());
    let content = content.map(u8::to_ascii_lowercase);
    ACKNOWLEDGEMENTS.iter().any(|known| content.clone().eq(known.bytes()))
}

/// The replies that one sink has lost lately.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct DroppedReplies {
    pub(crate) count: u32,
    /// The time of the last lost reply with cookies. One is a warning, because its conversation continues from an old state.
    cookies_lost_ms: Option<u64>,
    last: Option<(u64, DropCause)>,
    passed_in_a_row: u32,
}

impl DroppedReplies {
    pub(crate) fn record(&mut self, report: ReplyReport, at_ms: u64) {
        if !report.has_content() {
            return;
        }
        match report.outcome {
            // The replies to other conversations do not repair that one.
            ReplyOutcome::PassedOn if self.has_lost_cookies(at_ms) => {}
            ReplyOutcome::PassedOn if self.passed_in_a_row + 1 < PASSED_FOR_RESET => {
                self.passed_in_a_row += 1;
            }
            ReplyOutcome::PassedOn => *self = Self::default(),
            ReplyOutcome::Dropped(cause) => {
                let earlier =
                    if self.recent_cause(at_ms).is_some() { *self } else { Self::default() };
                *self = Self {
                    count: earlier.count.saturating_add(1),
                    cookies_lost_ms: if report.has_cookies {
                        Some(at_ms)
                    } else {
                        earlier.cookies_lost_ms
                    },
                    last: Some((at_ms, cause)),
                    passed_in_a_row: 0,
                };
            }
        }
    }

    /// Returns the cause of the last loss, if replies keep getting lost.
    pub(crate) fn lasting_cause(&self, now_ms: u64) -> Option<DropCause> {
        self.recent_cause(now_ms)
            .filter(|_| self.count >= DROPPED_FOR_WARNING || self.has_lost_cookies(now_ms))
    }

    pub(crate) fn has_lost_cookies(&self, now_ms: u64) -> bool {
        self.cookies_lost_ms.is_some_and(|at_ms| now_ms.abs_diff(at_ms) < DAY_MS)
    }

    fn recent_cause(&self, now_ms: u64) -> Option<DropCause> {
        let (at_ms, cause) = self.last?;
        (now_ms.abs_diff(at_ms) < DAY_MS).then_some(cause)
    }
}

struct Waiter {
    request: Arc<ReplyRequest>,
    is_attempted: bool,
}

impl Waiter {
    /// A request keeps its channel open for as long as its commit takes, which can be after `until`.
    fn awaits_start(&self) -> bool {
        !self.is_attempted && !self.request.port.is_closed() && Instant::now() <= self.request.until
    }
}

/// The requests that wait for a reply.
pub(crate) struct WaitingRequests {
    inbox: broadcast::Receiver<Arc<ReplyRequest>>,
    /// It includes requests that have ended unnoticed.
    by_source: BTreeMap<String, BTreeMap<HookId, Waiter>>,
    max_count: usize,
}

impl WaitingRequests {
    pub(crate) fn new(inbox: broadcast::Receiver<Arc<ReplyRequest>>, max_count: usize) -> Self {
        Self { inbox, by_source: BTreeMap::new(), max_count }
    }

    /// Reads every waiting message.
    fn receive(&mut self) {
        loop {
            match self.inbox.try_recv() {
                Ok(request) => self.add(request),
                // The channel has dropped its oldest requests, which has ended their waits.
                Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => return,
            }
        }
    }

    /// Drops a request that exceeds a limit.
    fn add(&mut self, request: Arc<ReplyRequest>) {
        if self.is_full(&request.source_id) {
            self.drop_ended();
        }
        if !self.is_full(&request.source_id) {
            let waiters = self.by_source.entry(request.source_id.clone()).or_default();
            waiters.insert(request.hook, Waiter { request, is_attempted: false });
        }
    }

    fn is_full(&self, source_id: &str) -> bool {
        let of_source = self.by_source.get(source_id).map_or(0, BTreeMap::len);
        let of_node: usize = self.by_source.values().map(BTreeMap::len).sum();
        of_source >= self.max_count.div_ceil(SOURCE_PART) || of_node >= self.max_count
    }

    /// Returns the end of the wait, if the request that brought this hook waits for the start of its attempt.
    pub(crate) fn waits_until(&mut self, hook: &Envelope) -> Option<Instant> {
        let waiter = self.waiter(hook).filter(|waiter| waiter.awaits_start())?;
        Some(waiter.request.until)
    }

    /// Records that the hook's attempt has started. Returns the end of the wait, if a request is waiting.
    pub(crate) fn begin(&mut self, hook: &Envelope) -> Option<Instant> {
        let waiter = self.waiter(hook).filter(|waiter| waiter.awaits_start())?;
        waiter.request.port.try_send(AttemptNews::Started).ok()?;
        waiter.is_attempted = true;
        Some(waiter.request.until)
    }

    /// Records that the hook's attempt has ended without a 2xx.
    pub(crate) fn report_not_handled(&mut self, hook: &Envelope) {
        if let Some(waiter) = self.waiter(hook) {
            let _ = waiter.request.port.try_send(AttemptNews::NotHandled);
        }
    }

    /// Records that the handler has rejected the hook.
    pub(crate) fn report_rejected(&mut self, hook: &Envelope) {
        if let Some(waiter) = self.waiter(hook) {
            let _ = waiter.request.port.try_send(AttemptNews::Rejected);
        }
    }

    fn waiter(&mut self, hook: &Envelope) -> Option<&mut Waiter> {
        self.receive();
        self.by_source.get_mut(&hook.source_id)?.get_mut(&hook.id)
    }

    /// Ends the wait of a hook whose attempt has ended. `reply` is `None` after a failure.
    pub(crate) fn end(
        &mut self,
        hook: &Envelope,
        reply: Option<WorkerReply>,
    ) -> Option<ReplyReport> {
        let waiter = self.by_source.get_mut(&hook.source_id).and_then(|waiters| {
            if canary::REPLY_TO_OTHER.is_on() {
                return waiters.pop_first().map(|(_, oldest)| oldest);
            }
            waiters.remove(&hook.id)
        });
        let request = waiter.as_ref().map(|waiter| &*waiter.request);
        Some(ReplyReport::of_passing(reply?, request))
    }

    /// Ends the waits of each source that fails `can_reply`, except those whose attempts are running.
    pub(crate) fn release_unless(&mut self, can_reply: impl Fn(&str) -> bool) {
        self.receive();
        for (source_id, waiters) in &mut self.by_source {
            if !can_reply(source_id) {
                waiters.retain(|_, waiter| waiter.is_attempted);
            }
        }
    }

    /// Ends the waits of the events that have not started, for each source that `is_held` by a circuit breaker or a stop.
    pub(crate) fn release_events(&mut self, is_held: impl Fn(&str) -> bool) {
        self.receive();
        for (source_id, waiters) in &mut self.by_source {
            if is_held(source_id) {
                waiters.retain(|_, waiter| waiter.is_attempted || waiter.request.is_interactive);
            }
        }
    }

    /// Forgets the requests that no longer wait.
    pub(crate) fn drop_ended(&mut self) {
        self.by_source.retain(|_, waiters| {
            waiters.retain(|_, waiter| !waiter.request.port.is_closed());
            !waiters.is_empty()
        });
    }
}

#[cfg(test)]
#[test]
fn empty_twiml_is_an_acknowledgement_and_a_message_is_not() {
    let declaration = r#"<?xml version="1.0" encoding="UTF-8"?>"#;
    assert!(is_acknowledgement(format!("{declaration}<Response/>").as_bytes()));
    assert!(!is_acknowledgement(format!("{declaration}<Response><Hangup/></Response>").as_bytes()));
    assert!(is_acknowledgement(b"{\"status\": \"OK\"}\n"));
}

#[cfg(test)]
#[test]
fn one_late_reply_is_a_warning_for_a_day_if_it_sets_a_cookie() {
    use crate::model::handshake::Response;

    for (cookies, expected) in [(vec![], None), (vec!["cart=".to_owned()], Some(DropCause::Late))] {
        let response =
            Response { status: 200, content_type: "text/xml".into(), body: "<Response/>".into() };
        let mut dropped = DroppedReplies::default();
        dropped.record(ReplyReport::of_passing(Ok(ReplyContent { response, cookies }), None), 0);
        for _ in 0..PASSED_FOR_RESET {
            dropped.record(
                ReplyReport { outcome: ReplyOutcome::PassedOn, is_empty: false, has_cookies: true },
                0,
            );
        }

        // A late reply without cookies does not extend the day.
        let outcome = ReplyOutcome::Dropped(DropCause::Late);
        dropped.record(ReplyReport { outcome, is_empty: false, has_cookies: false }, 1);
        assert_eq!([1, DAY_MS].map(|now_ms| dropped.lasting_cause(now_ms)), [expected, None]);
    }
}
