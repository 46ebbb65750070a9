//! The results of the requests to one source, to one path or from one sender. Pure data: [`super::Tallies`] shares it.
//!
//! Times are Unix milliseconds. They are compared by their distance, so that a clock that was set back does not make an old
//! success look recent. The serialized fields are a stored format; the skipped ones count from the start of the process.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::reasons::explain;
use crate::model::filter::{FilterProblem, Selection, Selector};

/// The number of latest requests that count as recent.
const RECENT: u32 = 20;

/// A burst ends this long after its last failure.
pub(crate) const BURST_MS: u64 = 3_600_000;

/// The number of networks that a source remembers.
const NETWORKS: usize = 32;

/// A count of hooks that filters did not select is stored at each multiple of this.
const STORED_HOOKS: u64 = 50;

/// The number of hooks in a row after which filters that have selected none, or decided none, need attention.
pub(crate) const MANY_UNMATCHED: u64 = 50;

/// The same for filters that have matched before, and for one sink. Their events may be rare.
pub(crate) const MANY_UNSELECTED: u64 = 1_000;

/// The number of a sink's earlier filters whose periods are kept apart.
const CORRECTIONS: usize = 8;

/// The last request that was rejected or quarantined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LastRejection {
    pub(crate) reason: Cow<'static, str>,
    /// `None` if no response was sent.
    pub(crate) status: Option<u16>,
    pub(crate) at: u64,
}

/// A request that was rejected or quarantined.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExplainedRejection {
    pub reason: Cow<'static, str>,
    /// Null if no response was sent.
    pub status: Option<u16>,
    /// Unix milliseconds.
    pub at: u64,
    /// The reason in words. The text may change.
    pub message: String,
}

impl From<LastRejection> for ExplainedRejection {
    fn from(LastRejection { reason, status, at }: LastRejection) -> Self {
        Self { message: explain(&reason).to_owned(), reason, status, at }
    }
}

/// The number of a source's latest rejected or quarantined requests that are kept.
const RECENT_REJECTIONS: usize = 20;

/// A rejected or quarantined request. It has no text of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecentRejection {
    #[serde(flatten)]
    pub rejection: ExplainedRejection,
    /// The address of the connection's peer.
    pub peer: Option<IpAddr>,
    /// The address behind `http.trusted_proxies`, or else the peer's.
    pub client: Option<IpAddr>,
    pub quarantined: bool,
}

/// Failed connections that follow each other within [`BURST_MS`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FailureBurst {
    pub(crate) failed: u64,
    /// The requests that were accepted since the first failure.
    pub(crate) accepted: u64,
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    /// Only release 0.3.0 reads it.
    run_ms: u64,
}

impl FailureBurst {
    pub(crate) fn add(&mut self, now_ms: u64) {
        if self.current(now_ms).is_none() {
            *self = Self { first_ms: now_ms, run_ms: now_ms, ..Self::default() };
        }
        self.failed = self.failed.saturating_add(1);
        self.last_ms = now_ms;
    }

    /// Returns the burst, unless it is empty or has ended.
    pub(crate) fn current(self, now_ms: u64) -> Option<Self> {
        (self.failed > 0 && now_ms.abs_diff(self.last_ms) < BURST_MS).then_some(self)
    }
}

/// The accepted and the failed requests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct RequestTally {
    pub(crate) last_accepted_ms: Option<u64>,
    pub(crate) last_rejection: Option<LastRejection>,
    pub(crate) failed_in_a_row: u64,
    /// The number of recent requests.
    pub(crate) recent: u32,
    /// One bit for each of them, the latest lowest. It is set if the request failed.
    recent_bits: u32,
    /// A sender's rejections of the certificate, and its other failures. Only release 0.3.0 sets them for a source or a path.
    pub(crate) hooks: FailureBurst,
    pub(crate) doubtful: FailureBurst,
}

impl RequestTally {
    /// Returns whether this ends or dilutes a failure.
    pub(crate) fn accept(&mut self, now_ms: u64) -> bool {
        let had_failures = self.recent_bits != 0;
        self.last_accepted_ms = Some(now_ms);
        self.failed_in_a_row = 0;
        self.doubtful.accepted = self.doubtful.accepted.saturating_add(1);
        self.push(false);
        had_failures
    }

