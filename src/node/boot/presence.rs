//! Builds the [presence records](ankusa_actors::presence) of this process, and acquires them at its boot.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ankusa_actors::archive::sibling_prefixes;
use ankusa_actors::model::digest::sha256_hex;
use ankusa_actors::ports::{Blob, BlobKey, BlobScope, BlobStores};
use ankusa_actors::presence::{BACKUP_RECORD, MustNotRun, Presence, Record, acquire_all, read};
use futures_util::future::try_join_all;
use futures_util::stream::{self, StreamExt};
use rustix::io::Errno;
use rustix::process::{Pid, test_kill_process};

use super::BootChannels;
use crate::config::{Config, Role, WalType};
use crate::front::starting::BootPhase;
use crate::node::BootError;

/// The timeout of each request during a boot. A new store waits longer, because it may restore the holder's backup.
const BOOT_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_BOOT_TIMEOUT: Duration = Duration::from_secs(5);

/// Records of other prefixes that are read concurrently.
const CONCURRENT_READS: usize = 16;

/// Returns the record that describes this process.
fn own_record(config: &Config, node: &str) -> Record {
    let host = kernel_value("hostname").unwrap_or_default();
    let boot_id = kernel_value("random/boot_id");

    // Identifies a file until the host reboots. A file that cannot be identified is equal to no other.
    let identify = |path: &Path| {
        let text = match (&boot_id, path.metadata()) {
            (Some(boot_id), Ok(file)) => format!("{boot_id} {host} {} {}", file.dev(), file.ino()),
            (None, _) | (_, Err(_)) => rand::random::<u128>().to_string(),
        };
        sha256_hex(text.as_bytes())
    };

    Record {
        log: log_identity(config),
        holder: identify(&config.instance_dir()),
        running: true,
        stopping: false,
        node: node.to_owned(),
        kernel: identify("/proc/self/ns/pid".as_ref()),
        pid: rustix::process::getpid().as_raw_nonzero().get(),
        host,
    }
}

fn kernel_value(name: &str) -> Option<String> {
    let text = std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?;
    Some(text.trim().to_owned())
}

/// Identifies the Kafka topic of the intake log. A log in a bucket needs no identity, because it belongs to one prefix.
fn log_identity(config: &Config) -> Option<String> {
    if config.wal.kind != WalType::Dual || config.bucket_log().is_some() {
        return None;
    }
    let brokers: BTreeSet<_> = config.intake.kafka.brokers.iter().collect();
    let log = format!("{brokers:?} {}", config.intake.topic());
    Some(sha256_hex(log.as_bytes()))
}

/// Whether the holder is known to have exited. A `starting` record does not show the state of its predecessor.
fn has_exited(other: &Record, own: &Record) -> bool {
    // A process id means something only in the same namespace.
    let is_gone = match Pid::from_raw(other.pid.max(0)) {
        Some(pid) if other.kernel == own.kernel => test_kill_process(pid) == Err(Errno::SRCH),
        Some(_) | None => false,
    };
    other.running && (other.holder == own.holder || is_gone)
}

/// Runs [`check_name_in_log`] for a first boot.
pub(super) async fn check_log_at_boot(
    config: &Config,
    stores: &BlobStores,
) -> Result<(), BootError> {
    // A check that times out does not fail the boot.
    let checked =
        tokio::time::timeout(FIRST_BOOT_TIMEOUT, check_name_in_log(config, &stores.backup)).await;
    checked.unwrap_or(Ok(()))
}

/// Acquires the node's records, after the exit of a holder that is stopping. Returns `None` if a stop interrupts that wait.
/// A collision that is found later is sent to `channels`.
///
/// # Errors
/// Another live node holds one of them.
pub(super) async fn at_boot(
    config: &Config,
    stores: &BlobStores,
    is_first_boot: bool,
    channels: &BootChannels,
) -> Result<Option<Vec<Presence>>, MustNotRun> {
    let timeout = if is_first_boot { FIRST_BOOT_TIMEOUT } else { BOOT_TIMEOUT };
    let report_wait = || drop(channels.phase.send_replace(BootPhase::WaitingForPreviousNode));

    let acquired = acquire_all(&records(config, stores, channels), timeout, report_wait).await;
    channels.phase.send_replace(BootPhase::Preparing);
    Ok(acquired?)
}

