//! Refuses to run two live nodes that would write the same keys of an object store.
//!
//! A node that has `intake.node_id` holds one **record** for its archive directory and one for its backups. The holder reads
//! each record regularly, and writes only if it has changed:
//!
//! 1. A node that starts and finds another holder's record replaces it with its own, marked `starting`.
//! 2. A live holder writes its record back. The starting node sees that, and exits. If the record is marked `stopping`, it
//!    repeats step 1 instead. A holder that is killed during its stop therefore delays it no longer than any lost one.
//! 3. Without that response the holder counts as lost, and the new node marks its record `running`.
//! 4. A holder that finds another `running` record was paused or cut off. It tries a backup. If that succeeds, its store is
//!    still the current one and it writes its record back, which stops the other node. Otherwise it stops.
//!
//! One record would not do, even under one prefix: a released node reads only the records of the keys that it writes.
//!
//! This only spares the operator a second node. The backups are protected by their own records, whatever the timing.
//! No clocks are compared. A store that is down prevents neither a boot nor an ack: the check runs once the store responds.
//!
//! * **Owns:** one record.
//! * **Talks to:** its object store, and Backup.
//! * **Supervised by:** `services`, one_for_one. It starts first, so that it still responds during the final backup.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::backup::BackupHandle;
use crate::ports::{Blob, BlobError, BlobKey, panics};
use crate::supervision::{Crash, told_to_crash};

/// The time between two reads by the holder. Each read is billed.
const READ_INTERVAL: Duration = Duration::from_secs(2);

/// The time that a holder has to respond, and the time between two checks for its response. Released nodes wait this long.
const RESPONSE_WAIT: Duration = Duration::from_secs(4);
const RESPONSE_POLL: Duration = Duration::from_millis(250);

/// The timeout of the holder's requests until one has failed. The retry must still be in time for a starting node.
const RENEW_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The time between the start of a check that fails and the next one.
const PROMPT_RETRY: Duration = Duration::from_secs(1);

/// The additional delay after this many consecutive failures.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const PROMPT_RETRIES: u32 = 5;

/// A holder stops if its record is replaced this often, with less than this time in between. The other node then has the
/// same archive directory but other backups, so both are current.
const MAX_DISPUTES: u32 = 3;
const DISPUTE_WINDOW: Duration = Duration::from_secs(60);

/// The key of the record for backups, below `storage.key_prefix`.
pub const BACKUP_RECORD: &str = "nodes/backup.json";

/// The most bytes of a record that are read.
const MAX_RECORD_BYTES: u64 = 4_096;

/// The JSON object in the store. One that cannot be decoded counts as the `starting` record of an unknown node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    /// Identifies the holder's instance directory until its host reboots. Only one process can use that directory.
    pub holder: String,
    pub running: bool,
    /// The holder has begun to stop. `running` stays true, so a node of release 0.6.0 still leaves its keys alone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stopping: bool,
    pub node: String,
    pub host: String,
    /// Identifies the topic of the intake log, in dual mode.
    pub log: Option<String>,
    /// Identifies the namespace of `pid`.
    pub kernel: String,
    pub pid: i32,
}

/// The reason that this node must not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MustNotRun {
    pub message: String,
    /// The cause is another node that is stopping, so a later start can succeed.
    pub is_temporary: bool,
}

impl From<String> for MustNotRun {
    fn from(message: String) -> Self {
        Self { message, is_temporary: false }
    }
}

/// One record of this node.
#[derive(Clone)]
pub struct Presence {
    /// The id of its actor.
    pub id: &'static str,
    pub store: Arc<dyn Blob>,
    pub key: BlobKey,
    pub own: Record,
    /// The shared keys and the remedy, for the error.
    pub conflict: &'static str,
    /// Whether the holder of the first record is known to have exited. The second is this node's.
    pub has_exited: fn(&Record, &Record) -> bool,
    /// Receives the reason that the node must stop.
    pub found: Arc<watch::Sender<Option<MustNotRun>>>,
    /// Raised when this node begins to stop.
    pub stop: watch::Receiver<bool>,
    pub is_held: bool,
}

impl fmt::Debug for Presence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Presence").field(&self.key).finish()
    }
}

enum PresenceFailure {
    /// Another live node has the record.
    Collision(Box<Record>),
    Store(BlobError),
}

impl From<BlobError> for PresenceFailure {
    fn from(error: BlobError) -> Self {
        Self::Store(error)
    }
}