    pub(crate) fn fail(&mut self, rejection: LastRejection) {
        self.failed_in_a_row = self.failed_in_a_row.saturating_add(1);
        self.last_rejection = Some(rejection);
        self.push(true);
    }

    fn push(&mut self, has_failed: bool) {
        self.recent = RECENT.min(self.recent.saturating_add(1));
        self.recent_bits = ((self.recent_bits << 1) | u32::from(has_failed)) & ((1 << RECENT) - 1);
    }

    pub(crate) const fn recent_failed(&self) -> u32 {
        self.recent_bits.count_ones()
    }

    /// The time of the last request.
    pub(crate) fn last_ms(&self) -> u64 {
        let rejected_ms = self.last_rejection.as_ref().map(|rejection| rejection.at);
        self.last_accepted_ms.max(rejected_ms).unwrap_or(0)
    }

    pub(super) const fn has_bursts(&self) -> bool {
        self.hooks.failed > 0 || self.doubtful.failed > 0
    }

    pub(super) fn clear_bursts(&mut self) {
        self.hooks = FailureBurst::default();
        self.doubtful = FailureBurst::default();
    }
}

/// The results of a source's filters since they last changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FilterSelections {
    /// [`Selector::fingerprint`] of those filters.
    pub(crate) fingerprint: u64,
    pub(crate) has_matched: bool,
    /// The hooks since the last one that matched.
    pub(crate) unmatched: u64,
    /// For each of [`Selector::keepers`], the hooks since it was last selected.
    pub(crate) unselected: Vec<u64>,
}

impl FilterSelections {
    /// Whether so many hooks in a row have matched no filter that the filters may be wrong.
    pub(crate) const fn matches_none(&self) -> bool {
        self.unmatched >= if self.has_matched { MANY_UNSELECTED } else { MANY_UNMATCHED }
    }

    /// Returns whether a restart must not lose the change.
    pub(crate) fn add(&mut self, selector: &Selector, selection: &Selection) -> bool {
        let fingerprint = selector.fingerprint();
        let keepers = selector.keepers();
        if self.fingerprint != fingerprint {
            *self = Self { fingerprint, unselected: vec![0; keepers.len()], ..Self::default() };
        }

        let mut must_store = !self.has_matched;
        if selection.is_matched() {
            self.has_matched = true;
            must_store |= reset(&mut self.unmatched);
        } else if selection.is_missed() {
            must_store |= increment(&mut self.unmatched);
        }

        for (hooks, sink) in self.unselected.iter_mut().zip(keepers) {
            must_store |= if selection.contains(*sink) { reset(hooks) } else { increment(hooks) };
        }
        must_store
    }
}

/// Counts a hook. Returns whether the count has reached a multiple of [`STORED_HOOKS`].
const fn increment(hooks: &mut u64) -> bool {
    *hooks = hooks.saturating_add(1);
    hooks.is_multiple_of(STORED_HOOKS)
}

/// Resets a count. Returns whether it had reached [`STORED_HOOKS`].
fn reset(hooks: &mut u64) -> bool {
    std::mem::take(hooks) >= STORED_HOOKS
}

/// The hooks that a sink's filter has skipped. If the health reports the filter and the filter then changes, the sink has missed
/// them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SkippedHooks {
    /// [`Selector::sink_fingerprint`] of the filter that has skipped `run`.
    fingerprint: u64,
    /// The hooks since the sink was last selected.
    run: HookCount,
    is_reported: bool,
    /// The reported runs of earlier filters, oldest first.
    corrected: Vec<HookCount>,
}

impl SkippedHooks {
    /// Ends the run if the sink now has another filter.
    pub(crate) fn follow_filter(&mut self, fingerprint: u64) {
        if self.fingerprint == fingerprint {
            return;
        }

        if self.is_reported {
            self.corrected.push(self.run);
        }
        if self.corrected.len() > CORRECTIONS {
            let oldest = self.corrected.remove(0);
            self.corrected[0].add(oldest);
        }
        self.fingerprint = fingerprint;
        self.end_run();
    }

