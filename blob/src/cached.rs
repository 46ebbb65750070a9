//! A cache for one set of expiring credentials.

use std::sync::Mutex;
use std::time::Duration;

use ankusa_core::model::units::millis;
use ankusa_core::ports::lock;
use ankusa_core::ports::{BlobError, Clock};

/// A fetched value and its expiry in milliseconds since the Unix epoch; `None` if it never expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched<T> {
    pub value: T,
    pub expires_at_ms: Option<u64>,
}

/// The refresh window is divided into this many steps. Refreshes are at least one step apart, and the value is not used
/// in the last step, when it could expire on the way to the store.
const REFRESH_STEPS: u64 = 20;

/// The name of an object store's credentials in the log.
pub(crate) const STORE_CREDENTIALS: &str = "object store credentials";

/// One value that is fetched when it is needed.
pub struct Cached<T> {
    /// Never locked across an await.
    entry: Mutex<Option<CacheEntry<T>>>,
    /// Locked during a fetch.
    fetching: tokio::sync::Mutex<()>,
    /// The length of the refresh window, which ends at the expiry.
    early_ms: u64,
    expiry: Expiry,
}

/// The meaning of a value's stated expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    Strict,
    /// While its issuer is down, the value may stay valid. It is then used until it is rejected.
    Extensible,
}

struct CacheEntry<T> {
    fetched: Fetched<T>,
    last_attempt_ms: u64,
    /// The issuer has failed to replace the value in time, and its expiry is extensible.
    is_extended: bool,
}

pub(crate) enum CacheLookup<T> {
    /// The value is valid, and the caller should not refresh it.
    Fresh(T),
    /// The value is valid, and the caller should refresh it.
    Due(T),
    /// There is no value, or it is too close to its expiry to be used.
    Missing,
}

impl<T: Clone + Send> Cached<T> {
    /// Refreshes begin `early` before the expiry.
    pub fn new(early: Duration, expiry: Expiry) -> Self {
        let early_ms = millis(early);
        Self { entry: Mutex::new(None), fetching: tokio::sync::Mutex::new(()), early_ms, expiry }
    }

    /// Returns the value. If there is no valid one, concurrent callers wait for one fetch. If it expires soon, one
    /// caller refreshes it while the others use the old value.
    ///
    /// # Errors
    /// The fetch failed and there is no valid value.
    pub async fn get(
        &self,
        clock: &dyn Clock,
        fetch: impl Future<Output = Result<Fetched<T>, BlobError>> + Send,
    ) -> Result<T, BlobError> {
        match self.lookup(clock.now_ms()) {
            CacheLookup::Fresh(value) => return Ok(value),
            CacheLookup::Due(value) => {
                return Ok(self.refresh(clock, fetch, STORE_CREDENTIALS).await.unwrap_or(value));
            }
            CacheLookup::Missing => {}
        }

        // Another caller may have fetched a value while this one waited for the lock.
        let _fetching = self.fetching.lock().await;
        match self.lookup(clock.now_ms()) {
            CacheLookup::Fresh(value) | CacheLookup::Due(value) => Ok(value),
            CacheLookup::Missing => match fetch.await {
                Ok(fetched) => Ok(self.store(fetched, clock)),
                Err(error) => self.extend(clock).ok_or(error),
            },
        }
    }

    /// Drops a value that the store rejected. Returns whether there was one.
    pub(crate) async fn forget(&self) -> bool {
        lock(&self.entry).take().is_some()
    }

    pub(crate) fn forget_if(&self, is_rejected: impl FnOnce(&T) -> bool) {
        lock(&self.entry).take_if(|entry| is_rejected(&entry.fetched.value));
    }

    /// Returns `Due` at most once per step.
    pub(crate) fn lookup(&self, now_ms: u64) -> CacheLookup<T> {
        let mut entry = lock(&self.entry);
        let Some(CacheEntry { fetched, last_attempt_ms, is_extended }) = &mut *entry else {
            return CacheLookup::Missing;
        };

        let left_ms = fetched.expires_at_ms.map_or(u64::MAX, |end| end.saturating_sub(now_ms));
        let step_ms = self.early_ms / REFRESH_STEPS;
        if left_ms <= step_ms && !*is_extended {
            return CacheLookup::Missing;
        }

        let is_in_refresh_window = left_ms <= self.early_ms;
        let was_just_attempted = now_ms.abs_diff(*last_attempt_ms) < step_ms;
        if !is_in_refresh_window || was_just_attempted {
            return CacheLookup::Fresh(fetched.value.clone());
        }

        *last_attempt_ms = now_ms;
        CacheLookup::Due(fetched.value.clone())
    }

    /// Replaces a value that is still valid, unless a fetch is in progress. A failure is logged.
    pub(crate) async fn refresh(
        &self,
        clock: &dyn Clock,
        fetch: impl Future<Output = Result<Fetched<T>, BlobError>> + Send,
        subject: &str,
    ) -> Option<T> {
        let _fetching = self.fetching.try_lock().ok()?;
        match fetch.await {
            Ok(fetched) => Some(self.store(fetched, clock)),
            Err(error) => {
                tracing::warn!(%error, "cannot refresh {subject}; using the current ones while they are valid");
                self.extend(clock)
            }
        }
    }

