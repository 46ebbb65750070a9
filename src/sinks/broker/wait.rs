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

use super::publisher::Settings;
use super::{ErrorClass, PublishError, Published};

/// The start of a deferral's reason.
pub(super) const DEFERRED: &str = "deferred: ";

/// A deferral is returned this long before the caller's deadline, so that the caller's timer does not fire first.
const MARGIN: Duration = Duration::from_millis(50);

/// Responses within this time of each other are remembered as one, up to this number.
const RESOLUTION: Duration = Duration::from_millis(10);
const MAX_RESPONSES: usize = 8_192;

pub(in crate::sinks) fn deferred(reason: &str) -> PublishError {
    PublishError::throttled(format!("{DEFERRED}{reason}"))
}

/// The latest evidence that the broker is working.
#[derive(Default)]
pub(super) struct Progress {
    /// The start of a request and the time of its response, both ascending. A fast destination on the same connection must
    /// not hide the responses of a slow one, so the latest alone is not enough.
    responses: VecDeque<(Instant, Instant)>,
    pub(super) paused_until: Option<Instant>,
}

impl Progress {
    pub(super) fn responded(&mut self, request_at: Instant, now: Instant) {
        self.responses.truncate(self.responses.partition_point(|(at, _)| *at < request_at));
        if self.responses.back().is_none_or(|(_, at)| now >= *at + RESOLUTION) {
            self.responses.push_back((request_at, now));
        }
        if self.responses.len() > MAX_RESPONSES {
            self.responses.pop_front();
        }
    }

    /// The time of the last response to a request that was sent no later than `sent_at`.
    fn last_response(&self, sent_at: Option<Instant>) -> Option<Instant> {
        let ahead =
            self.responses.partition_point(|(at, _)| sent_at.is_none_or(|sent| *at <= sent));
        self.responses.get(ahead.checked_sub(1)?).map(|(_, at)| *at)
    }
}

pub(super) struct Wait<'a> {
    pub(super) settings: &'a Settings,
    pub(super) progress: &'a watch::Sender<Progress>,
    pub(super) queued_at: Instant,
    /// Receives the start of the message's request.
    pub(super) sent: oneshot::Receiver<Instant>,
    pub(super) reply: oneshot::Receiver<Published>,
}

impl Wait<'_> {
    pub(super) async fn until(mut self, deadline: Instant) -> Published {
        let Settings { servers, timeout, .. } = self.settings;
        let quarter = deadline.saturating_duration_since(self.queued_at) / 4;
        let end = deadline - MARGIN.min(quarter);
        // A message that is sent later might be stored without the time to confirm it, and would then be sent twice.
        let send_by = end - quarter.min(*timeout);
        let waited = || deferred(&format!("{servers} is working through earlier messages"));
        let (mut starts_at, mut sent_at) = (self.queued_at, None);
        let mut wake_at = send_by.min(starts_at + *timeout);
        loop {
            let reply = timeout_at(wake_at, &mut self.reply).await.map(|reply| {
                let failed = || PublishError::transient(format!("the client of {servers} failed"));
                reply.unwrap_or_else(|_dropped| Err(failed()))
            });
            let failure = match reply {
                Ok(Err(error)) if error.class == ErrorClass::Transient => Some(error),
                Ok(published) => return published,
                Err(_elapsed) => None,
            };
            sent_at = sent_at.or_else(|| self.sent.try_recv().ok());
            starts_at = starts_at.max(self.timeout_start(sent_at));
            let now = Instant::now();
            if let Some(error) = failure {
                // A client library has a queue too, and its own time limits include the wait there.
                let has_waited = sent_at.is_some_and(|at| starts_at.min(now) >= at + *timeout / 2);
                return Err(if has_waited { waited() } else { error });
            }
            wake_at = starts_at + *timeout;
            if now >= wake_at {
                let ms = timeout.as_millis();
                let reason = format!("no confirmation from {servers} within {ms} ms");
                return Err(PublishError::transient(reason));
            }
            let defer_at = if sent_at.is_some() { end } else { send_by };
            if now >= defer_at && starts_at >= self.queued_at + quarter {
                return Err(waited());
            }
            wake_at = [send_by, end].into_iter().filter(|at| *at > now).fold(wake_at, Instant::min);
        }
    }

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
        let (mut progress, start) = (Progress::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        for (request, response) in [(5, 6), (1, 7), (7, 8), (8, 9)] {
            progress.responded(at(request), at(response));
        }
        let last = [Some(at(0)), Some(at(2)), None].map(|sent_at| progress.last_response(sent_at));
        assert_eq!(last, [None, Some(at(7)), Some(at(9))]);
    }
}