/// Tries again to acquire the records that a first boot does not hold.
///
/// # Errors
/// Another live node holds one.
pub(super) async fn acquire_missing(records: Vec<Presence>) -> Result<Vec<Presence>, MustNotRun> {
    let acquire = |record: Presence| async {
        if record.is_held { Ok(record) } else { record.at_boot(FIRST_BOOT_TIMEOUT).await }
    };
    try_join_all(records.into_iter().map(acquire)).await
}

/// Refuses the first use of a prefix if the node of a sibling prefix has the same name in the same intake log. The recovery
/// would deliver that node's hooks again, whether it is running or not. Records that cannot be read are skipped.
pub(crate) async fn check_name_in_log(
    config: &Config,
    store: &Arc<dyn Blob>,
) -> Result<(), BootError> {
    let Some(node) = &config.intake.node_id else { return Ok(()) };
    let own = own_record(config, node);
    let prefix = &config.storage.key_prefix;
    let record_of = |prefix: String| async move {
        let key = BlobKey::new(format!("{prefix}{BACKUP_RECORD}")).ok()?;
        let record = read(store, &key, None).await.ok()??;
        Some((record, key))
    };

    // Only a Kafka topic can be shared, and a prefix with a record has been used before.
    if own.log.is_none() || record_of(prefix.clone()).await.is_some() {
        return Ok(());
    }

    let siblings = sibling_prefixes(store, prefix).await.unwrap_or_default();
    let mut records = stream::iter(siblings).map(record_of).buffer_unordered(CONCURRENT_READS);
    while let Some(found) = records.next().await {
        let Some((other, key)) = found else { continue };
        if other.node == own.node && other.log == own.log {
            return Err(BootError::NameInLog { key: key.as_str().to_owned(), node: node.clone() });
        }
    }
    Ok(())
}

/// Returns the records that the node needs: one for its archive and one for its backups, if another node can reach them.
fn records(config: &Config, stores: &BlobStores, channels: &BootChannels) -> Vec<Presence> {
    // Nodes on one host share its name, and such a setup must keep working. Their segments go to alternate directories.
    let Some(node) = &config.intake.node_id else { return Vec::new() };
    let own = own_record(config, node);
    let prefix = &config.storage.key_prefix;
    let presence = |id, store: &Arc<dyn Blob>, key: String, conflict| {
        Some(Presence {
            id,
            store: Arc::clone(store),
            key: BlobKey::new(key).ok()?,
            own: own.clone(),
            conflict,
            has_exited,
            found: Arc::clone(&channels.found_unsafe),
            stop: channels.stop.subscribe(),
            is_held: false,
        })
    };

    let mut records = Vec::new();
    if config.has_role(Role::Storage) && is_shared(config, BlobScope::Segments) {
        let key = format!("{prefix}nodes/archive-{}.json", config.archive_config().node);
        let conflict = "archive directory; give each node its own intake.node_id";
        records.extend(presence("archive_presence", &stores.segments, key, conflict));
    }
    if config.backup.enabled && is_shared(config, BlobScope::Backup) {
        let key = format!("{prefix}{BACKUP_RECORD}");
        let conflict = "backups; give each node its own storage.key_prefix";
        records.extend(presence("backup_presence", &stores.backup, key, conflict));
    }
    records
}

/// Whether the object store of `scope` is remote, or outside the instance directory.
fn is_shared(config: &Config, scope: BlobScope) -> bool {
    let named = config.object_stores().into_iter().find(|named| named.scope == scope);
    let root = named.and_then(|named| named.store.local_root(&config.local_root()));
    root.is_none_or(|root| !root.starts_with(config.instance_dir()))
}
