//! The bodies of `/ready` and `/health`, which every port serves.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Serialize, Serializer};

/// It is `ok` while the process can respond, regardless of the store's state.
#[derive(Clone, Copy, Debug, Default, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LivenessStatus {
    #[default]
    Ok,
}

/// The body of `/health` on a port that is not for operators, and therefore omits the version and the roles.
#[derive(Debug, Default, Serialize)]
pub struct BriefLiveness<'a> {
    status: LivenessStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    instance: Option<&'a str>,
}

impl<'a> BriefLiveness<'a> {
    pub const fn of_instance(instance: &'a str) -> Self {
        Self { status: LivenessStatus::Ok, instance: Some(instance) }
    }
}

/// Whether a hook that is sent now would be accepted, and the result of each check.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Ready")]
pub struct ReadyReport {
    pub status: ReadyStatus,
    pub instance: String,
    /// `none` in direct mode and on a claim gateway without a store. `disk` is then absent.
    pub store: CheckResult,
    #[serde(skip_serializing_if = "CheckResult::is_none")]
    pub disk: CheckResult,
    /// Present with `wal.type: dual`. It is `failing` while `reasons.intake` is `down` (the log is unreachable), `bypassed` (hooks
    /// are accepted without the log, and the status stays `ready`), `recovering`, `log_replaced`, `awaiting_backup`, `replaying`,
    /// `wrong_clock` (Kafka rejects this host's timestamps) or `writes_failing` (hooks get 503, but the status stays `ready` so
    /// that some arrive as probes).
    #[serde(skip_serializing_if = "CheckResult::is_none")]
    pub intake: CheckResult,
    /// Present in direct mode. `reasons.sinks` is `publish_failed` or `not_running`.
    #[serde(skip_serializing_if = "CheckResult::is_none")]
    pub sinks: CheckResult,
    /// Present only while the ingest listener is down after repeated failures. `reasons.ingest` is then `not_running`.
    #[serde(skip_serializing_if = "CheckResult::is_none")]
    pub ingest: CheckResult,
    /// Present only while hooks are rejected with `dlq_full`. `reasons.dlq` is then `archive_disabled`, `awaiting_archive` or
    /// `not_archived`.
    #[serde(skip_serializing_if = "CheckResult::is_none")]
    pub dlq: CheckResult,
    /// Present with `backup.max_age_ms`, and while the store is not current. While it is `failing`, `reasons.backup` is
    /// `not_current` or `stale`. A stale backup affects `status` only with `backup.require_fresh`.
    #[serde(skip_serializing_if = "CheckResult::is_none")]
    pub backup: CheckResult,
    /// The reason of each check that fails, by its name.
    #[serde(skip_serializing_if = "ReadyReasons::is_empty")]
    #[schemars(with = "BTreeMap<String, String>")]
    pub reasons: ReadyReasons,
    /// The commands that resolve a full dead-letter queue, or a store that is not current.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// Present while the node restores, recovers or opens its store at boot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub startup: Option<Startup>,
}

impl ReadyReport {
    /// `checks` has the name of each check that applies, and the reason if it fails.
    pub(super) fn new(
        status: ReadyStatus,
        instance: &str,
        checks: &[(&'static str, Option<&'static str>)],
    ) -> Self {
        let result = |name: &str| match checks.iter().find(|(check, _)| *check == name) {
            Some((_, None)) => CheckResult::Ok,
            Some((_, Some(_))) => CheckResult::Failing,
            None => CheckResult::None,
        };
        let failures = checks.iter().filter_map(|&(check, reason)| Some((check, reason?)));
        Self {
            status,
            instance: instance.to_owned(),
            store: result("store"),
            disk: result("disk"),
            intake: result("intake"),
            sinks: result("sinks"),
            ingest: result("ingest"),
            dlq: result("dlq"),
            backup: result("backup"),
            reasons: ReadyReasons(failures.collect()),
            advice: None,
            startup: None,
        }
    }

    /// The report of a node whose actors do not run yet.
    pub fn starting(instance: &str, startup: Startup) -> Self {
        let mut checks = vec![("store", Some("not_running")), ("disk", None)];
        if startup.progress.phase == StartupPhase::Recovering {
            checks.push(("intake", Some("recovering")));
        }
        Self { startup: Some(startup), ..Self::new(ReadyStatus::Unavailable, instance, &checks) }
    }

    pub fn is_ready(&self) -> bool {
        self.status == ReadyStatus::Ready
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReadyStatus {
    Ready,
    Unavailable,
    /// The node is stopping.
    Draining,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CheckResult {
    Ok,
    Failing,
    /// The check does not apply. Only `store` is then present.
    None,
}

impl CheckResult {
    const fn is_none(&self) -> bool {
        matches!(self, Self::None)
    }
}

/// Each failing check and its reason. It is written as an object, in the order of the checks.
#[derive(Debug)]
pub struct ReadyReasons(Vec<(&'static str, &'static str)>);

impl ReadyReasons {
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for ReadyReasons {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().copied())
    }
}

/// The phase of the boot and its progress. The phase determines which of the optional fields are present.
#[derive(Debug, Serialize, JsonSchema)]
pub struct Startup {
    #[serde(flatten)]
    pub progress: StartupProgress,
    pub elapsed_ms: u64,
}

#[derive(Debug, Default, Serialize, JsonSchema)]
pub struct StartupProgress {
    pub phase: StartupPhase,
    /// Another node with the same id or prefix is stopping. The boot continues when it has exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for_previous_node: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_done: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_total: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub segments: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub days_done: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub days: Option<usize>,
    /// The intake log is unreachable, or fails its check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_for_log: Option<bool>,
    /// The next position of the intake log to replay.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<u64>,
    /// The position at which the replay ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wal_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StartupPhase {
    #[default]
    Preparing,
    Restoring,
    Reconciling,
    Recovering,
    Opening,
}
