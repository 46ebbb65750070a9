//! The request activity of one connection, which determines whether it is idle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use ankusa_actors::model::units::millis;
use futures_util::FutureExt;
use hyper::Response;
use hyper::header::{CONNECTION, HeaderValue};
use tokio::time::{Instant, sleep};

/// Shared by a connection, which records its requests, and its listener, which looks for idle connections.
pub(super) struct ConnectionActivity {
    opened_at: Instant,
    is_used: AtomicBool,
    /// The listener is stopping, and the next response closes the connection.
    expects_last_request: AtomicBool,
    in_progress: AtomicUsize,
    /// Time at which the last request ended, in milliseconds after `opened_at`.
    last_ended_ms: AtomicU64,
}

impl ConnectionActivity {
    pub(super) fn new() -> Self {
        Self {
            opened_at: Instant::now(),
            is_used: AtomicBool::new(false),
            expects_last_request: AtomicBool::new(false),
            in_progress: AtomicUsize::new(0),
            last_ended_ms: AtomicU64::new(0),
        }
    }

    fn age_ms(&self, now: Instant) -> u64 {
        millis(now.duration_since(self.opened_at))
    }

    pub(super) fn age(&self, now: Instant) -> Duration {
        now.duration_since(self.opened_at)
    }

    /// Whether a request has ever begun.
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    pub(super) fn expect_last_request(&self) {
        self.expects_last_request.store(true, Ordering::Relaxed);
    }

    pub(super) fn expects_last_request(&self) -> bool {
        self.expects_last_request.load(Ordering::Relaxed)
    }

    /// Returns the time since the last request or the connect, or `None` during a request.
    pub(super) fn idle_for(&self, now: Instant) -> Option<Duration> {
        if self.in_progress.load(Ordering::Acquire) > 0 {
            return None;
        }
        let last_ended_ms = self.last_ended_ms.load(Ordering::Relaxed);
        Some(Duration::from_millis(self.age_ms(now).saturating_sub(last_ended_ms)))
    }

    /// Completes once no request has been in progress for `limit`.
    pub(super) async fn idle(&self, limit: Duration) {
        loop {
            let left = limit.saturating_sub(self.idle_for(Instant::now()).unwrap_or_default());
            if left.is_zero() {
                return;
            }
            sleep(left).await;
        }
    }
}

/// Marks one request as in progress, until it ends.
pub(super) struct ActiveRequest(Arc<ConnectionActivity>);

impl ActiveRequest {
    pub(super) fn begin(activity: &Arc<ConnectionActivity>) -> Self {
        activity.is_used.store(true, Ordering::Relaxed);
        activity.in_progress.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(activity))
    }

    /// Ends the request when `response` completes. An `async fn` would hold `response` twice, and hyper copies the result for
    /// every request.
    pub(super) fn until<F: Future>(self, response: F) -> impl Future<Output = F::Output> {
        response.inspect(move |_| drop(self))
    }

    /// Like [`Self::until`], for HTTP/1, where the last response announces the close.
    pub(super) fn until_closing<B, E>(
        self,
        response: impl Future<Output = Result<Response<B>, E>>,
    ) -> impl Future<Output = Result<Response<B>, E>> {
        response.map(move |mut result| {
            // The request ends with this block.
            let request = self;
            if request.0.expects_last_request()
                && let Ok(response) = &mut result
            {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            result
        })
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let activity = &self.0;
        activity.last_ended_ms.store(activity.age_ms(Instant::now()), Ordering::Relaxed);
        activity.in_progress.fetch_sub(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_holds_its_response_once() {
        let response = std::future::ready([0_u8; 4_096]);
        let call = ActiveRequest::begin(&Arc::new(ConnectionActivity::new())).until(response);
        assert!(size_of_val(&call) < 2 * 4_096);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_idle_once_it_has_had_no_request_for_the_limit() {
        let activity = Arc::new(ConnectionActivity::new());
        let limit = Duration::from_secs(10);
        let tracked = Arc::clone(&activity);
        tokio::spawn(async move {
            sleep(Duration::from_secs(4)).await;
            ActiveRequest::begin(&tracked).until(sleep(Duration::from_secs(60))).await;
            drop(ActiveRequest::begin(&tracked));
        });
        let since = Instant::now();
        activity.idle(limit).await;
        assert_eq!(since.elapsed().as_secs(), 74);
    }
}