    pub(crate) fn end_run(&mut self) {
        self.run = HookCount::default();
        self.is_reported = false;
    }

    /// Counts a skipped hook. `matches_none` is [`FilterSelections::matches_none`] of the source.
    pub(crate) fn add(&mut self, at_ms: u64, matches_none: bool) {
        self.run.add(HookCount::at(at_ms));
        self.is_reported = matches_none || self.run.hooks >= MANY_UNSELECTED;
    }

    /// Returns the number of hooks that earlier filters have skipped, and the period of those after `dismissed_ms`.
    pub(crate) fn missed(&self, dismissed_ms: u64) -> Option<HookCount> {
        let last = self.corrected.last()?;
        let first = self.corrected.iter().find(|run| run.last_ms > dismissed_ms).unwrap_or(last);
        let hooks = self.corrected.iter().map(|run| run.hooks).sum();
        Some(HookCount { hooks, first_ms: first.first_ms, last_ms: last.last_ms })
    }
}

/// The hooks that a sink's filter could not read as intended, since it last changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SinkProblems {
    /// [`Selector::sink_fingerprint`] of that filter.
    pub(crate) fingerprint: u64,
    pub(crate) mismatched: u64,
    pub(crate) unparsed: u64,
    /// That of the last mismatch, or else of the last body that could not be parsed.
    pub(crate) advice: String,
}

impl SinkProblems {
    /// Returns whether a restart must not lose the change.
    pub(crate) fn add(&mut self, fingerprint: u64, problem: &FilterProblem) -> bool {
        if self.fingerprint != fingerprint {
            *self = Self { fingerprint, ..Self::default() };
        }
        if problem.is_mismatch || self.mismatched == 0 {
            self.advice.clone_from(&problem.advice);
        }
        let hooks = if problem.is_mismatch { &mut self.mismatched } else { &mut self.unparsed };
        *hooks = hooks.saturating_add(1);
        *hooks == 1 || hooks.is_multiple_of(STORED_HOOKS)
    }
}

/// A source's requests since the process started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SourceTotals {
    pub(crate) accepted: u64,
    pub(crate) duplicate: u64,
    pub(crate) rejected: u64,
    pub(crate) quarantined: u64,
    pub(crate) unmatched_archived: u64,
    pub(crate) unmatched_discarded: u64,
    pub(crate) undecided: u64,
    /// By sink id.
    pub(crate) selected: BTreeMap<String, u64>,
    /// Newest first.
    pub(crate) rejections: VecDeque<RecentRejection>,
}

impl SourceTotals {
    pub(crate) fn reject(&mut self, request: RecentRejection) {
        if request.quarantined {
            self.quarantined += 1;
        } else {
            self.rejected += 1;
        }
        self.rejections.truncate(RECENT_REJECTIONS - 1);
        self.rejections.push_front(request);
    }
}

/// A number of hooks, and the times of the first and the last. It is stored as an array.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64, u64)", into = "(u64, u64, u64)")]
pub(crate) struct HookCount {
    pub(crate) hooks: u64,
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
}

impl HookCount {
    pub(crate) const fn at(at_ms: u64) -> Self {
        Self { hooks: 1, first_ms: at_ms, last_ms: at_ms }
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.first_ms =
            if self.hooks == 0 { other.first_ms } else { self.first_ms.min(other.first_ms) };
        self.last_ms = self.last_ms.max(other.last_ms);
        self.hooks = self.hooks.saturating_add(other.hooks);
    }
}

impl From<(u64, u64, u64)> for HookCount {
    fn from(stored: (u64, u64, u64)) -> Self {
        let (hooks, first_ms, last_ms) = stored;
        Self { hooks, first_ms, last_ms }
    }
}

