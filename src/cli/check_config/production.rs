//! `ankusa check-config --production`: the points of the production checklist that need neither a person nor a connection.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;

use ankusa_actors::model::conventions::BodyLimits;
use ankusa_actors::model::filter::Selector;
use ankusa_actors::model::retry::Retries;
use ankusa_actors::model::sink_spec::SinkKind;
use ankusa_actors::model::source::{OnVerifyFailure, SourceSpec};
use ankusa_actors::model::units::DAY_MS;
use ankusa_actors::model::verify::{Resigner, Verifier, VerifyType};
use serde::Serialize;
use serde_json::{Value, json};

use crate::cli::print;
use crate::cli::recommended::{
    AS_PROVIDER, ON_VERIFY_FAILURE, PERMANENT_STATUSES, TIMEOUT, entry, section,
};
use crate::config::key::child;
use crate::config::sections::backup::on_store_disk;
use crate::config::{Config, Role, SourceStoreType, WalType};
use crate::node::{limits, memory};

/// A provider that resends its backlog exceeds a smaller `quarantine.burst`.
const MIN_QUARANTINE_BURST: u64 = 1_000;

/// A smaller `quarantine.max_bytes` is full after such a burst of 16 KiB hooks.
const MIN_QUARANTINE_BYTES: u64 = 16 << 20;

/// The default of an HTTP sink's `timeout_ms`.
const DEFAULT_TIMEOUT_MS: u64 = 5_000;

/// The magic numbers of tmpfs, ramfs and overlayfs, whose files end with the host or the container.
const VOLATILE_FILE_SYSTEMS: [u64; 3] = [0x0102_1994, 0x8584_58f6, 0x794c_7630];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    /// Hooks could be lost.
    Loss,
    Advice,
}

#[derive(Serialize)]
struct Finding {
    level: Level,
    key: String,
    message: String,
}

#[derive(Default)]
struct Findings {
    all: Vec<Finding>,
    /// The advised entries that can be copied unchanged, by the mapping that they belong in.
    entries: BTreeMap<String, Vec<&'static str>>,
}

impl Findings {
    fn loss(&mut self, applies: bool, key: &str, message: impl Into<String>) {
        self.add(applies, Level::Loss, key, message.into());
    }

    fn advice(&mut self, applies: bool, key: &str, message: impl Into<String>) {
        self.add(applies, Level::Advice, key, message.into());
    }

    /// Advises the recommended value of `key`, which starts with the name of its section.
    fn setting(&mut self, applies: bool, key: &str, consequence: &str) {
        let mut path = key.split('.');
        let [name, first] = [path.next(), path.next()].map(Option::unwrap_or_default);
        self.advice(applies, key, write_key(consequence, name, first));
        self.entry(applies, name, entry(name, first));
    }

