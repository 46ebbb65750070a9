//! The open connections of one listener, and the eviction of idle ones when a new connection needs their slot.
//!
//! An eviction is a graceful close, so a request that arrives at the same moment is either served or not read.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, timeout};

use super::calls::ConnectionActivity;

/// A connection is evicted only after this time without a request. It covers a TLS handshake on a slow network.
const MIN_IDLE: Duration = Duration::from_secs(1);

/// The interval between evictions, if they free no slot.
const EVICT_AGAIN: Duration = Duration::from_millis(50);

/// One scan evicts up to this fraction of the connections, so that a flood does not cost a scan per connection.
const EVICTED_SHARE: usize = 64;

/// Dropping it aborts every connection.
#[derive(Default)]
pub(super) struct Connections {
    tasks: JoinSet<()>,
    /// The connections that have not been evicted.
    open: HashMap<Id, OpenConnection>,
    /// Each new connection serves one request.
    is_stopping: bool,
}

struct OpenConnection {
    activity: Arc<ConnectionActivity>,
    /// Raised to close the connection gracefully.
    close: watch::Sender<bool>,
}

/// A connection that may be evicted.
struct EvictionCandidate {
    id: Id,
    /// The time for which it has been idle or, if it is busy, open.
    age: Duration,
}

impl EvictionCandidate {
    fn is_due(&self) -> bool {
        self.age >= MIN_IDLE
    }
}

impl Connections {
    /// Runs a connection. It must record its requests, and close gracefully once the flag is set.
    pub(super) fn spawn<F>(
        &mut self,
        serve: impl FnOnce(Arc<ConnectionActivity>, watch::Receiver<bool>) -> F,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        let activity = Arc::new(ConnectionActivity::new());
        let (close, closing) = watch::channel(self.is_stopping);
        if self.is_stopping {
            activity.expect_last_request();
        }

        let task = self.tasks.spawn(serve(Arc::clone(&activity), closing));
        self.open.insert(task.id(), OpenConnection { activity, close });
    }

    /// Returns the number of connections that still hold a file descriptor.
    pub(super) fn count(&mut self) -> usize {
        self.forget_ended();
        self.tasks.len()
    }

    /// Evicts idle connections, or else the oldest busy ones, and returns their number.
    pub(super) fn evict(&mut self) -> usize {
        self.forget_ended();

        let mut victims = self.eviction_candidates(Instant::now());
        victims.sort_unstable_by_key(|victim| Reverse(victim.age));
        victims.truncate(self.open.len().div_ceil(EVICTED_SHARE));

        for victim in &victims {
            if let Some(open) = self.open.remove(&victim.id) {
                open.close.send_replace(true);
            }
        }
        victims.len()
    }

    /// Returns the connections that may be evicted now. They are all of one kind: unused, idle or busy.
    fn eviction_candidates(&self, now: Instant) -> Vec<EvictionCandidate> {
        let mut unused = Vec::new();
        let mut idle = Vec::new();
        for (&id, OpenConnection { activity, .. }) in &self.open {
            let kind = if activity.is_used() { &mut idle } else { &mut unused };
            if let Some(age) = activity.idle_for(now) {
                kind.push(EvictionCandidate { id, age });
            }
        }

        // Connections that never had a request go first. The others are spared while those are the majority, so that a flood
        // of silent connections does not displace the pool of a load balancer.
        if unused.len() > idle.len() || unused.iter().any(EvictionCandidate::is_due) {
            unused.retain(EvictionCandidate::is_due);
            return unused;
        }

        idle.retain(EvictionCandidate::is_due);
        if !idle.is_empty() {
            return idle;
        }

        // Busy connections take turns with those that wait. The response in progress announces the close.
        self.open
            .iter()
            .filter(|(_, open)| open.activity.idle_for(now).is_none())
            .map(|(&id, open)| EvictionCandidate { id, age: open.activity.age(now) })
            .filter(EvictionCandidate::is_due)
            .collect()
    }

    /// Waits until a connection ends, or it is time for another eviction.
    pub(super) async fn wait_for_slot(&mut self) {
        if let Ok(Some(ended)) = timeout(EVICT_AGAIN, self.tasks.join_next_with_id()).await {
            self.forget(ended);
        }
    }

    /// Lets every connection serve one more request, unless it stays idle. Closing it now could cross a request on the wire.
    pub(super) fn expect_last_requests(&mut self) {
        self.is_stopping = true;
        for open in self.open.values() {
            open.activity.expect_last_request();
        }
    }

    /// Closes every connection gracefully, and waits until all have ended.
    pub(super) async fn close(&mut self) {
        for open in self.open.values() {
            open.close.send_replace(true);
        }
        while self.tasks.join_next().await.is_some() {}
    }

    fn forget_ended(&mut self) {
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            self.forget(ended);
        }
    }

    fn forget(&mut self, ended: Result<(Id, ()), JoinError>) {
        let id = match ended {
            Ok((id, ())) => id,
            Err(panicked) => panicked.id(),
        };
        self.open.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::super::calls::ActiveRequest;
    use super::*;

    /// Opens a connection, and returns its activity and its flag.
    fn open(connections: &mut Connections) -> (Arc<ConnectionActivity>, watch::Receiver<bool>) {
        let mut opened = None;
        connections.spawn(|activity, closing| {
            opened = Some((activity, closing));
            std::future::pending()
        });
        opened.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_are_evicted_first_then_the_longest_idle_then_a_busy_one() {
        let mut connections = Connections::default();
        let (busy, older, newer) =
            (open(&mut connections), open(&mut connections), open(&mut connections));
        let _call = ActiveRequest::begin(&busy.0);
        for (activity, _) in [&older, &newer] {
            drop(ActiveRequest::begin(activity));
            sleep(MIN_IDLE).await;
        }
        let silent = [(); 3].map(|()| open(&mut connections));
        assert_eq!(connections.evict(), 0, "the majority is silent, but may yet send a request");
        sleep(MIN_IDLE).await;
        assert_eq!([(); 3].map(|()| connections.evict()), [1; 3]);
        assert!(silent.iter().all(|(_, closing)| *closing.borrow()));
        for expected in [[false, true, false], [false, true, true], [true, true, true]] {
            connections.evict();
            assert_eq!([&busy, &older, &newer].map(|(_, closing)| *closing.borrow()), expected);
        }
    }
}
