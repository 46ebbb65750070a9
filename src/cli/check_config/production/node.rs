//! The production checks of the host and of the node's own settings.

use std::path::Path;

use ankusa_actors::model::source::SourceSpec;

use super::findings::{Findings, Level, with_recommended_key, with_recommended_section};
use super::outlasts_a_weekend;
use crate::cli::check_config::{file_access, sandbox};
use crate::cli::old_versions;
use crate::config::key::child;
use crate::config::sections::backup::{has_unprobed_bucket, on_store_disk};
use crate::config::sections::health::{HEARTBEAT_URL, NOTIFY};
use crate::config::sections::http::PUBLIC_URL;
use crate::config::{Block, Config, Role, SourceStoreType, WalType, written_text};
use crate::node::{limits, memory};
use crate::sources::recommended;

/// A provider that resends its backlog exceeds a smaller `quarantine.burst`.
const MIN_QUARANTINE_BURST: u64 = 1_000;

/// A smaller `quarantine.max_bytes` is full after such a burst of 16 KiB hooks.
const MIN_QUARANTINE_BYTES: u64 = 16 << 20;

/// The default history, and the archive of `init`.
const HISTORY_DAYS: u32 = 30;

/// Twice the recommended `intake.bucket.interval_ms`, which can be at most half of `intake.publish_timeout_ms`.
const MIN_PUBLISH_TIMEOUT_MS: u64 = 500;

/// The magic numbers of tmpfs, ramfs and overlayfs, whose files end with the host or the container.
const VOLATILE_FILE_SYSTEMS: [u64; 3] = [0x0102_1994, 0x8584_58f6, 0x794c_7630];

/// Whether a path, or its nearest ancestor that exists, is in memory or in a container's own layer.
fn is_volatile(path: &Path) -> bool {
    let Some(found) = path.ancestors().find_map(|path| rustix::fs::statfs(path).ok()) else {
        return false;
    };
    VOLATILE_FILE_SYSTEMS.map(i128::from).contains(&i128::from(found.f_type))
}

pub(super) fn check_host(config: &Config, findings: &mut Findings) {
    let data_dir = &config.node.data_dir;
    if config.has_store() && config.node.follows_working_directory {
        findings.loss(
            "node.data_dir",
            "a start in another directory opens an empty store; write an absolute path",
        );
    }
    if config.has_store() && is_volatile(data_dir) {
        let level = if config.wal.kind == WalType::Disk { Level::Loss } else { Level::Advice };
        let text = "is in memory or in a container's own file system, which a restart can erase; use a persistent volume";
        findings.add(level, "node.data_dir", text);
    }

    for text in [memory::shortage(config), limits::shortage(config)].into_iter().flatten() {
        findings.advice("host", text);
    }
}

pub(super) fn check_directories(config: &Config, file: &Path, findings: &mut Findings) {
    if let Some(text) = sandbox::problem(config, file) {
        // A node that has run may use another unit. If its writes fail, its status reports that.
        let has_run = config.instance_dir().join("store/CURRENT").exists();
        findings.add(if has_run { Level::Advice } else { Level::Loss }, "host", text);
    }
    for text in file_access::of_backups(config) {
        findings.advice("storage", text);
    }
}

/// Checks that hooks survive the loss of the volume or the host.
pub(super) fn check_durability(config: &Config, findings: &mut Findings) {
    if !config.backup.enabled {
        let text = with_recommended_section("a lost volume loses every undelivered hook", "backup");
        findings.loss("backup.enabled", text + ", and put storage in a bucket");
    }

    if config.wal.kind == WalType::Disk && config.has_role(Role::Edge) {
        let consequence = "a lost host loses the hooks since the last backup";
        let text = if has_unprobed_bucket(config) {
            format!(
                "{consequence}; the intake log needs a bucket with conditional writes, and that of the backups has probe: false. \
                 To change the bucket, see docs/reference/durability.md#without-conditional-writes"
            )
        } else {
            let node_id = config.intake.node_id.as_deref().unwrap_or("node-a");
            let intake = recommended::section("intake").replace("node-a", node_id);
            format!("{} and {intake}", with_recommended_section(consequence, "wal"))
        };
        findings.loss("wal.type", text);
    }

    let is_dual = config.wal.kind == WalType::Dual;
    if is_dual && !config.intake.verify_topic && config.bucket_log().is_none() {
        findings.loss(
            "intake.verify_topic",
            "the topic may have too few replicas or too short a retention; remove this key",
        );
    }
    if is_dual && !config.intake.accepts_without_log() {
        findings.advise_setting(
            "intake.when_down",
            "hooks get 503 while the intake log is down, and some providers never retry; on a persistent volume, the node can accept them",
        );
    }
}

pub(super) fn check_backups(config: &Config, findings: &mut Findings) {
    let backup = &config.backup;
    if !backup.enabled {
        return;
    }
    for text in on_store_disk(config) {
        findings.loss("storage", text);
    }

    let mut advise = |key, consequence| {
        findings.advice(&child("backup", key), with_recommended_key(consequence, "backup", key));
    };
    if backup.keep_days.is_none() {
        advise("keep_days", "backups reach back minutes, too few to undo a purge");
    }
    if backup.signing_key.is_none() {
        advise("signing_key", "write access to the bucket can plant hooks");
    }
    if backup.verify_interval_ms.is_none() {
        advise("verify_interval_ms", "only a restore finds a corrupt backup");
    }
}

