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

use super::calls::Calls;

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
    open: HashMap<Id, Open>,
    /// Each new connection serves one request.
    is_stopping: bool,
}

struct Open {
    calls: Arc<Calls>,
    close: watch::Sender<bool>,
}

impl Connections {
    /// Runs a connection. It must record its requests, and close gracefully once the flag is set.
    pub(super) fn spawn<F>(&mut self, serve: impl FnOnce(Arc<Calls>, watch::Receiver<bool>) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let (calls, (close, closing)) = (Arc::new(Calls::new()), watch::channel(self.is_stopping));
        if self.is_stopping {
            calls.expect_last();
        }
        let task = self.tasks.spawn(serve(Arc::clone(&calls), closing));
        self.open.insert(task.id(), Open { calls, close });
    }

    /// Returns the number of connections that still hold a file descriptor.
    pub(super) fn count(&mut self) -> usize {
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            self.forget(ended);
        }
        self.tasks.len()
    }

    /// Evicts idle connections, or else the oldest busy ones, and returns their number.
    ///
    /// Connections that never had a request go first. The others are spared while those are the majority, so that a flood
    /// of silent connections does not displace the pool of a load balancer.
    pub(super) fn evict(&mut self) -> usize {
        self.count();
        let now = Instant::now();
        let (mut used, mut unused) = (Vec::new(), Vec::new());
        for (id, Open { calls, .. }) in &self.open {
            let class = if calls.is_used() { &mut used } else { &mut unused };
            class.extend(calls.idle_for(now).map(|idle| (Reverse(idle), *id)));
        }
        let is_due = |(Reverse(idle), _): &(Reverse<Duration>, Id)| *idle >= MIN_IDLE;
        let spares_used = unused.len() > used.len() || unused.iter().any(is_due);
        let mut victims = if spares_used { unused } else { used };
        victims.retain(is_due);
        if victims.is_empty() && !spares_used {
            // Busy connections take turns with those that wait. The response in progress announces the close.
            let busy = self.open.iter().filter(|(_, open)| open.calls.idle_for(now).is_none());
            victims
                .extend(busy.map(|(id, open)| (Reverse(open.calls.age(now)), *id)).filter(is_due));
        }
        victims.sort_unstable_by_key(|(idle, _)| *idle);
        victims.truncate(self.open.len().div_ceil(EVICTED_SHARE));
        for open in victims.iter().filter_map(|(_, id)| self.open.remove(id)) {
            open.close.send_replace(true);
        }
        victims.len()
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
        self.open.values().for_each(|open| open.calls.expect_last());
    }

    /// Closes every connection gracefully, and waits until all have ended.
    pub(super) async fn close(&mut self) {
        for open in self.open.values() {
            open.close.send_replace(true);
        }
        while self.tasks.join_next().await.is_some() {}
    }

    fn forget(&mut self, ended: Result<(Id, ()), JoinError>) {
        self.open.remove(&ended.map_or_else(|panicked| panicked.id(), |(id, ())| id));
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::super::calls::Call;
    use super::*;

    /// Opens a connection, and returns its activity and its flag.
    fn open(connections: &mut Connections) -> (Arc<Calls>, watch::Receiver<bool>) {
        let mut opened = None;
        connections.spawn(|calls, closing| {
            opened = Some((calls, closing));
            std::future::pending()
        });
        opened.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_are_evicted_first_then_the_longest_idle_then_a_busy_one() {
        let mut connections = Connections::default();
        let (busy, older, newer) =
            (open(&mut connections), open(&mut connections), open(&mut connections));
        let _call = Call::begin(&busy.0);
        for (calls, _) in [&older, &newer] {
            drop(Call::begin(calls));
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