    /// Advises an `entry` of the mapping `parent`.
    fn write(
        &mut self,
        applies: bool,
        key: &str,
        consequence: &str,
        (parent, entry): (&str, &'static str),
    ) {
        self.advice(applies, key, format!("{consequence}; write {entry}"));
        self.entry(applies, parent, entry);
    }

    fn entry(&mut self, applies: bool, parent: &str, entry: &'static str) {
        if applies {
            self.entries.entry(parent.to_owned()).or_default().push(entry);
        }
    }

    fn add(&mut self, applies: bool, level: Level, key: &str, message: String) {
        self.all.extend(applies.then(|| Finding { level, key: key.to_owned(), message }));
    }
}

/// Describes a consequence, and quotes the recommended section.
fn write(consequence: &str, name: &str) -> String {
    format!("{consequence}; write {}", section(name))
}

/// The same for one key. The section's other keys may have values that must not change.
fn write_key(consequence: &str, name: &str, key: &str) -> String {
    format!("{consequence}; under {name}, write {}", entry(name, key))
}

/// Exits 1 if hooks could be lost. `text` is the file, as far as it can be read again.
pub(super) fn run(config: &Config, file: &Path, text: &str, json: bool) -> ExitCode {
    let mut findings = Findings::default();
    host(config, &mut findings);
    directories(config, file, &mut findings);
    if config.has_store() && config.wal.kind != WalType::None {
        durability(config, &mut findings);
        stores(config, &mut findings);
        requests(config, &mut findings);
        queue(config, &mut findings);
        if config.has_role(Role::Edge) && is_one_of_several(config, text) {
            several_nodes(config, &mut findings);
        }
        findings.setting(
            config.critical_from.is_none(),
            "health.critical_from",
            "up to nine undelivered hooks are only a warning",
        );
    }
    for (id, spec) in &config.sources {
        source(config, &child("sources", id), spec, &mut findings);
    }
    access(config, text, &mut findings);
    let Findings { all: mut findings, entries } = findings;
    findings.sort_by_key(|finding| finding.level);
    let losses = findings.iter().filter(|finding| finding.level == Level::Loss).count();
    let mut unchecked =
        vec!["the object stores: run `ankusa blob-check` and `ankusa backup rehearse`"];
    unchecked
        .extend((config.source_store.kind != SourceStoreType::Static).then_some("runtime sources"));
    let mut report = String::new();
    if json {
        report = format!(
            "{}\n",
            json!({"ok": losses == 0, "findings": findings, "unchecked": unchecked})
        );
    } else {
        for Finding { level, key, message } in &findings {
            let level = if *level == Level::Loss { "LOSS" } else { "advice" };
            report += &format!("{level}: {key}: {message}\n");
        }
        if !entries.is_empty() {
            report += "for the settings of `ankusa init`, merge these keys into their sections, check again, and restart:\n";
            report
                .extend(entries.iter().map(|(at, it)| format!("  {at}: {{{}}}\n", it.join(", "))));
        }
        report.extend(unchecked.iter().map(|what| format!("not checked: {what}\n")));
        report += &match losses {
            0 => format!("production OK: {}\n", super::summary(config)),
            _some => "not ready for production: hooks could be lost for each reason marked LOSS\n"
                .to_owned(),
        };
    }
    let printed = print(&report);
    if losses == 0 { printed } else { ExitCode::FAILURE }
}

/// Whether a path, or its nearest ancestor that exists, is in memory or in a container's own layer.
fn is_volatile(path: &Path) -> bool {
    let found = path.ancestors().find_map(|path| rustix::fs::statfs(path).ok());
    found.is_some_and(|it| VOLATILE_FILE_SYSTEMS.map(i128::from).contains(&i128::from(it.f_type)))
}

fn host(config: &Config, findings: &mut Findings) {
    let data_dir = &config.node.data_dir;
    findings.loss(
        config.has_store() && data_dir.is_relative(),
        "node.data_dir",
        "a start in another directory opens an empty store; write an absolute path",
    );
    let level = if config.wal.kind == WalType::Disk { Level::Loss } else { Level::Advice };
    let text = "is in memory or in a container's own file system, which a restart can erase; use a persistent volume";
    findings.add(
        config.has_store() && is_volatile(data_dir),
        level,
        "node.data_dir",
        text.to_owned(),
    );
    for text in [memory::shortage(config), limits::shortage(config)].into_iter().flatten() {
        findings.advice(true, "host", text);
    }
}

fn directories(config: &Config, file: &Path, findings: &mut Findings) {
    if let Some(text) = super::sandbox::problem(config, file) {
        // A node that has run may use another unit. If its writes fail, its status reports that.
        let has_run = config.instance_dir().join("store/CURRENT").exists();
        findings.add(true, if has_run { Level::Advice } else { Level::Loss }, "host", text);
    }
    for text in super::file_access::of_backups(config) {
        findings.advice(true, "storage", text);
    }
}

fn durability(config: &Config, findings: &mut Findings) {
    let backup = &config.backup;
    let text = write("a lost volume loses every undelivered hook", "backup");
    findings.loss(!backup.enabled, "backup.enabled", text + ", and put storage in a bucket");
    let text = write("a lost host loses the hooks since the last backup", "wal");
    findings.loss(
        config.wal.kind == WalType::Disk && config.has_role(Role::Edge),
        "wal.type",
        format!(
            "{text} and {}",
            section("intake")
                .replace("node-a", config.intake.node_id.as_deref().unwrap_or("node-a"))
        ),
    );
    findings.loss(
        config.wal.kind == WalType::Dual
            && !config.intake.verify_topic
            && config.bucket_log().is_none(),
        "intake.verify_topic",
        "the topic may have too few replicas or too short a retention; remove this key",
    );
    findings.setting(
        config.wal.kind == WalType::Dual && !config.accepts_without_log,
        "intake.when_down",
        "hooks get 503 while the intake log is down, and some providers never retry; on a persistent volume, the node can accept them",
    );
    if backup.enabled {
        for text in on_store_disk(config) {
            findings.loss(true, "storage", text);
        }
        for (is_missing, key, consequence) in [
            (
                backup.keep_days.is_none(),
                "keep_days",
                "backups reach back minutes, too few to undo a purge",
            ),
            (
                backup.signing_key.is_none(),
                "signing_key",
                "write access to the bucket can plant hooks",
            ),
            (
                backup.verify_interval_ms.is_none(),
                "verify_interval_ms",
                "only a restore finds a corrupt backup",
            ),
        ] {
            findings.advice(
                is_missing,
                &child("backup", key),
                write_key(consequence, "backup", key),
            );
        }
    }
}

/// Any value but the default is the operator's choice.
fn requests(config: &Config, findings: &mut Findings) {
    let default = Config::default();
    // Without the log, an early segment can save hooks from a lost host.
    findings.setting(
        config.wal.kind == WalType::Dual
            && config.has_role(Role::Storage)
            && config.storage.roll_ms == default.storage.roll_ms,
        "storage.roll_ms",
        "many small archive objects cost requests, and slow down searches",
    );
    findings.setting(
        config.bucket_log().is_some()
            && config.intake_bucket.interval_ms == default.intake_bucket.interval_ms
            // The interval can be at most half of this.
            && config.intake.publish_timeout_ms >= 500,
        "intake.bucket.interval_ms",
        "a busy node pays for ten writes to its log per second, and four suffice unless one connection sends more hooks than that",
    );
}

/// Whether the configuration is evidently meant for more than one node. `text` is the file.
fn is_one_of_several(config: &Config, text: &str) -> bool {
    let file: Value = serde_saphyr::from_str(text).unwrap_or_default();
    let names = [&file["intake"]["node_id"], &file["storage"]["key_prefix"]];
    config.has_peers
        || names.iter().any(|name| name.as_str().is_some_and(|it| it.contains("${")))
        || config.source_store.kind == SourceStoreType::Redis
        || config.sources.values().flat_map(|it| &it.catch_up).any(|it| it.node_id.is_some())
}

fn several_nodes(config: &Config, findings: &mut Findings) {
    findings.advice(
        !config.has_peers,
        "intake.peers",
        "with several nodes, no other node delivers the hooks of a lost or removed node; under intake, write peers: true",
    );
    findings.advice(
        config.shutdown.lame_duck_ms == 0,
        "shutdown.lame_duck_ms",
        "a stopping node closes its port before a load balancer notices; under shutdown, write lame_duck_ms: 5s",
    );
    for (id, source) in config.sources.iter().filter(|(_, source)| source.enabled) {
        findings.advice(
            source.dedupe.is_none(),
            &child(&child("sources", id), "dedupe"),
            "a hook that a load balancer retries on another node can reach the worker twice, with different idempotency keys; \
             name the event's id, or write dedupe: {json: \".\"} if no two events have the same body",
        );
    }
}

fn stores(config: &Config, findings: &mut Findings) {
    let backup = &config.backup;
    let stores =
        [("storage", Some(&config.storage.store)), ("backup.store", backup.store.as_ref())];
    for (key, store) in stores.into_iter().filter_map(|(key, store)| Some((key, store?))) {
        findings.loss(
            store.probe == Some(false),
            &child(key, "probe"),
            "a store that ignores conditional writes would lose data unnoticed; remove this key",
        );
        let root = store.local_root(Path::new("")).filter(|root| root.is_absolute());
        let Some(root) = root.filter(|_| backup.enabled) else { continue };
        findings.loss(
            !root.is_dir(),
            key,
            format!("{} does not exist; mount its volume, or create it", root.display()),
        );
        findings.loss(
            is_volatile(&root),
            key,
            "is in memory or in a container's own file system; use a bucket or another volume",
        );
    }
}

fn queue(config: &Config, findings: &mut Findings) {
    let archives = config.has_role(Role::Storage);
    findings.advice(
        !archives,
        "archive",
        write("a delivered hook cannot be sent again", "archive"),
    );
    findings.advice(
        archives
            && config.archive.retention_days.is_none()
            && config.storage.store.local_root(Path::new("")).is_some(),
        "archive.retention_days",
        write_key("the archive grows until its volume is full", "archive", "retention_days"),
    );
    findings.advice(
        config.history.is_none(),
        "history",
        write("delivered hooks cannot be looked up", "history"),
    );
    findings.advice(
        !outlasts_a_weekend(retries(config)),
        "dispatch.retry",
        write("a worker that is down for a weekend causes dead letters", "dispatch"),
    );
    let burst = config.quarantine.burst;
    let verifies = !config.sources.values().all(SourceSpec::verifies_nothing);
    findings.loss(
        verifies && config.quarantine.max_bytes < MIN_QUARANTINE_BYTES,
        "quarantine.max_bytes",
        "with a wrong secret, the pen is soon full and hooks get 503; remove this key",
    );
    findings.loss(
        verifies && burst < MIN_QUARANTINE_BURST,
        "quarantine.burst",
        write(
            &format!("with a wrong secret, a burst of more than {burst} hooks gets 429"),
            "quarantine",
        ),
    );
}

fn retries(config: &Config) -> Retries {
    Retries::new(config.dispatch.retry.into(), config.retry_max_elapsed_ms)
}

fn outlasts_a_weekend(retries: Retries) -> bool {
    retries.horizon_ms() >= 2 * DAY_MS
}

fn source(config: &Config, key: &str, source: &SourceSpec, findings: &mut Findings) {
    if !source.enabled {
        return;
    }
    let (kind, is_open) = (source.verify.kind, source.verifies_nothing());
    let text = "anyone who knows the URL can send hooks; `ankusa init --provider NAME --print` prints a provider's block";
    findings.advice(is_open, &child(key, "verify"), text);
    if !is_open {
        failed_verification(key, source, findings);
    }
    findings.loss(
        json!([source.verify.url, source.remote_keys]).to_string().contains("//hooks.example/"),
        &child(key, "verify"),
        "every hook fails verification; replace hooks.example with the name that the provider was given",
    );
    findings.advice(
        kind == VerifyType::Github && source.catch_up.is_none() && config.wal.kind != WalType::None,
        &child(key, "catch_up"),
        "GitHub does not retry while the node is down; write catch_up: {type: github, hook: repos/OWNER/REPO/hooks/ID, token: TOKEN}",
    );
    let sent_bytes = BodyLimits { ceiling_bytes: usize::MAX, is_global_set: false }.of(source);
    if let Some((sent, logged)) = sent_bytes.zip(config.intake_body_limit()) {
        let text =
            format!("the provider sends up to {sent} bytes, and hooks above {logged} get 413");
        findings.loss(
            sent > logged,
            "intake.max_record_bytes",
            write_key(&text, "intake", "max_record_bytes"),
        );
    }
    findings.advice(
        kind == VerifyType::Github && source.max_body_bytes.is_some_and(|bytes| bytes < 25_000_000),
        &child(key, "max_body_bytes"),
        "GitHub sends up to 25 MB, and does not retry after 413; remove this key",
    );
    let limit = config.http.max_body_bytes;
    if let Some(sent) =
        sent_bytes.filter(|_| config.http.max_body_bytes_is_set && source.max_body_bytes.is_none())
    {
        let text = format!(
            "the provider sends up to {sent} bytes, and hooks above {limit} get 413; write max_body_bytes: {sent}"
        );
        findings.loss(sent > limit, &child(key, "max_body_bytes"), text);
    }
    findings.loss(
        !source.sinks.iter().any(|sink| sink.is_durable() && sink.is_enabled()),
        &child(key, "sinks"),
        "no enabled sink stores or handles a hook; add {type: http, name: worker, url: URL, secret: SECRET}",
    );
    findings.advice(
        Selector::of(source).is_ok_and(|it| it.discards() && it.has_filters()),
        &child(key, "unmatched"),
        "a wrong filter deletes acknowledged hooks; write unmatched: archive",
    );
    if config.wal.kind != WalType::None {
        sinks(config, key, source, findings);
    }
}

fn failed_verification(key: &str, source: &SourceSpec, findings: &mut Findings) {
    let (kind, header) = (source.verify.kind, source.verify.signature_header.as_deref());
    let needs_401 = matches!(kind, VerifyType::Discord | VerifyType::Shopify)
        || header.is_some_and(|name| name.eq_ignore_ascii_case("x-xero-signature"));
    let status = if needs_401 { " and quarantine_status: 401" } else { "" };
    let rejects = source.on_verify_failure == OnVerifyFailure::Reject;
    findings.add(
        rejects,
        // `init` of 0.3.0 wrote no quarantine for Discord, and that file must keep its exit code.
        if kind == VerifyType::Discord { Level::Advice } else { Level::Loss },
        &child(key, "on_verify_failure"),
        format!(
            "with a wrong secret, hooks get 401 and are not kept; write {ON_VERIFY_FAILURE}{status}"
        ),
    );
    findings.advice(
        needs_401 && !rejects && !source.quarantines_with_401(),
        &child(key, "quarantine_status"),
        format!(
            "the provider checks that a forged hook gets 401; write {ON_VERIFY_FAILURE}{status}"
        ),
    );
    findings.entry(rejects, key, ON_VERIFY_FAILURE);
    findings.entry(needs_401 && !source.quarantines_with_401(), key, "quarantine_status: 401");
}

/// Whether the source's signature can expire, and the node can renew it.
fn has_renewable_signature(source: &SourceSpec) -> bool {
    let can_expire = source.verify.kind == VerifyType::Jwt
        || matches!(source.verify.build(), Ok(Verifier::Signature(it)) if it.descriptor.timestamp.is_some());
    can_expire
        && Resigner::new(&source.verify, &source.remote_keys)
            .is_ok_and(|it| it.limitation().is_none())
}

/// Returns the consequence of a sink without `as_provider`, if that key suits the source.
fn without_as_provider(source: &SourceSpec) -> Option<&'static str> {
    if has_renewable_signature(source) {
        return Some(
            "the provider's signature can expire, so a worker that verifies it rejects delayed hooks",
        );
    }
    // With a token or a password, the key would give that credential to a sink that may belong to someone else.
    matches!(source.verify.build(), Ok(Verifier::Signature(_)))
        .then_some("a backlog can swamp a small worker that was written for the provider")
}