pub(super) fn check_object_stores(config: &Config, findings: &mut Findings) {
    let backup = &config.backup;
    let stores =
        [("storage", Some(&config.storage.store)), ("backup.store", backup.store.as_ref())];
    for (key, store) in stores {
        let Some(store) = store else { continue };
        // Backups need no conditional writes, unless their store has the intake log too.
        let has_only_backups = key == "backup.store" && config.wal.kind == WalType::Disk;
        if store.probe == Some(false) && !has_only_backups {
            findings.loss(
                &child(key, "probe"),
                "a store that ignores conditional writes would lose data unnoticed; remove this key",
            );
        }

        // The rest concerns a local store with an absolute path, on a node that takes backups.
        let Some(root) = store.local_root(Path::new("")) else { continue };
        if !root.is_absolute() || !backup.enabled {
            continue;
        }
        if !root.is_dir() {
            let text = format!("{} does not exist; mount its volume, or create it", root.display());
            findings.loss(key, text);
        }
        if is_volatile(&root) {
            findings.loss(
                key,
                "is in memory or in a container's own file system; use a bucket or another volume",
            );
        }
    }
}

/// Advises a rule for the old versions of a bucket that has them by default. Only a request shows whether another S3 bucket has
/// them, so this returns that as an unchecked point.
pub(super) fn check_old_versions(config: &Config, findings: &mut Findings) -> Option<String> {
    let mut buckets = config.object_stores();
    buckets.retain(|named| matches!(named.store.block, Block::S3(_)));

    if let Some(named) = buckets.iter().find(|named| old_versions::is_of_backblaze(named)) {
        findings.advice(&named.key, old_versions::warning(named.prefix));
        return None;
    }
    let rule = old_versions::rule(buckets.first()?.prefix);
    Some(format!("versioning: if `ankusa blob-check` warns of it, the bucket needs {rule}"))
}

/// Checks the settings that determine the bill of an object store. Any value but the default is the operator's choice.
pub(super) fn check_request_costs(config: &Config, findings: &mut Findings) {
    let default = Config::default();

    // Without the log, an early segment can save hooks from a lost host.
    if config.wal.kind == WalType::Dual
        && config.has_role(Role::Storage)
        && config.storage.roll_ms == default.storage.roll_ms
    {
        findings.advise_setting(
            "storage.roll_ms",
            "many small archive objects cost requests, and slow down searches",
        );
    }

    if config.bucket_log().is_some()
        && config.intake.bucket.interval_ms == default.intake.bucket.interval_ms
        && config.intake.publish_timeout_ms >= MIN_PUBLISH_TIMEOUT_MS
    {
        findings.advise_setting(
            "intake.bucket.interval_ms",
            "a busy node pays for ten writes to its log per second, and four suffice",
        );
    }
}

/// Checks how long hooks are archived, recorded and retried.
pub(super) fn check_retention(config: &Config, findings: &mut Findings) {
    if !config.has_role(Role::Storage) {
        let text = "a delivered hook cannot be sent again; remove `archive: false`, or add storage to node.roles";
        findings.advice("archive", text);
    } else if config.archive.retention_days.is_none()
        && config.storage.is_set
        && config.storage.store.local_root(Path::new("")).is_some()
    {
        let consequence = "the archive grows until its volume is full";
        let text = with_recommended_key(consequence, "archive", "retention_days");
        findings.advice("archive.retention_days", text);
    }

    let archive_days = config.archive.retention_days.unwrap_or(u32::MAX).min(HISTORY_DAYS);
    if let Some(history) = config.history
        && config.has_role(Role::Storage)
        && history.retention_days < archive_days
    {
        let consequence =
            "an older hook is still archived, but its event id and its outcome cannot be looked up";
        let entry = format!("retention_days: {archive_days}");
        findings.advise_entry("history.retention_days", consequence, "history", &entry);
    }

    if !outlasts_a_weekend(config.retries()) {
        findings.advice(
            "dispatch.retry",
            "a worker that is down for a weekend causes dead letters; remove this key, and the node retries for three days",
        );
    }
}

pub(super) fn check_quarantine(config: &Config, findings: &mut Findings) {
    if config.sources.values().all(SourceSpec::verifies_nothing) {
        return;
    }

    if config.quarantine.max_bytes < MIN_QUARANTINE_BYTES {
        findings.loss(
            "quarantine.max_bytes",
            "with a wrong secret, the pen is soon full and hooks get 503; remove this key",
        );
    }

    let burst = config.quarantine.burst;
    if burst < MIN_QUARANTINE_BURST {
        let text = format!(
            "with a wrong secret, a burst of more than {burst} hooks gets 429; remove this key"
        );
        findings.loss("quarantine.burst", text);
    }
}

