//! The store's part of `/ready`: checks whether it currently accepts a synced write.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::StoreHandle;
use crate::model::batch::Batch;
use crate::model::cf::Cf;
use crate::model::failure::FailureClass;
use crate::model::keys::{META_READY_PROBE, u64_value};
use crate::ports::{Clock, Lane};

/// The time for which a probe's result is cached.
const CACHED_FOR: Duration = Duration::from_secs(1);

/// A slower probe counts as a failure, so `/ready` never hangs on a stalled disk.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of one probe.
#[derive(Clone, Copy)]
struct Probed {
    at: Instant,
    /// The store's generation. The result is not valid after a reopen.
    generation: u64,
    failure: Option<FailureClass>,
}

#[derive(Clone)]
pub struct Readiness {
    store: StoreHandle,
    clock: Arc<dyn Clock>,
    last: Arc<Mutex<Option<Probed>>>,
}

impl Readiness {
    pub fn new(store: StoreHandle, clock: Arc<dyn Clock>) -> Self {
        Self { store, clock, last: Arc::default() }
    }

    /// Returns the reason that the store is not ready, or `None` if it is.
    pub async fn store_failure(&self) -> Option<FailureClass> {
        let state = self.store.state();
        if let Some(class) = state.failing {
            return Some(class);
        }
        if !state.open {
            return Some(FailureClass::NotRunning);
        }
        if !state.accepting {
            return Some(FailureClass::NoSpace);
        }
        let mut last = self.last.lock().await;
        if let Some(probed) = *last
            && probed.at.elapsed() < CACHED_FOR
            && probed.generation == state.generation
        {
            return probed.failure;
        }
        let failure = match timeout(PROBE_TIMEOUT, self.probe()).await {
            Ok(failure) => failure,
            Err(_elapsed) => {
                self.store.probe_timed_out();
                Some(FailureClass::Timeout)
            }
        };
        *last = Some(Probed { at: Instant::now(), generation: state.generation, failure });
        failure
    }

    async fn probe(&self) -> Option<FailureClass> {
        let mut probe = Batch::default();
        probe.put(Cf::Default, META_READY_PROBE, &u64_value(self.clock.now_ms()));
        let probed = self.store.apply_synced(probe, Lane::Background).await;
        probed.err().map(|error| error.class)
    }
}
