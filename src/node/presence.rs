//! Refuses to run two live nodes that would write the same keys of an object store.
//!
//! A node that has `intake.node_id` holds one **record** for its archive directory and one for its backups. The holder reads
//! each record every second, and writes only if it has changed:
//!
//! 1. A node that starts and finds another holder's record replaces it with its own, marked `starting`.
//! 2. A live holder writes its record back. The starting node sees that, and exits.
//! 3. Without that response the holder counts as lost, and the new node marks its record `running`.
//! 4. A holder that finds another `running` record was paused or cut off. It tries a backup. If that succeeds, its store is
//!    still the current one and it writes its record back, which stops the other node. Otherwise it stops.
//!
//! This only spares the operator a second node. The backups are protected by their own records, whatever the timing.
//! No clocks are compared. A store that is down prevents neither a boot nor an ack: the check runs once the store responds.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::archive::sibling_prefixes;
use ankusa_actors::backup::BackupHandle;
use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::ports::{Blob, BlobError, BlobKey, BlobScope, BlobStores};
use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};
use tracing::{info, warn};

use super::probing::Unsafe;
use crate::config::{Config, Role, WalType};

/// The time between two reads by the holder.
const READ_INTERVAL: Duration = Duration::from_secs(1);

/// The time that a holder has to respond, and the time between two checks for its response.
const RESPONSE_WAIT: Duration = Duration::from_secs(4);
const RESPONSE_POLL: Duration = Duration::from_millis(250);

/// The timeout of the holder's requests until one has failed. The retry must still be in time for a starting node.
const RENEW_TIMEOUT: Duration = Duration::from_secs(2);

/// The additional delay after this many consecutive failures.
const RETRY_DELAY: Duration = Duration::from_secs(5);
const PROMPT_RETRIES: u32 = 5;

/// A holder stops if its record is replaced this often, with less than this time in between. The other node then has the
/// same archive directory but other backups, so both are current.
const MAX_DISPUTES: u32 = 3;
const DISPUTE_WINDOW: Duration = Duration::from_secs(60);

/// The timeout of each request during a boot. A new store waits longer, because it may restore the holder's backup.
const BOOT_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_BOOT_TIMEOUT: Duration = Duration::from_secs(5);

const BACKUP_RECORD: &str = "nodes/backup.json";

/// Records of other prefixes that are read concurrently.
const CONCURRENT_READS: usize = 16;

/// The most bytes of a record that are read.
const MAX_RECORD_BYTES: u64 = 4_096;

/// The JSON object in the store. One that cannot be decoded counts as the `starting` record of an unknown node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// Identifies the holder's instance directory until its host reboots. Only one process can use that directory.
    holder: String,
    running: bool,
    node: String,
    host: String,
    /// Identifies the topic of the intake log, in dual mode.
    log: Option<String>,
    /// Identifies the namespace of `pid`.
    kernel: String,
    pid: i32,
}

impl Record {
    fn of_this_process(config: &Config, node: &str) -> Self {
        let read = |name: &str| {
            let text = std::fs::read_to_string(format!("/proc/sys/kernel/{name}"));
            text.map(|text| text.trim().to_owned())
        };
        let host = read("hostname").unwrap_or_default();
        let boot = read("random/boot_id").ok();
        let identify = |path: &std::path::Path| {
            let known = boot.as_ref().zip(path.metadata().ok());
            let text = known.map(|(boot, it)| format!("{boot} {host} {} {}", it.dev(), it.ino()));
            sha256_hex(text.unwrap_or_else(|| rand::random::<u128>().to_string()).as_bytes())
        };
        let brokers: BTreeSet<_> = config.intake.kafka.brokers.iter().collect();
        let log = format!("{brokers:?} {}", config.intake.topic());
        Self {
            log: (config.wal.kind == WalType::Dual).then(|| sha256_hex(log.as_bytes())),
            holder: identify(&config.instance_dir()),
            running: true,
            node: node.to_owned(),
            kernel: identify("/proc/self/ns/pid".as_ref()),
            pid: rustix::process::getpid().as_raw_nonzero().get(),
            host,
        }
    }