impl From<HookCount> for (u64, u64, u64) {
    fn from(count: HookCount) -> Self {
        (count.hooks, count.first_ms, count.last_ms)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct SourceTally {
    pub(crate) requests: RequestTally,
    pub(crate) selections: FilterSelections,
    /// By sink id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) filter_problems: BTreeMap<String, SinkProblems>,
    /// By sink id, the hooks that a mismatched filter left out in direct mode, which has no commit to record them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) misfiltered: BTreeMap<String, HookCount>,
    /// By sink id.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) skipped: BTreeMap<String, SkippedHooks>,
    /// The SNS topics that have deleted their subscription, and the times.
    pub(crate) unsubscribed: BTreeMap<String, u64>,
    /// The webhook that catch-up polled, and another one that sent a hook meanwhile.
    pub(crate) other_webhook: Option<(String, u64)>,
    /// The time of the last hook that each secret verified, by its id in the source's rotation.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) secrets: BTreeMap<String, u64>,
    /// The time since which hooks are expected. Its row is an [`Expectation`](crate::model::expectation::Expectation).
    #[serde(skip)]
    pub(crate) expected_since_ms: Option<u64>,
    /// The time of the last hook in this process that was accepted and is not a test.
    #[serde(skip)]
    pub(crate) last_real_hook_ms: Option<u64>,
    #[serde(skip)]
    pub(crate) totals: SourceTotals,
    /// The public networks that have sent verified hooks, newest first.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    pub(crate) networks: VecDeque<IpAddr>,
    /// A hook that is not a test has passed the source's verification. Releases up to 0.4.0 do not record that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_verified: bool,
    /// Such a hook has come through a public proxy that is not trusted, such as a CDN.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_forwarder: bool,
}

impl SourceTally {
    /// Whether the source has yet to verify a hook of its provider.
    pub(crate) fn is_unproven(&self) -> bool {
        !self.has_verified && self.secrets.is_empty() && self.networks.is_empty()
    }

    /// Records a verified hook that is not a test. Returns whether a restart must not lose the change.
    pub(crate) fn add_verified(&mut self, network: Option<IpAddr>, is_forwarded: bool) -> bool {
        let is_first = !self.has_verified || (is_forwarded && !self.has_forwarder);
        self.has_verified = true;
        self.has_forwarder |= is_forwarded;
        network.is_some_and(|network| self.add_network(network)) || is_first
    }

    fn add_network(&mut self, network: IpAddr) -> bool {
        if self.networks.contains(&network) {
            return false;
        }
        self.networks.truncate(NETWORKS - 1);
        self.networks.push_front(network);
        self.networks.len() < NETWORKS
    }
}

/// The [paths](Selector::paths) of a source's filters. They have their own row, which a release without fits leaves intact.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FilterFits {
    pub(crate) fitted: Vec<u64>,
    /// By sink id, the advice for each path that has had a mismatch and has never fitted.
    mismatched: BTreeMap<String, BTreeMap<u64, String>>,
}

impl FilterFits {
    /// Returns whether the mismatch is the first of its path.
    pub(crate) fn mismatch(&mut self, sink_id: &str, path: u64, advice: &str) -> bool {
        self.mismatched
            .entry(sink_id.to_owned())
            .or_default()
            .insert(path, advice.to_owned())
            .is_none()
    }

    /// Records a fit, and ends the problem of each sink that has no other mismatched path.
    pub(crate) fn fit(&mut self, selector: &Selector, path: u64, tally: &mut SourceTally) {
        // This also forgets the paths that the filters no longer have.
        let is_other = |id: &u64| *id != path && selector.paths().any(|current| current == *id);
        self.fitted.retain(is_other);
        self.fitted.push(path);
        for paths in self.mismatched.values_mut() {
            paths.retain(|id, _| is_other(id));
        }

        tally.filter_problems.retain(|sink_id, problems| {
            if problems.mismatched == 0 {
                return true;
            }
            let Some(paths) = self.mismatched.get(sink_id) else {
                // A release without fits has not recorded the path.
                return selector.paths().any(|id| !self.fitted.contains(&id));
            };
            let Some(advice) = paths.values().next() else { return false };
            problems.advice.clone_from(advice);
            true
        });

        // Only now, because an empty map shows above that the sink's last mismatched path has fitted.
        self.mismatched.retain(|_, paths| !paths.is_empty());
    }
}

/// A path that has accepted a hook. Its failures are the requests that no longer reach a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PathTally {
    pub(crate) source_id: String,
    pub(crate) tenant: String,
    pub(crate) method: String,
    pub(crate) requests: RequestTally,
    /// An operator has dismissed its failures while its source was gone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_retired: bool,
}
