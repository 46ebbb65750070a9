//! The request activity of one connection, which determines whether it is idle.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use hyper::Response;
use hyper::header::{CONNECTION, HeaderValue};
use tokio::time::{Instant, sleep};

use ankusa_actors::model::units::millis;

pub(super) struct Calls {
    since: Instant,
    is_used: AtomicBool,
    /// The listener is stopping, and the next response closes the connection.
    is_last: AtomicBool,
    in_progress: AtomicUsize,
    /// Time at which the last request ended, in milliseconds after `since`.
    last_ms: AtomicU64,
}

impl Calls {
    pub(super) fn new() -> Self {
        Self {
            since: Instant::now(),
            is_used: AtomicBool::new(false),
            is_last: AtomicBool::new(false),
            in_progress: AtomicUsize::new(0),
            last_ms: AtomicU64::new(0),
        }
    }

    fn ms_at(&self, now: Instant) -> u64 {
        millis(now.duration_since(self.since))
    }

    pub(super) fn age(&self, now: Instant) -> Duration {
        now.duration_since(self.since)
    }

    /// Whether a request has ever begun.
    pub(super) fn is_used(&self) -> bool {
        self.is_used.load(Ordering::Relaxed)
    }

    pub(super) fn expect_last(&self) {
        self.is_last.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_last(&self) -> bool {
        self.is_last.load(Ordering::Relaxed)
    }

    /// Returns the time since the last request or the connect, or `None` during a request.
    pub(super) fn idle_for(&self, now: Instant) -> Option<Duration> {
        (self.in_progress.load(Ordering::Acquire) == 0).then(|| {
            let last_ms = self.last_ms.load(Ordering::Relaxed);
            Duration::from_millis(self.ms_at(now).saturating_sub(last_ms))
        })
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

/// Marks one request as in progress, until it gets its response or is reset.
pub(super) struct Call(Arc<Calls>);

impl Call {
    pub(super) fn begin(calls: &Arc<Calls>) -> Self {
        calls.is_used.store(true, Ordering::Relaxed);
        calls.in_progress.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(calls))
    }

    /// Ends the call when `response` completes. An `async fn` would hold `response` twice, and hyper copies the result for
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
            let call = self;
            if let (Ok(response), true) = (&mut result, call.0.is_last()) {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            result
        })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        let calls = &self.0;
        calls.last_ms.store(calls.ms_at(Instant::now()), Ordering::Relaxed);
        calls.in_progress.fetch_sub(1, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_holds_its_response_once() {
        let response = std::future::ready([0_u8; 4_096]);
        let call = Call::begin(&Arc::new(Calls::new())).until(response);
        assert!(size_of_val(&call) < 2 * 4_096);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_is_idle_once_it_has_had_no_request_for_the_limit() {
        let calls = Arc::new(Calls::new());
        let limit = Duration::from_secs(10);
        let tracked = Arc::clone(&calls);
        tokio::spawn(async move {
            sleep(Duration::from_secs(4)).await;
            Call::begin(&tracked).until(sleep(Duration::from_secs(60))).await;
            drop(Call::begin(&tracked));
        });
        let since = Instant::now();
        calls.idle(limit).await;
        assert_eq!(since.elapsed().as_secs(), 74);
    }
}
