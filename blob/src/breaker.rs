//! A circuit breaker per endpoint and bucket. It rejects requests to a bucket that keeps failing, so that callers do not
//! wait for timeouts.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ankusa_core::ports::lock;
use ankusa_core::ports::{BlobEvent, Event, Events};
use tokio::time::Instant;

use super::options::TransportOptions;
use super::spec_error::BlobSpecError;

/// The number of small requests in the p99 latency window. No p99 is computed from fewer.
const WINDOW: usize = 100;

/// The thresholds that open and close a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BreakerOptions {
    /// Consecutive failures that open the breaker; 0 disables it.
    pub failures: u32,
    pub slow: Duration,
    pub open: Duration,
}

impl From<&TransportOptions> for BreakerOptions {
    fn from(options: &TransportOptions) -> Self {
        Self {
            failures: options.breaker_failures,
            slow: Duration::from_millis(options.breaker_slow_ms),
            open: Duration::from_millis(options.breaker_open_ms),
        }
    }
}

/// The circuit breakers of a node: one per endpoint and bucket, shared by all stores that use the bucket.
#[derive(Default)]
pub struct Breakers {
    by_bucket: Mutex<BTreeMap<(String, String), Arc<Breaker>>>,
}

impl Breakers {
    /// Returns the breaker of a bucket, and creates it on first use.
    ///
    /// # Errors
    /// Another store already uses the bucket with different breaker options.
    pub fn of(
        &self,
        endpoint: &str,
        bucket: &str,
        options: BreakerOptions,
        events: &Arc<dyn Events>,
    ) -> Result<Arc<Breaker>, BlobSpecError> {
        let mut by_bucket = lock(&self.by_bucket);
        let key = (endpoint.to_owned(), bucket.to_owned());
        let new = || Arc::new(Breaker::new(endpoint, bucket, options, Arc::clone(events)));
        let breaker = by_bucket.entry(key).or_insert_with(new);
        let known = breaker.options;
        for (key, is_same) in [
            ("breaker_failures", known.failures == options.failures),
            ("breaker_slow_ms", known.slow == options.slow),
            ("breaker_open_ms", known.open == options.open),
        ] {
            if !is_same {
                let text = format!("must be the same for every store of {bucket} at {endpoint}");
                return Err(BlobSpecError::new(key, text));
            }
        }
        Ok(Arc::clone(breaker))
    }
}

/// The state of a circuit breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum BreakerState {
    Closed,
    Open,
    /// One trial request is allowed.
    HalfOpen,
}

impl BreakerState {
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Open => "open",
            Self::HalfOpen => "half_open",
        }
    }
}

pub struct Breaker {
    endpoint: String,
    bucket: String,
    options: BreakerOptions,
    events: Arc<dyn Events>,
    inner: Mutex<Inner>,
    /// Whether a probe found that the bucket enforces the condition of a multipart create. It is kept here because every
    /// adapter of the bucket shares the breaker, including one that is built later with new credentials.
    pub(crate) enforces_multipart_conditions: Mutex<Option<bool>>,
}

struct Inner {
    state: BreakerState,
    failed_in_a_row: u32,
    /// The latencies of the most recent small requests, oldest first.
    latencies: VecDeque<Duration>,
    open_until: Option<Instant>,
    /// Whether the trial request of a half-open breaker is in flight.
    probing: bool,
}

/// The outcome of a request, for the breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// The store responded. `small` is the latency, if the request was small.
    Answered {
        small: Option<Duration>,
    },
    /// A throttle, or a failure of this node. Neither reflects the store's health.
    Unsaid,
    Failed,
}

/// A permit for one request. If it is dropped without an outcome, it counts as neither success nor failure.
pub struct Pass {
    breaker: Arc<Breaker>,
    /// Whether this is the trial request of a half-open breaker.
    probes: bool,
    ended: bool,
}