    /// Whether the holder is known to have exited. A `starting` record does not show the state of its predecessor.
    fn has_exited(&self, own: &Self) -> bool {
        let pid = Pid::from_raw(self.pid.max(0)).filter(|_| self.kernel == own.kernel);
        let is_gone = pid.is_some_and(|pid| test_kill_process(pid) == Err(Errno::SRCH));
        self.running && (self.holder == own.holder || is_gone)
    }
}

/// One record of this node.
struct Presence {
    store: Arc<dyn Blob>,
    key: BlobKey,
    own: Record,
    /// The shared keys and the remedy, for the error.
    conflict: &'static str,
}

enum Failure {
    /// Another live node has the record.
    Collision(Record),
    Store(BlobError),
}

impl From<BlobError> for Failure {
    fn from(error: BlobError) -> Self {
        Self::Store(error)
    }
}

/// Receives the node's backups once it has started.
type Started = watch::Receiver<Option<BackupHandle>>;

/// Acquires the node's records, and keeps them in the background. A collision that is found later is sent to `found`. The
/// caller sends the node's backups to the result.
///
/// # Errors
/// Another live node holds one of them.
pub(super) async fn at_boot(
    config: &Config,
    stores: &BlobStores,
    is_first_boot: bool,
    found: &Arc<watch::Sender<Unsafe>>,
) -> Result<watch::Sender<Option<BackupHandle>>, String> {
    let started = watch::Sender::new(None);
    let timeout = if is_first_boot { FIRST_BOOT_TIMEOUT } else { BOOT_TIMEOUT };
    if is_first_boot {
        tokio::time::timeout(timeout, check_name_in_log(config, &stores.backup))
            .await
            .unwrap_or(Ok(()))?;
    }
    let acquire = |presence: Presence| async move {
        match presence.acquire(Some(timeout)).await {
            Ok(()) => Ok((presence, true)),
            Err(Failure::Collision(other)) => Err(presence.describe(&other)),
            Err(Failure::Store(error)) => {
                warn!(%error, key = presence.key.as_str(), "cannot check for another node with the same keys; retrying");
                Ok((presence, false))
            }
        }
    };
    for (presence, is_held) in
        try_join_all(records(config, stores).into_iter().map(acquire)).await?
    {
        let (found, started) = (Arc::clone(found), started.subscribe());
        tokio::spawn(
            async move { found.send_replace(Some(presence.hold(is_held, started).await)) },
        );
    }
    Ok(started)
}

/// Refuses the first use of a prefix if the node of a sibling prefix has the same name in the same intake log. The recovery
/// would deliver that node's hooks again, whether it is running or not. Records that cannot be read are skipped.
pub(super) async fn check_name_in_log(
    config: &Config,
    store: &Arc<dyn Blob>,
) -> Result<(), String> {
    let Some(node) = &config.intake.node_id else { return Ok(()) };
    let (own, prefix) = (Record::of_this_process(config, node), &config.storage.key_prefix);
    let record_of = |prefix: String| async move {
        let key = BlobKey::new(format!("{prefix}{BACKUP_RECORD}")).ok()?;
        Some((read(store, &key, None).await.ok()??, key))
    };
    if own.log.is_none() || record_of(prefix.clone()).await.is_some() {
        return Ok(());
    }
    let siblings = sibling_prefixes(store, prefix).await.unwrap_or_default();
    let mut records = stream::iter(siblings).map(record_of).buffer_unordered(CONCURRENT_READS);
    while let Some(found) = records.next().await {
        if let Some((_, key)) = found.filter(|(it, _)| it.node == own.node && it.log == own.log) {
            return Err(format!(
                "node_collision: the node that holds {} also writes to this topic as {node:?}; give each node its own \
                 intake.node_id. If that node has moved to this storage.key_prefix, delete the object",
                key.as_str()
            ));
        }
    }
    Ok(())
}

