//! An attempt's wait for its message. The sink's timeout measures the broker, not the queues inside the node.
//!
//! A message's timeout starts at the latest of these times: the message was queued, it was passed to the client, the broker
//! responded to a message ahead of it, a pause that the broker requested ended. A broker that is silent therefore fails
//! every waiting message after one timeout, and one that works through a backlog fails none.
//!
//! The caller's deadline still bounds the wait. A message that has spent its time behind others is *deferred*: the attempt
//! ends, and counts neither as a failure nor against `retry.max_attempts`.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};

use super::publisher::PublisherSettings;
use super::{ErrorClass, PublishError, Published};

/// A deferral is returned this long before the caller's deadline, so that the caller's timer does not fire first.
const MARGIN: Duration = Duration::from_millis(50);

/// Responses within this time of each other are remembered as one, up to this number.
const RESOLUTION: Duration = Duration::from_millis(10);
const MAX_RESPONSES: usize = 8_192;

pub(in crate::sinks) fn deferred(reason: &str) -> PublishError {
    PublishError { class: ErrorClass::Deferred, reason: format!("deferred: {reason}") }
}

/// The latest evidence that the broker is working.
#[derive(Default)]
pub(super) struct BrokerProgress {
    /// Both times are ascending. A fast destination on the same connection must not hide the responses of a slow one, so
    /// the latest alone is not enough.
    responses: VecDeque<ResponseTimes>,
    pub(super) paused_until: Option<Instant>,
}

struct ResponseTimes {
    request_at: Instant,
    response_at: Instant,
}

impl BrokerProgress {
    /// Records a response, at `now`, to the request that started at `request_at`.
    pub(super) fn responded(&mut self, request_at: Instant, now: Instant) {
        // This response is newer than those to later requests, and counts for every message that they count for.
        let earlier = self.responses.partition_point(|times| times.request_at < request_at);
        self.responses.truncate(earlier);

        if self.responses.back().is_none_or(|last| now >= last.response_at + RESOLUTION) {
            self.responses.push_back(ResponseTimes { request_at, response_at: now });
        }
        if self.responses.len() > MAX_RESPONSES {
            self.responses.pop_front();
        }
    }

    /// The time of the last response to a request that was sent no later than `sent_at`.
    fn last_response(&self, sent_at: Option<Instant>) -> Option<Instant> {
        let ahead = match sent_at {
            Some(sent_at) => self.responses.partition_point(|times| times.request_at <= sent_at),
            None => self.responses.len(),
        };
        self.responses.get(ahead.checked_sub(1)?).map(|times| times.response_at)
    }
}

pub(super) struct MessageWait<'a> {
    pub(super) settings: &'a PublisherSettings,
    pub(super) progress: &'a watch::Sender<BrokerProgress>,
    pub(super) queued_at: Instant,
    /// Receives the start of the message's request.
    pub(super) sent: oneshot::Receiver<Instant>,
    pub(super) reply: oneshot::Receiver<Published>,
}

impl MessageWait<'_> {
    /// Waits for the message's result, its timeout or its deferral. `deadline` is the caller's.
    pub(super) async fn until(mut self, deadline: Instant) -> Published {
        let PublisherSettings { servers, timeout, .. } = self.settings;
        let deferral = || deferred(&format!("{servers} is working through earlier messages"));

        // A message that is sent after `send_by` might be stored without the time to confirm it, and would then be sent twice.
        let quarter = deadline.saturating_duration_since(self.queued_at) / 4;
        let confirm_by = deadline - MARGIN.min(quarter);
        let send_by = confirm_by - quarter.min(*timeout);

        let mut sent_at = None;
        let mut timeout_start = self.queued_at;
        let mut wake_at = send_by.min(timeout_start + *timeout);
        loop {
            let transient_error = match timeout_at(wake_at, &mut self.reply).await {
                Ok(Ok(Err(error))) if error.class == ErrorClass::Transient => Some(error),
                Ok(Ok(published)) => return published,
                Ok(Err(_dropped)) => {
                    Some(PublishError::transient(format!("the client of {servers} failed")))
                }
                Err(_elapsed) => None,
            };

            // Neither the start of the request nor a response to another wakes this attempt, so read both now.
            sent_at = sent_at.or_else(|| self.sent.try_recv().ok());
            timeout_start = timeout_start.max(self.timeout_start(sent_at));
            let now = Instant::now();

            if let Some(error) = transient_error {
                // A client library has a queue too, and its own time limits include the wait there.
                let has_waited =
                    sent_at.is_some_and(|at| timeout_start.min(now) >= at + *timeout / 2);
                return Err(if has_waited { deferral() } else { error });
            }

            let timeout_end = timeout_start + *timeout;
            if now >= timeout_end {
                let ms = timeout.as_millis();
                let reason = format!("no confirmation from {servers} within {ms} ms");
                return Err(PublishError::transient(reason));
            }

            // Only a message that has spent a quarter of its time behind others is deferred.
            let defer_at = if sent_at.is_some() { confirm_by } else { send_by };
            if now >= defer_at && timeout_start >= self.queued_at + quarter {
                return Err(deferral());
            }

            let upcoming = [send_by, confirm_by].into_iter().filter(|at| *at > now);
            wake_at = upcoming.fold(timeout_end, Instant::min);
        }
    }

    /// Returns the latest of the times that the module's header lists.
    fn timeout_start(&self, sent_at: Option<Instant>) -> Instant {
        let progress = self.progress.borrow();
        // The responses to later requests must not hide one that hangs.
        let times = [sent_at, progress.last_response(sent_at), progress.paused_until];
        times.into_iter().flatten().fold(self.queued_at, Instant::max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_responses_to_later_requests_neither_count_nor_hide_an_earlier_one() {
        let (mut progress, start) = (BrokerProgress::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (request, response) in [(5, 6), (1, 7), (7, 8), (8, 9)] {
            progress.responded(at(request), at(response));
        }
        let last = [Some(at(0)), Some(at(2)), None].map(|sent_at| progress.last_response(sent_at));
        assert_eq!(last, [None, Some(at(7)), Some(at(9))]);
    }
}
