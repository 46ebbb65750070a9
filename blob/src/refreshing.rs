//! Credentials that are refreshed in the background, so that no request waits while the old ones are valid.

use std::sync::Arc;
use std::time::Duration;

use ankusa_core::ports::{BlobError, Clock};
use async_trait::async_trait;
use tokio::time::Instant;

use super::cached::{CacheLookup, Cached, Expiry, Fetched, STORE_CREDENTIALS};

/// The deadline of a background refresh, which can take several requests.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(30);

/// A provider of expiring credentials.
#[async_trait]
pub trait Provider<T>: Send + Sync {
    /// # Errors
    /// `transport` if a retry may succeed.
    async fn fetch(&self, clock: &dyn Clock, deadline: Instant) -> Result<Fetched<T>, BlobError>;

    fn expiry(&self) -> Expiry {
        Expiry::Strict
    }

    /// Names the credentials in the log.
    fn subject(&self) -> &'static str {
        STORE_CREDENTIALS
    }
}

/// The current credentials of one provider.
pub struct Refreshing<T>(Arc<CachedProvider<T>>);

/// The state that is shared with the task of a background refresh.
struct CachedProvider<T> {
    provider: Box<dyn Provider<T>>,
    cached: Cached<T>,
    clock: Arc<dyn Clock>,
}

impl<T: Clone + Send + Sync + 'static> Refreshing<T> {
    /// Refreshes begin `early` before the expiry.
    pub fn new(
        provider: impl Provider<T> + 'static,
        early: Duration,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        Self(Arc::new(CachedProvider {
            cached: Cached::new(early, provider.expiry()),
            provider: Box::new(provider),
            clock: Arc::clone(clock),
        }))
    }

    /// Returns valid credentials, and waits for the provider only if there are none.
    ///
    /// # Errors
    /// The provider's.
    pub async fn get(&self, deadline: Instant) -> Result<T, BlobError> {
        let CachedProvider { provider, cached, clock } = &*self.0;
        match cached.lookup(clock.now_ms()) {
            CacheLookup::Fresh(value) => Ok(value),
            CacheLookup::Missing => cached.get(&**clock, provider.fetch(&**clock, deadline)).await,
            CacheLookup::Due(value) => {
                self.refresh_in_background();
                Ok(value)
            }
        }
    }

    fn refresh_in_background(&self) {
        let shared = Arc::clone(&self.0);
        tokio::spawn(async move {
            let clock = &*shared.clock;
            let fetch = shared.provider.fetch(clock, Instant::now() + REFRESH_TIMEOUT);
            shared.cached.refresh(clock, fetch, shared.provider.subject()).await;
        });
    }

    /// Drops credentials that the store rejected. The next request fetches new ones.
    pub(crate) async fn forget(&self) {
        self.0.cached.forget().await;
    }

    /// Drops the current credentials if they are the rejected ones.
    pub fn forget_if(&self, is_rejected: impl FnOnce(&T) -> bool) {
        self.0.cached.forget_if(is_rejected);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::atomic::{AtomicU64, Ordering};

    use tokio::sync::{Mutex, mpsc};
    use tokio::time::{sleep, timeout};

    use super::*;

    struct At(AtomicU64);

    impl Clock for At {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::SeqCst)
        }
    }

    type Response = Result<Fetched<&'static str>, BlobError>;

    /// A provider that waits until the test sends a response.
    #[async_trait]
    impl Provider<&'static str> for Mutex<mpsc::UnboundedReceiver<Response>> {
        async fn fetch(&self, _: &dyn Clock, _: Instant) -> Response {
            self.lock().await.recv().await.unwrap()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_request_waits_for_a_refresh_and_a_failed_refresh_is_followed_by_a_pause() {
        let (respond, responses) = mpsc::unbounded_channel();
        let at = Arc::new(At(AtomicU64::new(0)));
        let clock: Arc<dyn Clock> = Arc::clone(&at) as _;
        let keys = Refreshing::new(Mutex::new(responses), Duration::from_secs(200), &clock);
        let send = |value, end_s: u64| {
            respond.send(Ok(Fetched { value, expires_at_ms: Some(end_s * 1_000) })).unwrap();
        };
        // With paused time, a timeout fires only if the call cannot make progress.
        let get_at = async |now_s: u64| {
            at.0.store(now_s * 1_000, Ordering::SeqCst);
            let value = timeout(REFRESH_TIMEOUT, keys.get(Instant::now())).await;
            sleep(Duration::from_secs(1)).await;
            value.ok().map(Result::unwrap)
        };
        send("old", 1_000);
        assert_eq!(get_at(0).await, Some("old"));
        assert_eq!(get_at(800).await, Some("old"), "the provider is silent");
        assert_eq!(get_at(820).await, Some("old"), "the provider is still silent");

        respond.send(Err(BlobError::Transport("down".to_owned()))).unwrap();
        send("new", 2_000);
        sleep(Duration::from_secs(1)).await;
        for now_s in [821, 829, 830] {
            assert_eq!(get_at(now_s).await, Some("old"), "{now_s}");
        }
        assert_eq!(get_at(830).await, Some("new"));
        assert_eq!(get_at(1_995).await, None, "credentials about to expire are not used");
    }
}