/// Returns `None` if there is no record.
///
/// # Errors
/// The request failed.
pub async fn read(
    store: &Arc<dyn Blob>,
    key: &BlobKey,
    timeout: Option<Duration>,
) -> Result<Option<Record>, BlobError> {
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    match store.get_range(key, 0, MAX_RECORD_BYTES, deadline).await {
        Ok(object) => Ok(Some(serde_json::from_slice(&object).unwrap_or_default())),
        Err(BlobError::NotFound) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Acquires the records at a boot, and waits for a holder that is stopping. Calls `on_wait` when that wait begins. Returns
/// `None` if this node is asked to stop during the wait.
///
/// # Errors
/// A node that is not stopping holds one of them.
pub async fn acquire_all(
    records: &[Presence],
    timeout: Duration,
    on_wait: impl Fn(),
) -> Result<Option<Vec<Presence>>, String> {
    let mut is_waiting = false;
    let mut failures = 0;
    loop {
        // Each round covers all records, so that this node holds none while the other one still needs it.
        let round = records.iter().map(|record| record.clone().try_at_boot(timeout, is_waiting));
        match try_join_all(round).await {
            Err(Collision { other, .. }) if other.stopping => {
                if !is_waiting {
                    info!(node = ?other.node, host = ?other.host, "waiting for the previous node to finish its stop");
                    on_wait();
                }
                (is_waiting, failures) = (true, 0);
            }
            Err(collision) => return Err(collision.reason.message),
            Ok(acquired) => {
                // A failed request does not show that the holder has exited, and its final backup may be still to come.
                let has_failed = acquired.iter().any(|record| !record.is_held);
                if !(is_waiting && has_failed && failures < PROMPT_RETRIES) {
                    return Ok(Some(acquired));
                }
                failures += 1;
                sleep(PROMPT_RETRY).await;
            }
        }

        if records.iter().any(|record| *record.stop.borrow()) {
            return Ok(None);
        }
    }
}

/// Another live node has responded to a boot.
struct Collision {
    other: Box<Record>,
    reason: MustNotRun,
}

impl Presence {
    /// Acquires the record late in a boot, when a restored store would be outdated by the end of the holder's stop.
    ///
    /// # Errors
    /// Another live node holds it, even one that is stopping.
    pub async fn at_boot(self, timeout: Duration) -> Result<Self, MustNotRun> {
        self.try_at_boot(timeout, false).await.map_err(|collision| collision.reason)
    }

    /// A store that fails is left to the later checks.
    async fn try_at_boot(self, timeout: Duration, is_repeat: bool) -> Result<Self, Collision> {
        match self.acquire(Some(timeout), is_repeat).await {
            Ok(()) => Ok(Self { is_held: true, ..self }),
            Err(PresenceFailure::Collision(other)) => {
                Err(Collision { reason: self.describe(&other), other })
            }
            Err(PresenceFailure::Store(error)) => {
                warn!(%error, key = self.key.as_str(), "cannot check for another node with the same keys; retrying");
                Ok(self)
            }
        }
    }

    /// Keeps the record while the store is restored and opened, which precedes the supervision tree.
    pub async fn hold_during_boot(self) {
        let mut holding = PresenceChecks::new(self, None);
        let mut wait = Some(READ_INTERVAL);
        while let Some(delay) = wait {
            sleep(delay).await;
            // After a panic, the check repeats with the same delay.
            panics(async { wait = holding.check().await }).await;
        }
    }

    fn record(&self, running: bool) -> Record {
        Record { running, stopping: *self.stop.borrow(), ..self.own.clone() }
    }

    async fn write(&self, running: bool, timeout: Option<Duration>) -> Result<(), BlobError> {
        let object = serde_json::to_vec(&self.record(running)).unwrap_or_default();
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        self.store.put(&self.key, object.into(), deadline).await
    }

    /// Steps 1 to 3 of the module's description. A repeat is not logged.
    async fn acquire(
        &self,
        timeout: Option<Duration>,
        is_repeat: bool,
    ) -> Result<(), PresenceFailure> {
        if let Some(other) = read(&self.store, &self.key, timeout).await?
            && !(self.has_exited)(&other, &self.own)
        {
            if !is_repeat {
                info!(key = self.key.as_str(), host = ?other.host, "checking whether the previous holder of these keys is running");
            }
            self.write(false, timeout).await?;
            self.expect_no_response(timeout).await?;
        }
        Ok(self.write(true, timeout).await?)
    }

    /// Fails if another node replaces this one's `starting` record within [`RESPONSE_WAIT`].
    async fn expect_no_response(&self, timeout: Option<Duration>) -> Result<(), PresenceFailure> {
        let until = Instant::now() + RESPONSE_WAIT;
        while Instant::now() < until {
            sleep(RESPONSE_POLL).await;
            if let Some(other) = read(&self.store, &self.key, timeout).await?
                && other.holder != self.own.holder
            {
                return Err(PresenceFailure::Collision(Box::new(other)));
            }
        }
        Ok(())
    }

    /// Responds to starting nodes and reports a stop, unless this node `yields`.
    async fn renew(&self, yields: bool, timeout: Option<Duration>) -> Result<(), PresenceFailure> {
        match read(&self.store, &self.key, timeout).await? {
            Some(other) if other.running && other.holder != self.own.holder => {
                Err(PresenceFailure::Collision(Box::new(other)))
            }
            record if yields || record == Some(self.record(true)) => Ok(()),
            Some(_) | None => Ok(self.write(true, timeout).await?),
        }
    }

    fn describe(&self, other: &Record) -> MustNotRun {
        let message = format!(
            "node_collision: node {:?} on host {:?} is running and holds {}, so both nodes would write the same {}. \
             To replace that node, stop it first. If it has replaced this one, `ankusa drain` delivers the hooks on this \
             volume",
            other.node,
            other.host,
            self.key.as_str(),
            self.conflict
        );
        MustNotRun { message, is_temporary: other.stopping }
    }
}

/// The state of the checks that keep one record.
pub(crate) struct PresenceChecks {
    presence: Presence,
    /// `None` without backups, and during the boot.
    backup: Option<BackupHandle>,
    /// Consecutive failures of the object store, up to [`PROMPT_RETRIES`].
    failures: u32,
    /// Consecutive disputes, each within [`DISPUTE_WINDOW`] of the previous one.
    disputes: u32,
    disputed_at: Instant,
}

impl PresenceChecks {
    pub(crate) fn new(presence: Presence, backup: Option<BackupHandle>) -> Self {
        Self { presence, backup, failures: 0, disputes: 0, disputed_at: Instant::now() }
    }

    /// Renews or acquires the record. Returns the delay until the next check; `None` if the node must stop.
    async fn check(&mut self) -> Option<Duration> {
        let began = Instant::now();
        // A store that was replaced must not keep the current one from starting.
        let yields = self.backup.as_ref().is_some_and(BackupHandle::is_superseded);
        let result = if self.presence.is_held {
            let timeout = if self.failures == 0 { Some(RENEW_TIMEOUT) } else { None };
            self.presence.renew(yields, timeout).await
        } else {
            self.presence.acquire(None, false).await
        };

        let interval = match result {
            Ok(()) => {
                self.presence.is_held = true;
                self.failures = 0;
                READ_INTERVAL
            }
            Err(PresenceFailure::Collision(other)) => {
                if !self.dispute(&other).await {
                    self.presence.found.send_replace(Some(self.presence.describe(&other)));
                    return None;
                }
                READ_INTERVAL
            }
            // The store's adapter reports its failures.
            Err(PresenceFailure::Store(_)) if self.failures < PROMPT_RETRIES => {
                self.failures += 1;
                PROMPT_RETRY
            }
            Err(PresenceFailure::Store(_)) => return Some(RETRY_DELAY),
        };
        Some(interval.saturating_sub(began.elapsed()))
    }

    /// Returns whether this node continues, although another one has its record.
    async fn dispute(&mut self, other: &Record) -> bool {
        self.disputes =
            if self.disputed_at.elapsed() < DISPUTE_WINDOW { self.disputes + 1 } else { 1 };
        let Some(backup) = &self.backup else { return false };
        if self.disputes > MAX_DISPUTES {
            return false;
        }

        // Only the current store can take a backup. Any other failure decides nothing, so the next check tries again.
        if backup.secure().await.is_ok() {
            warn!(host = ?other.host, "another node started with the same keys; this store is the current one and continues");
            self.presence.is_held |= self.presence.write(true, None).await.is_ok();
        } else if backup.is_superseded() {
            return false;
        }
        self.disputed_at = Instant::now();
        true
    }
}

pub(crate) enum PresenceMsg {
    Check,
    /// Panic, for a drill.
    Crash,
}

impl Crash for PresenceMsg {
    fn crash() -> Self {
        Self::Crash
    }
}

pub(crate) struct PresenceHolder;

impl Actor for PresenceHolder {
    type Msg = PresenceMsg;
    type State = PresenceChecks;
    type Arguments = PresenceChecks;

    async fn pre_start(
        &self,
        myself: ActorRef<PresenceMsg>,
        holding: PresenceChecks,
    ) -> Result<PresenceChecks, ActorProcessingErr> {
        myself.send_after(READ_INTERVAL, || PresenceMsg::Check);
        Ok(holding)
    }

    async fn handle(
        &self,
        myself: ActorRef<PresenceMsg>,
        message: PresenceMsg,
        holding: &mut PresenceChecks,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            PresenceMsg::Check => {
                if let Some(wait) = holding.check().await {
                    myself.send_after(wait, || PresenceMsg::Check);
                }
            }
            PresenceMsg::Crash => told_to_crash(),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::JoinHandle;

    use super::*;
    use crate::ports::BlobVerb;
    use crate::ports::sim::{BlobFault, SimBlob};

    fn presence(bucket: &Arc<SimBlob>, holder: &str, stop: &watch::Sender<bool>) -> Presence {
        Presence {
            id: "presence",
            store: bucket.clone(),
            key: BlobKey::new("record").unwrap(),
            own: Record { holder: holder.to_owned(), running: true, ..Record::default() },
            conflict: "keys",
            has_exited: |_, _| false,
            found: Arc::default(),
            stop: stop.subscribe(),
            is_held: false,
        }
    }

    async fn boot(bucket: &Arc<SimBlob>, holder: &str) -> Result<Presence, String> {
        let records = [presence(bucket, holder, &watch::Sender::default())];
        Ok(acquire_all(&records, RENEW_TIMEOUT, || ()).await?.unwrap().remove(0))
    }

    /// Starts the node `a`, which is stopping until its task is aborted.
    async fn stopping_holder(bucket: &Arc<SimBlob>) -> JoinHandle<()> {
        let stop = watch::Sender::default();
        let holder = presence(bucket, "a", &stop).at_boot(RENEW_TIMEOUT).await.unwrap();
        stop.send_replace(true);
        #[allow(clippy::disallowed_methods)]
        tokio::spawn(holder.hold_during_boot())
    }

    fn spawn_boot(bucket: &Arc<SimBlob>) -> JoinHandle<Result<Presence, String>> {
        let bucket = Arc::clone(bucket);
        #[allow(clippy::disallowed_methods)]
        tokio::spawn(async move { boot(&bucket, "b").await })
    }

    #[test]
    fn only_the_record_of_a_stopping_node_differs_from_the_released_one() {
        let released = r#"{"holder":"a","running":true,"node":"n","host":"h","log":null,"kernel":"k","pid":7}"#;
        let record: Record = serde_json::from_str(released).unwrap();
        assert_eq!(serde_json::to_string(&record).unwrap(), released);

        assert_eq!(
            serde_json::to_string(&Record { stopping: true, ..record }).unwrap(),
            r#"{"holder":"a","running":true,"stopping":true,"node":"n","host":"h","log":null,"kernel":"k","pid":7}"#
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_boot_waits_through_failed_requests_until_the_stopping_holder_is_gone() {
        let bucket = SimBlob::empty();
        let holder = stopping_holder(&bucket).await;
        let replacement = spawn_boot(&bucket);

        for _ in 0..20 {
            sleep(Duration::from_millis(10_100)).await;
            bucket.fail(BlobFault::refuse(BlobVerb::GetRange, BlobError::Deadline));
        }
        assert!(!replacement.is_finished());

        holder.abort();
        assert!(replacement.await.unwrap().unwrap().is_held);
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiting_boot_is_refused_if_the_holder_only_restarts() {
        let bucket = SimBlob::empty();
        let holder = stopping_holder(&bucket).await;
        let copy = spawn_boot(&bucket);
        sleep(Duration::from_secs(11)).await;

        holder.abort();
        assert!(boot(&bucket, "a").await.unwrap().is_held);
        assert!(copy.await.unwrap().unwrap_err().starts_with("node_collision"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_stop_ends_the_wait() {
        let bucket = SimBlob::empty();
        let _holder = stopping_holder(&bucket).await;

        let stop = watch::Sender::default();
        let records = [presence(&bucket, "b", &stop)];
        let acquired = acquire_all(&records, RENEW_TIMEOUT, || _ = stop.send_replace(true)).await;
        assert!(acquired.unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_holder_reads_rarely_and_responds_at_any_moment_despite_a_failed_request() {
        let bucket = SimBlob::empty();
        let holder = boot(&bucket, "a").await.unwrap();
        let others = async {
            bucket.take_journal();
            sleep(Duration::from_secs(61)).await;
            assert_eq!(bucket.take_journal().len(), 30);
            for pause in 0..20 {
                sleep(pause * Duration::from_millis(110)).await;
                let fault = async {
                    sleep(Duration::from_millis(5)).await;
                    bucket.fail(BlobFault::refuse(BlobVerb::Put, BlobError::Deadline));
                };
                assert!(tokio::join!(boot(&bucket, "b"), fault).0.is_err());
                bucket.heal();
            }
        };
        tokio::select! {
            biased;
            () = holder.hold_during_boot() => panic!("the holder has stopped"),
            () = others => {}
        }
    }
}
