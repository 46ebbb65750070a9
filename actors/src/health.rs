//! The health of the node, measured by what happens to hooks.
//!
//! [`Health`] is one reading of every area. The attention list, the states of sources and sinks, and the gauges are
//! functions of it. A *finding* is one problem of one source, sink or other subject; an *item* shows the findings of one kind,
//! and an *incident* those of one *dependency* that must be repaired, such as a bucket.
//!
//! | Module | Findings |
//! | --- | --- |
//! | `refusals` | Are hooks refused? |
//! | `delays` | Is work stuck? |
//! | `losses` | Did a hook end undelivered? |
//! | `peers` | The last two questions, for the silent nodes of a fleet |
//! | `differences` | Does the result of a hook depend on the node that receives it? |
//! | `causes` | Known symptoms, which add a cause and a remedy |
//!
//! Three rules decide whether a finding is critical, and so pages:
//!
//! * **A stranger cannot page.** Each failed request has an [origin](crate::tallies::missing_hooks::Origin). Those of strangers
//!   are critical only as a long run without a verified hook.
//! * **A hook that may be lost cannot page.** That is a test hook, a delivery to a queue whose hooks expire, and a copy of an
//!   event that the node has kept.
//! * **A promise that stays broken pages**: a source that is silent despite `expect_every_ms`, and hooks behind a long pause.
//!
//! Invariants:
//!
//! 1. The three questions never depend on an actor's report of its own errors, or on `causes`.
//! 2. A fact that cannot be read is a finding. A reading waits for no actor for longer than a few seconds.
//! 3. A loss is listed until it is repaired or dismissed, and again when it grows.

mod causes;
mod copies;
mod customers;
mod delays;
mod dependencies;
mod differences;
mod findings;
mod incidents;
mod interactions;
mod items;
mod kinds;
mod losses;
pub(crate) mod monitor;
mod notify;
mod peers;
mod public_url;
mod quarantine;
mod read;
mod reader;
mod ready;
mod ready_report;
mod refusals;
mod repairs;
mod resent;
mod silence;
mod sinks;
mod skips;
mod sources;
mod steps;
#[cfg(all(test, feature = "sim"))]
mod tests;
mod verification;
mod words;
mod workers;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use self::copies::BackupHealth;
use self::copies::{ArchiveHealth, IntakeHealth};
pub use self::findings::{Findings, Severity};
pub use self::incidents::Incident;
pub use self::items::Item;
pub use self::kinds::Kind;
pub(crate) use self::notify::{DependencyState, Problem, entry_dismissal};
pub use self::reader::{HealthReader, ReadyReader};
pub use self::ready::Probe;
pub(crate) use self::ready::ReadyChecks;
pub use self::ready_report::{
    BriefLiveness, CheckResult, LivenessStatus, ReadyReasons, ReadyReport, ReadyStatus, Startup,
    StartupPhase, StartupProgress,
};
pub(crate) use self::refusals::missing_hooks_dismissal;
pub(crate) use self::sinks::SinkFacts;
pub use self::sinks::{SinkReport, SinkState, SinkStatus};
pub use self::sources::{FilterCounts, SecretUse, SourceHealth, SourceState};
pub use self::words::shell_word;
pub(crate) use self::words::{about, count, exactly, list_nodes};
use crate::catch_up::CatchUpStatus;
use crate::dispatch::inspect::backlog::{Backlog, Backlogs};
use crate::dispatch::inspect::quarantined::QuarantineCounts;
use crate::erase::{Erasing, UnfinishedJob};
use crate::fleet::Fleet;
use crate::last_error::LastError;
use crate::lifecycle::LifecycleStatus;
pub use crate::monitor::HealthSettings;
use crate::monitor::MonitorMemory;
use crate::monitor::Reports;
use crate::ports::DiskRoom;
use crate::replay::JobView;
use crate::store::LostWrites;
use crate::store::gaps::Period;
use crate::store::losses::{Dismissal, LossKey, Losses};
pub use crate::store::restore_record::RestoreHealth;
use crate::store::skipped::SinkSkips;
use crate::supervision::ChildReport;
pub use crate::tallies::missing_hooks::MissingHookRow;
use crate::tallies::missing_hooks::{MissingHooks, SourcePath};
use crate::tallies::requests::HookCount;
pub use crate::tallies::requests::{ExplainedRejection, RecentRejection};
use crate::tallies::requests::{FailureBurst, PathTally, RequestTally};
use crate::upkeep::ScrubSnapshot;