    /// Keeps the value beyond its expiry, if that is extensible. Later fetches are refreshes, which delay no other caller.
    fn extend(&self, clock: &dyn Clock) -> Option<T> {
        let mut entry = lock(&self.entry);
        let entry = entry.as_mut().filter(|_| self.expiry == Expiry::Extensible)?;
        entry.is_extended = true;
        entry.last_attempt_ms = clock.now_ms();
        Some(entry.fetched.value.clone())
    }

    fn store(&self, fetched: Fetched<T>, clock: &dyn Clock) -> T {
        let value = fetched.value.clone();
        let now_ms = clock.now_ms();

        // An issuer that cannot renew a value serves the old one.
        let is_old = fetched.expires_at_ms.is_some_and(|end_ms| end_ms <= now_ms);
        let is_extended = is_old && self.expiry == Expiry::Extensible;
        *lock(&self.entry) = Some(CacheEntry { fetched, last_attempt_ms: now_ms, is_extended });
        value
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    struct At(AtomicU64);

    impl Clock for At {
        fn now_ms(&self) -> u64 {
            self.0.load(Ordering::SeqCst)
        }
    }

    async fn fetched(value: &'static str, end: u64) -> Result<Fetched<&'static str>, BlobError> {
        Ok(Fetched { value, expires_at_ms: Some(end) })
    }

    async fn fails() -> Result<Fetched<&'static str>, BlobError> {
        Err(BlobError::Transport("nobody there".into()))
    }

    #[tokio::test]
    async fn a_value_is_kept_until_shortly_before_its_end_and_used_until_its_end() {
        let clock = At(AtomicU64::new(0));
        let cached = Cached::new(Duration::from_millis(10), Expiry::Strict);
        assert_eq!(cached.get(&clock, fails()).await.unwrap_err().as_str(), "transport");
        assert_eq!(cached.get(&clock, fetched("a", 100)).await, Ok("a"));
        clock.0.store(89, Ordering::SeqCst);
        assert_eq!(cached.get(&clock, fetched("b", 200)).await, Ok("a"));
        clock.0.store(90, Ordering::SeqCst);
        assert_eq!(cached.get(&clock, fails()).await, Ok("a"), "it has not ended");
        clock.0.store(100, Ordering::SeqCst);
        assert_eq!(cached.get(&clock, fails()).await.unwrap_err().as_str(), "transport");
        assert_eq!(cached.get(&clock, fetched("b", 200)).await, Ok("b"));
        assert!(cached.forget().await);
        assert!(!cached.forget().await);
        assert_eq!(cached.get(&clock, fetched("c", 300)).await, Ok("c"));
    }

    #[tokio::test]
    async fn an_extensible_value_outlasts_an_outage_unless_it_is_rejected() {
        let clock = At(AtomicU64::new(0));
        let cached = Cached::new(Duration::from_millis(200), Expiry::Extensible);
        let get_at = async |now_ms, fetch: Result<u64, ()>| {
            clock.0.store(now_ms, Ordering::SeqCst);
            let fetch = async {
                match fetch {
                    Ok(end_ms) => Ok(Fetched { value: end_ms, expires_at_ms: Some(end_ms) }),
                    Err(()) => Err(BlobError::Deadline),
                }
            };
            cached.get(&clock, fetch).await.ok()
        };
        assert_eq!(get_at(0, Ok(1_000)).await, Some(1_000));
        assert_eq!(get_at(1_500, Ok(2_000)).await, Some(2_000), "a working issuer comes first");

        assert_eq!(get_at(2_500, Err(())).await, Some(2_000));
        assert_eq!(get_at(2_501, Ok(4_000)).await, Some(2_000), "a pause follows a failure");
        assert_eq!(get_at(2_600, Ok(4_000)).await, Some(4_000));

        assert_eq!(get_at(4_500, Err(())).await, Some(4_000));
        cached.forget().await;
        assert_eq!(get_at(4_501, Err(())).await, None);
    }

    #[tokio::test]
    async fn all_who_ask_at_once_wait_for_one_fetch() {
        let clock = At(AtomicU64::new(0));
        let (cached, fetches) = (Cached::new(Duration::ZERO, Expiry::Strict), AtomicU64::new(0));
        let get = || async {
            let fetch = async {
                fetches.fetch_add(1, Ordering::SeqCst);
                tokio::task::yield_now().await;
                fetched("a", 100).await
            };
            cached.get(&clock, fetch).await
        };
        let all = tokio::join!(get(), get(), get());
        assert_eq!(all, (Ok("a"), Ok("a"), Ok("a")));
        assert_eq!(fetches.load(Ordering::SeqCst), 1);
    }
}