fn sinks(config: &Config, key: &str, source: &SourceSpec, findings: &mut Findings) {
    for (at, sink) in source.sinks.iter().enumerate() {
        let key = format!("{key}.sinks[{at}]");
        findings.advice(
            sink.name().is_none(),
            &key,
            "a change of the list can redirect its deliveries; write name: NAME",
        );
        let SinkKind::Http(http) = sink.kind() else { continue };
        let own = http.policy().map(|policy| policy.retries(retries(config)));
        findings.advice(
            outlasts_a_weekend(retries(config)) && own.is_ok_and(|own| !outlasts_a_weekend(own)),
            &child(&key, "retry"),
            "a worker that is down for a weekend causes dead letters; remove this key",
        );
        if let Some(consequence) = without_as_provider(source) {
            let applies = !http.as_provider && http.transform.is_none();
            findings.write(applies, &child(&key, "as_provider"), consequence, (&key, AS_PROVIDER));
        }
        findings.write(
            http.timeout_ms == DEFAULT_TIMEOUT_MS && config.dispatch.attempt_timeout_ms >= 30_000,
            &child(&key, "timeout_ms"),
            "a worker that needs over five seconds gets the hook repeatedly",
            (&key, TIMEOUT),
        );
        let is_temporary =
            |status: &u16| matches!(status, 400 | 401 | 403 | 404 | 408 | 429 | 500..);
        let is_verifiable = http.secret.is_some()
            || http.auth.is_some()
            || (http.as_provider && !source.verifies_nothing());
        findings.advice(
            !is_verifiable,
            &key,
            "the worker cannot verify deliveries; add a secret from `ankusa secret new`",
        );
        findings.write(
            http.permanent_statuses.as_ref().is_none_or(|all| all.iter().any(is_temporary)),
            &key,
            "a gateway's 404 during a deploy, or a worker's 400 for a temporary failure, causes dead letters",
            (&key, PERMANENT_STATUSES),
        );
    }
}