impl Breaker {
    fn new(endpoint: &str, bucket: &str, options: BreakerOptions, events: Arc<dyn Events>) -> Self {
        let inner = Inner {
            state: BreakerState::Closed,
            failed_in_a_row: 0,
            latencies: VecDeque::with_capacity(WINDOW),
            open_until: None,
            probing: false,
        };
        let (endpoint, bucket) = (endpoint.to_owned(), bucket.to_owned());
        let (inner, enforces_multipart_conditions) = (Mutex::new(inner), Mutex::default());
        Self { endpoint, bucket, options, events, inner, enforces_multipart_conditions }
    }

    pub fn state(&self) -> BreakerState {
        lock(&self.inner).state
    }

    /// Returns a permit, or `None` if the request is rejected. Once the open period is over, one trial request is
    /// allowed.
    pub fn ask(self: &Arc<Self>) -> Option<Pass> {
        let mut inner = lock(&self.inner);
        let over = inner.open_until.is_none_or(|until| Instant::now() >= until);
        let probes = match inner.state {
            BreakerState::Closed => false,
            BreakerState::Open if over => {
                self.transition(&mut inner, BreakerState::HalfOpen);
                true
            }
            BreakerState::HalfOpen if !inner.probing => true,
            BreakerState::Open | BreakerState::HalfOpen => return None,
        };
        inner.probing = probes;
        Some(Pass { breaker: Arc::clone(self), probes, ended: false })
    }

    /// Lets a request through in any state, and ignores its outcome.
    pub(crate) fn bypass(self: &Arc<Self>) -> Pass {
        Pass { breaker: Arc::clone(self), probes: false, ended: true }
    }

    fn ended(&self, probes: bool, ended: Ended) {
        if self.options.failures == 0 {
            return;
        }
        let mut inner = lock(&self.inner);
        let inner = &mut *inner;
        // A request sent before the breaker opened does not reflect the store's current health.
        if !probes && inner.state != BreakerState::Closed {
            return;
        }
        match ended {
            Ended::Unsaid => {}
            Ended::Failed => {
                inner.failed_in_a_row = inner.failed_in_a_row.saturating_add(1);
                if probes || inner.failed_in_a_row >= self.options.failures {
                    self.open(inner);
                }
            }
            Ended::Answered { small } => {
                inner.failed_in_a_row = 0;
                if probes {
                    inner.latencies.clear();
                    self.transition(inner, BreakerState::Closed);
                }
                if let Some(latency) = small {
                    inner.add(latency);
                    if inner.p99().is_some_and(|p99| p99 > self.options.slow) {
                        self.open(inner);
                    }
                }
            }
        }
        if probes {
            inner.probing = false;
        }
    }

    fn open(&self, inner: &mut Inner) {
        inner.open_until = Some(Instant::now() + self.options.open);
        inner.latencies.clear();
        self.transition(inner, BreakerState::Open);
    }

    fn transition(&self, inner: &mut Inner, to: BreakerState) {
        if inner.state == to {
            return;
        }
        inner.state = to;
        self.events.emit(&Event::Blob(BlobEvent::Breaker {
            endpoint: &self.endpoint,
            bucket: &self.bucket,
            state: to.as_str(),
        }));
    }
}

impl Inner {
    fn add(&mut self, latency: Duration) {
        if self.latencies.len() == WINDOW {
            self.latencies.pop_front();
        }
        self.latencies.push_back(latency);
    }

    /// Returns the second highest latency of a full window.
    fn p99(&self) -> Option<Duration> {
        if self.latencies.len() < WINDOW {
            return None;
        }
        let mut sorted: Vec<Duration> = self.latencies.iter().copied().collect();
        sorted.sort_unstable();
        sorted.get(WINDOW - 2).copied()
    }
}

impl Pass {
    pub fn ended(mut self, ended: Ended) {
        if !std::mem::replace(&mut self.ended, true) {
            self.breaker.ended(self.probes, ended);
        }
    }

    /// Ends an attempt that failed and will be retried. Only a request's last attempt counts as a failure, except that the
    /// trial request of a half-open breaker reopens it immediately.
    pub(crate) fn retried(self) {
        let ended = if self.probes { Ended::Failed } else { Ended::Unsaid };
        self.ended(ended);
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        if !self.ended {
            self.breaker.ended(self.probes, Ended::Unsaid);
        }
    }
}
