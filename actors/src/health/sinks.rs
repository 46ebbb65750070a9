//! The health of each sink: the results of its attempts, and its backlog.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::HealthReader;
use super::findings::{Finder, Subject};
use super::{Findings, Health, Kind, Severity};
use crate::dispatch::inspect::backlog::{Backlog, Backlogs};
use crate::dispatch::inspect::failures::SinkFailures;
use crate::dispatch::{Pauses, QueueStatus, SinkHealth, SinkRef};
use crate::model::reply::DropCause;
use crate::sources::SourceSet;

/// The longest wait for dispatch and for a count of the backlogs. A report omits or reuses what takes longer.
pub(super) const REPORT_WAIT: Duration = Duration::from_secs(2);

/// A queue has no consumer after this long without a poll. It is three times the longest long poll.
const NO_CONSUMER_MS: u64 = 60_000;

/// The same while it has a lease, whose consumer may be too busy to poll.
const NO_BUSY_CONSUMER_MS: u64 = 15 * 60_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SinkState {
    Ok,
    Failing,
    Idle,
    Paused,
    /// A pull sink has a backlog and no lease, and was not polled for a minute.
    Unpolled,
    Disabled,
    /// A delivery has waited longer than `health.late_after_ms`.
    Late,
    /// No delivery has succeeded for a minute while one waited.
    Stalled,
    /// The sink has another item, such as dead letters.
    Impaired,
    // A client also reads the state of a later release as this one.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The state of one sink.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SinkStatus {
    pub source_id: String,
    /// The owner of the source.
    pub tenant_id: String,
    pub sink_id: String,
    pub kind: &'static str,
    pub destination: Option<String>,
    /// The destination that it refers to, if it does.
    pub destination_name: Option<String>,
    pub(crate) lacks_destination: bool,
    pub(super) is_destination_paused: bool,
    pub is_disabled: bool,
    /// Unix milliseconds.
    pub paused_at_ms: Option<u64>,
    /// `None` if dispatch is not running or did not respond in time.
    pub health: Option<SinkHealth>,
    /// `None` until the first count has finished.
    pub backlog: Option<Backlog>,
    /// It is a queue with `expire_after_ms`, whose messages may be lost.
    pub(super) expires: bool,
    pub(super) keeps_host: bool,
    pub(super) sends_no_credentials: bool,
    pub(super) failures: SinkFailures,
    /// The kinds of its findings.
    pub(crate) attention: Vec<Kind>,
}

/// The state of all sinks. Times are Unix milliseconds.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SinkReport {
    pub sinks: Vec<SinkStatus>,
    /// The backlog of the node.
    pub backlog: Option<Backlog>,
    pub counted_at_ms: Option<u64>,
    pub now_ms: u64,
}

impl SinkStatus {
    /// Whether the last attempt failed, unless only dismissed hooks are left.
    pub fn is_failing(&self) -> bool {
        // A consumer that has gone leaves failed leases behind, and is reported as missing instead.
        !self.lacks_consumer()
            && !self.backlog.is_some_and(|backlog| backlog.is_dismissed())
            && self.health.as_ref().is_some_and(|health| health.consecutive_failures > 0)
    }

    /// The state of a pull sink's queue.
    pub fn queue(&self) -> Option<QueueStatus> {
        self.health.as_ref()?.pull
    }

    /// Whether this is an active pull sink that no consumer polls.
    pub(crate) fn lacks_consumer(&self) -> bool {
        let Some(queue) = self.queue() else { return false };
        let limit_ms = if queue.leases == 0 { NO_CONSUMER_MS } else { NO_BUSY_CONSUMER_MS };
        !self.is_disabled && self.paused_at_ms.is_none() && queue.idle_ms >= limit_ms
    }

    /// Whether the sink [lacks a consumer](Self::lacks_consumer) and has a backlog.
    pub fn is_unpolled(&self) -> bool {
        self.lacks_consumer() && self.backlog.is_some_and(|backlog| backlog.undelivered() > 0)
    }

    /// Returns the first state that applies.
    pub(crate) fn state(&self) -> SinkState {
        let has = |kind| self.attention.contains(&kind);
        match &self.health {
            _ if self.is_disabled => SinkState::Disabled,
            _ if self.paused_at_ms.is_some() => SinkState::Paused,
            _ if self.is_unpolled() => SinkState::Unpolled,
            _ if self.is_failing() => SinkState::Failing,
            _ if has(Kind::SinksLate) => SinkState::Late,
            _ if has(Kind::SinksStalled) => SinkState::Stalled,
            _ if has(Kind::SinksUnknown) => SinkState::Unknown,
            _ if !self.attention.is_empty() => SinkState::Impaired,
            Some(health) if health.succeeded > 0 => SinkState::Ok,
            Some(_) => SinkState::Idle,
            None => SinkState::Unknown,
        }
    }
}

/// The responses of the actors that know about sinks.
pub(crate) struct SinkFacts {
    /// By source id and sink id. `None` if the actor that delivers did not respond in time.
    pub(super) health: Option<BTreeMap<(String, String), SinkHealth>>,
    pub(super) backlogs: Option<Arc<Backlogs>>,
}