async fn read(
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

fn records(config: &Config, stores: &BlobStores) -> Vec<Presence> {
    // Nodes on one host share its name, and such a setup must keep working. Their segments go to alternate directories.
    let Some(node) = &config.intake.node_id else { return Vec::new() };
    let (own, prefix) = (Record::of_this_process(config, node), &config.storage.key_prefix);
    let is_shared = |scope| {
        let named = config.object_stores().into_iter().find(|named| named.scope == scope);
        let root = named.and_then(|named| named.store.local_root(&config.local_root()));
        root.is_none_or(|root| !root.starts_with(config.instance_dir()))
    };
    let mut wanted = Vec::new();
    if config.has_role(Role::Storage) && is_shared(BlobScope::Segments) {
        let key = format!("{prefix}nodes/archive-{}.json", config.archive_config().node);
        let conflict = "archive directory; give each node its own intake.node_id";
        wanted.push((&stores.segments, key, conflict));
    }
    if config.backup.enabled && is_shared(BlobScope::Backup) {
        let conflict = "backups; give each node its own storage.key_prefix";
        wanted.push((&stores.backup, format!("{prefix}{BACKUP_RECORD}"), conflict));
    }
    let presence = |(store, key, conflict): (&Arc<dyn Blob>, String, &'static str)| {
        let key = BlobKey::new(key).ok()?;
        Some(Presence { store: Arc::clone(store), key, own: own.clone(), conflict })
    };
    wanted.into_iter().filter_map(presence).collect()
}

impl Presence {
    async fn write(&self, running: bool, timeout: Option<Duration>) -> Result<(), BlobError> {
        let object =
            serde_json::to_vec(&Record { running, ..self.own.clone() }).unwrap_or_default();
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        self.store.put(&self.key, object.into(), deadline).await
    }

    async fn acquire(&self, timeout: Option<Duration>) -> Result<(), Failure> {
        if let Some(other) =
            read(&self.store, &self.key, timeout).await?.filter(|it| !it.has_exited(&self.own))
        {
            info!(key = self.key.as_str(), host = ?other.host, "checking whether the previous holder of these keys is running");
            self.write(false, timeout).await?;
            let until = Instant::now() + RESPONSE_WAIT;
            while Instant::now() < until {
                sleep(RESPONSE_POLL).await;
                if let Some(other) = read(&self.store, &self.key, timeout).await?
                    && other.holder != self.own.holder
                {
                    return Err(Failure::Collision(other));
                }
            }
        }
        Ok(self.write(true, timeout).await?)
    }

    /// Responds to starting nodes, unless this one `yields`.
    async fn renew(&self, yields: bool, timeout: Option<Duration>) -> Result<(), Failure> {
        match read(&self.store, &self.key, timeout).await? {
            Some(other) if other.running && other.holder != self.own.holder => {
                Err(Failure::Collision(other))
            }
            record if yields || record.as_ref() == Some(&self.own) => Ok(()),
            Some(_) | None => Ok(self.write(true, timeout).await?),
        }
    }

    /// Keeps the record until another node has it, and returns the error.
    async fn hold(self, mut is_held: bool, started: Started) -> String {
        let (mut failures, mut disputes, mut disputed_at) = (0, 0, Instant::now());
        let mut ticks = interval_at(Instant::now() + READ_INTERVAL, READ_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let backup = started.borrow().clone().filter(|backup| backup.settings().is_some());
            // A store that was replaced must not keep the current one from starting.
            let yields = backup.as_ref().is_some_and(BackupHandle::is_superseded);
            let timeout = (failures == 0).then_some(RENEW_TIMEOUT);
            match if is_held { self.renew(yields, timeout).await } else { self.acquire(None).await }
            {
                Ok(()) => (is_held, failures) = (true, 0),
                Err(Failure::Collision(other)) => {
                    disputes =
                        if disputed_at.elapsed() < DISPUTE_WINDOW { disputes + 1 } else { 1 };
                    let Some(backup) = backup.filter(|_| disputes <= MAX_DISPUTES) else {
                        return self.describe(&other);
                    };
                    if backup.secure().await.is_ok() {
                        warn!(host = ?other.host, "another node started with the same keys; this store is the current one and continues");
                        is_held |= self.write(true, None).await.is_ok();
                    } else if backup.is_superseded() {
                        return self.describe(&other);
                    }
                    disputed_at = Instant::now();
                }
                // The store's adapter reports its failures.
                Err(Failure::Store(_)) if failures < PROMPT_RETRIES => failures += 1,
                Err(Failure::Store(_)) => sleep(RETRY_DELAY).await,
            }
        }
    }

    fn describe(&self, other: &Record) -> String {
        format!(
            "node_collision: node {:?} on host {:?} is running and holds {}, so both nodes would write the same {}. \
             To replace that node, stop it first. If it has replaced this one, `ankusa drain` delivers the hooks on this \
             volume",
            other.node,
            other.host,
            self.key.as_str(),
            self.conflict
        )
    }
}