/// Whether the configuration is evidently meant for more than one node. `text` is the file.
pub(super) fn is_one_of_several(config: &Config, text: &str) -> bool {
    // Only the file shows that a name comes from a variable.
    let has_variable = |key| written_text(text, key).is_some_and(|name| name.contains("${"));
    let mut catch_ups = config.sources.values().flat_map(|source| &source.catch_up);

    config.intake.peers
        || has_variable("intake.node_id")
        || has_variable("storage.key_prefix")
        || config.source_store.kind == SourceStoreType::Redis
        || catch_ups.any(|catch_up| catch_up.node_id.is_some())
}

pub(super) fn check_several_nodes(config: &Config, findings: &mut Findings) {
    if !config.intake.peers {
        findings.advice(
            "intake.peers",
            "with several nodes, no other node delivers the hooks of a lost or removed node; under intake, write peers: true",
        );
    }
    if config.shutdown.lame_duck_ms == 0 {
        findings.advice(
            "shutdown.lame_duck_ms",
            "a stopping node closes its port before a load balancer notices; under shutdown, write lame_duck_ms: 5s",
        );
    }

    for (id, source) in &config.sources {
        if source.enabled && source.dedupe.is_none() {
            findings.advice(
                &child(&child("sources", id), "dedupe"),
                "a hook that a load balancer retries on another node can reach the worker twice, with different idempotency keys; \
                 name the event's id, or write dedupe: {json: \".\"} if no two events have the same body",
            );
        }
        if source.enabled && source.sinks.iter().any(|sink| sink.wants_latest()) {
            findings.advice(
                &child(&child("sources", id), "sinks"),
                "ordered.latest compares only the hooks of one node, so an older hook on another node can be delivered last; \
                 let the load balancer route this source to one node",
            );
        }
    }
}

/// Checks that a person learns of a problem. `text` is the file.
pub(super) fn check_paging(config: &Config, text: &str, findings: &mut Findings) {
    // An admin port beyond loopback is the only sign of a Prometheus that the configuration has.
    let is_scraped = config.admin.enabled && !config.admin.ip.is_loopback();
    if !is_scraped && config.health.notify.is_empty() {
        findings.advice(
            NOTIFY,
            "unless Prometheus watches this node, no warning reaches a person; under health, write notify: [{url: \"${file:/PATH}\"}] \
             with the webhook URL of your chat in that file",
        );
    }
    if !is_scraped && config.health.heartbeat_url.is_none() {
        findings.advice(
            HEARTBEAT_URL,
            "unless Prometheus or a cron job watches this node, its death pages nobody; under health, write heartbeat_url: URL \
             with a check of a heartbeat service",
        );
    }

    if !is_scraped && config.has_role(Role::Edge) && config.http.public_url.is_none() {
        findings.advice(
            PUBLIC_URL,
            "a dead proxy loses every hook while the node looks healthy; under http, write public_url with the address that \
             providers use, such as https://hooks.example.com",
        );
    }

    // Peers share their file and their secrets, so only a variable can give each its own URL.
    if config.intake.peers
        && let Some(url) = written_text(text, HEARTBEAT_URL)
        && (!url.replace("${file:", "").contains("${") || has_name_only_in_query(config))
    {
        findings.advice(
            HEARTBEAT_URL,
            "if the nodes share this URL, a healthy node hides a failed one; give each node its own check, with heartbeat_url: \"${HEARTBEAT_URL}\"",
        );
    }
}

/// Uptime Kuma identifies a monitor by the path, so a node's name at the end of its URL only changes an ignored parameter.
fn has_name_only_in_query(config: &Config) -> bool {
    let parts = config.health.heartbeat_url.as_ref().and_then(|url| url.reveal().split_once('?'));
    parts.zip(config.intake.node_id.as_deref()).is_some_and(|((path, query), name)| {
        path.contains("/api/push/") && !path.ends_with(name) && query.ends_with(name)
    })
}

/// Checks the node's network access and its secrets. `text` is the file.
pub(super) fn check_access(config: &Config, text: &str, findings: &mut Findings) {
    if config.has_role(Role::Edge)
        && config.http.tls.cert_file.is_none()
        && config.http.trusted_proxies.is_empty()
    {
        findings.advice(
            "http.trusted_proxies",
            "providers need HTTPS; list the proxy that serves it, or set http.tls",
        );
    }
    if config.egress.allow_private {
        findings.advice(
            "egress.allow_private",
            "sinks can reach every private address; list your workers' networks in egress.allow instead",
        );
    }

    if !config.admin.enabled {
        findings.advice("admin.enabled", "nothing can scrape the node's metrics; remove this key");
    }

    if config.source_store.kind != SourceStoreType::Static && config.secrets == Default::default() {
        findings.advice(
            "secrets.kek",
            "the secrets of runtime sources are stored in plaintext; set it to the output of `openssl rand -base64 32`",
        );
    }
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    if lines.any(|line| line.contains("secret: \"${") && !line.contains("${file:")) {
        findings.advice(
            "sources",
            "a secret in a variable changes only with a restart; write \"${file:/PATH}\"",
        );
    }
}