/// One reading of the node. An area that the node does not have, or that is in [`Self::unknown`], is `None` or empty.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Health {
    /// Unix milliseconds.
    pub now_ms: u64,
    pub(crate) settings: HealthSettings,
    pub(crate) memory: MonitorMemory,
    reports: Reports,
    /// A sentence for each fact that could not be read.
    pub unknown: Vec<String>,
    pub(crate) ready: Option<ReadyChecks>,
    pub(crate) tree: Vec<ChildReport>,
    pub(crate) disk: Option<DiskRoom>,
    /// Writes fail, although the volume reports enough free space for a reopen and for new hooks.
    fails_with_free_space: bool,
    lost_writes: LostWrites,
    pub(crate) scrub: ScrubSnapshot,
    /// The error of a read that met corruption.
    corruption: Option<String>,
    /// The last synced seq, while a later hook waits for its fsync.
    pub(crate) committing_after: Option<u64>,
    pub(crate) intake: Option<IntakeHealth>,
    pub fleet: Option<Arc<Fleet>>,

    /// In id order.
    pub sources: Vec<SourceHealth>,
    /// The id of each stored source that cannot be used, and the reason.
    pub(crate) unreadable_sources: Vec<(String, String)>,
    /// The id of each source whose public keys cannot be fetched, and the error.
    pub(crate) key_failures: Vec<(String, String)>,
    pub(crate) has_source_store: bool,
    keeps_history: bool,
    pub(crate) is_source_store_down: bool,
    pub(crate) missing_hooks: BTreeMap<SourcePath, Arc<MissingHooks>>,
    pub(crate) collisions: BTreeMap<String, HookCount>,
    /// The paths and senders that have had a failure.
    pub(crate) paths: BTreeMap<String, PathTally>,
    pub(crate) senders: BTreeMap<IpAddr, RequestTally>,
    pub(crate) port: BTreeMap<String, FailureBurst>,
    pub catch_up: Vec<CatchUpStatus>,

    pub sinks: SinkReport,
    /// The rows of sinks that no longer exist, by source id and sink id.
    pub(crate) orphans: BTreeMap<(String, String), Backlog>,
    /// Whether some sinks could not be measured.
    pub(crate) lacks_sinks: bool,
    /// The node's counter, which is known before the first count by sink.
    pub(crate) dead: Option<u64>,
    /// `queue.dlq.retention_days`. `None` without an archive, because the node then evicts nothing.
    dead_letter_days: Option<u64>,
    pub(crate) quarantined: BTreeMap<String, QuarantineCounts>,
    pub(crate) backlogs: Option<Arc<Backlogs>>,
    pub(crate) check_in_error: Option<LastError>,

    pub(crate) archive: Option<ArchiveHealth>,
    pub(crate) backup: Option<BackupHealth>,
    pub restore: Option<RestoreHealth>,
    /// The sinks with deliveries that were skipped because a newer backup shows them as done, and that no resend has settled.
    pub(crate) skips: Vec<SinkSkips>,
    /// The periods of earlier stores that were not restored, oldest first.
    pub(crate) replaced: Vec<Period>,
    /// The evidence of the first of them and the way to its backups, if this store started empty.
    pub(crate) predecessor: Option<String>,
    /// The segments that were the newest at a start, and that the archive lacks.
    pub(crate) archive_missing: Vec<Period>,
    /// The latest known time, while the clock is far ahead of it.
    pub(crate) clock_doubt_ms: Option<u64>,
    /// The store has not been compared with the archive since its start.
    pub(crate) suspects_rollback: bool,
    /// The status of the publisher, and the number of changes that it has not passed.
    pub(crate) lifecycle: Option<(LifecycleStatus, u64)>,
    pub(crate) erases: BTreeMap<String, Erasing>,
    pub(crate) erase_jobs: BTreeMap<String, UnfinishedJob>,
    pub(crate) replays: Vec<JobView>,

    pub(crate) losses: Losses,
    pub(crate) dismissals: BTreeMap<LossKey, Dismissal>,
    /// The result of [`Self::evaluate`].
    pub findings: Findings,
}

impl Health {
    /// Returns the answers to the three questions, without the rules that explain them.
    pub fn outcomes(&self) -> Findings {
        self.find(&[refusals::find, delays::find, losses::find, peers::find, differences::find])
    }

    /// Computes the findings, and from them the states of the sources and sinks.
    fn evaluate(mut self) -> Self {
        self.findings = self.find(&[
            refusals::find,
            delays::find,
            losses::find,
            peers::find,
            differences::find,
            causes::find,
        ]);
        sources::set_states(&mut self.sources, &self.findings);
        sinks::set_attention(&mut self.sinks.sinks, &self.findings);
        self
    }

    /// The age of the oldest hook that waits to be archived, in milliseconds.
    pub fn unarchived_for_ms(&self) -> u64 {
        let oldest_ms = self.archive.as_ref().and_then(|archive| archive.oldest_ms);
        oldest_ms.map_or(0, |at_ms| self.now_ms.saturating_sub(at_ms))
    }

    fn source(&self, source_id: &str) -> Option<&SourceHealth> {
        let found =
            self.sources.binary_search_by(|source| source.source_id.as_str().cmp(source_id));
        found.ok().map(|index| &self.sources[index])
    }
}