impl SinkFacts {
    pub(crate) async fn read(reader: &HealthReader, with_backlogs: bool) -> Self {
        let health = async {
            match &reader.direct {
                Some(direct) => direct.health().await,
                None => reader.dispatch.health().await.ok(),
            }
        };
        let count =
            async { if with_backlogs { reader.backlogs.latest(REPORT_WAIT).await } else { None } };

        let (health, backlogs) = tokio::join!(biased; timeout(REPORT_WAIT, health), count);
        Self { health: health.ok().flatten(), backlogs }
    }

    /// Joins the facts with the configuration of each sink.
    pub(crate) fn report(self, set: &SourceSet, pauses: &Pauses, now_ms: u64) -> SinkReport {
        let mut health = self.health.unwrap_or_default();
        let backlogs = self.backlogs;
        let by_sink = backlogs.as_ref().map(|backlogs| backlogs.by_sink(set));
        let failures = backlogs.as_ref().map(|backlogs| backlogs.failures(set)).unwrap_or_default();

        let mut sinks = Vec::new();
        for sink_ref in set.sources.iter().flat_map(|source| SinkRef::all(source)) {
            let SinkRef { source, index, sink } = sink_ref;
            let ids = (source.id.clone(), sink_ref.id());
            let health = health.remove(&ids);
            let (source_id, sink_id) = ids;

            // A sink that a finished count lacks has an empty backlog.
            let backlog = by_sink.as_ref().map(|by_sink| {
                by_sink.get(&(source.id.as_str(), index)).copied().unwrap_or_default()
            });
            let destination_name = sink_ref.destination_name();
            sinks.push(SinkStatus {
                health,
                source_id,
                tenant_id: source.tenant.clone(),
                sink_id,
                kind: sink.kind(),
                destination: sink.destination().map(str::to_owned),
                destination_name: destination_name.map(str::to_owned),
                lacks_destination: sink_ref.lacks_destination(),
                is_destination_paused: destination_name
                    .is_some_and(|name| pauses.destination_paused_at(name).is_some()),
                is_disabled: source.switches.is_off || source.switches.sinks_off.contains(&index),
                paused_at_ms: pauses.paused_at(sink_ref),
                backlog,
                expires: sink.pulled().is_some_and(|policy| policy.expire_after_ms.is_some()),
                keeps_host: sink.policy().keeps_host,
                sends_no_credentials: sink.policy().sends_no_credentials,
                failures: failures.get(&(source.id.as_str(), index)).cloned().unwrap_or_default(),
                attention: Vec::new(),
            });
        }

        SinkReport {
            sinks,
            backlog: backlogs.as_ref().map(|backlogs| backlogs.total()),
            counted_at_ms: backlogs.as_ref().map(|backlogs| backlogs.counted_at_ms),
            now_ms,
        }
    }
}

/// Reports the sinks whose replies keep failing to reach the provider. Their hooks are delivered, so it is only a warning.
pub(super) fn dropped_replies(report: &SinkReport, finder: &mut Finder<'_>) {
    for sink in &report.sinks {
        let Some(dropped) = sink.health.as_ref().map(|health| health.dropped_replies) else {
            continue;
        };
        let Some(cause) = dropped.lasting_cause(report.now_ms) else { continue };

        let subject = Subject::Sink(&sink.source_id, &sink.sink_id);
        let finding = finder.add(Kind::RepliesDropped, Severity::Warning, subject);
        let problem = match cause {
            DropCause::Late => "came too late",
            DropCause::TooLarge => {
                finding.next("Make the worker's response smaller than 1 MiB.");
                "was too large"
            }
            DropCause::Unreadable => {
                finding.next("Make the worker send a complete response, without compression.");
                "was incomplete or in an unknown encoding"
            }
        };
        let mut detail = match dropped.count {
            1 => format!("the provider did not get a reply that {problem}"),
            count => format!("the provider did not get {count} replies, and the last {problem}"),
        };
        if dropped.has_lost_cookies(report.now_ms) {
            detail += "; without its new cookies, a conversation can repeat a step";
        }
        finding.detail(detail);
    }
}

/// Gives each sink the kinds of its findings. `sinks` is in the order of the source ids.
pub(super) fn set_attention(sinks: &mut [SinkStatus], findings: &Findings) {
    for finding in findings.open.iter().filter(|finding| finding.is_of_sink) {
        let key = &finding.key;
        let first = sinks.partition_point(|sink| sink.source_id < key.source_id);
        let mut of_source =
            sinks[first..].iter_mut().take_while(|sink| sink.source_id == key.source_id);
        if let Some(sink) = of_source.find(|sink| sink.sink_id == key.name) {
            sink.attention.push(finding.kind);
        }
    }
}

impl Health {
    /// The number of hooks that the sink's filter has selected.
    pub(crate) fn selected(&self, sink: &SinkStatus) -> Option<u64> {
        self.source(&sink.source_id)?.selected(&sink.sink_id)
    }
}