fn access(config: &Config, text: &str, findings: &mut Findings) {
    findings.advice(
        config.has_role(Role::Edge)
            && config.http.tls.cert_file.is_none()
            && config.http.trusted_proxies.is_empty(),
        "http.trusted_proxies",
        "providers need HTTPS; list the proxy that serves it, or set http.tls",
    );
    findings.advice(
        config.egress.allow_private,
        "egress.allow_private",
        "sinks can reach every private address; list your workers' networks in egress.allow instead",
    );
    findings.advice(
        !config.admin.enabled,
        "admin.enabled",
        "nothing can scrape the node's metrics; remove this key",
    );
    findings.advice(
        config.admin.enabled && config.admin.tokens.is_empty(),
        "admin.tokens",
        "every local user can read and delete hooks; write [{name: admin, token: TOKEN, scopes: [\"*\"]}]",
    );
    findings.advice(
        config.source_store.kind != SourceStoreType::Static && config.secrets == Default::default(),
        "secrets.kek",
        "the secrets of runtime sources are stored in plaintext; set it to the output of `openssl rand -base64 32`",
    );
    let mut lines = text.lines().filter(|line| !line.trim_start().starts_with('#'));
    findings.advice(
        lines.any(|line| line.contains("secret: \"${") && !line.contains("${file:")),
        "sources",
        "a secret in a variable changes only with a restart; write \"${file:/PATH}\"",
    );
}
