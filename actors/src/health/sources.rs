//! The health of each source, as the API returns it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::verification::VerificationFacts;
use super::{Findings, Health, Kind};
use crate::dispatch::SinkRef;
use crate::model::source::UsedDestination;
use crate::sources::Source;
use crate::tallies::MISSING_HOOKS_KINDS;
use crate::tallies::missing_hooks::{MissingHookRow, SourcePath};
use crate::tallies::requests::{
    ExplainedRejection, FilterSelections, RecentRejection, SinkProblems, SourceTally,
};

/// The states of a source, most serious first.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SourceState {
    AcceptingNone,
    Rejecting,
    Silent,
    MatchingNone,
    /// The source has an item of another kind.
    Impaired,
    Ok,
    #[default]
    Idle,
    Disabled,
    /// The state of a later release, as a client reads it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The results of one source's filters since the node started.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FilterCounts {
    pub unmatched_archived: u64,
    pub unmatched_discarded: u64,
    /// Hooks selected for a sink only because their body cannot be parsed.
    pub undecided: u64,
}

/// An entry of `verify.secret` or `verify.public_key`.
#[derive(Clone, Copy, Debug, Serialize, Deserialize, JsonSchema)]
pub struct SecretUse {
    /// The time of the last hook that it verified on this node. A hook counts for the first entry that verifies it.
    pub last_used_at: Option<u64>,
}

/// The health of one source. Times are Unix milliseconds. The totals count from the start of the node.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct SourceHealth {
    pub source_id: String,
    pub tenant_id: String,
    pub state: SourceState,
    /// New hooks that were acknowledged, including those that no sink selected.
    pub accepted: u64,
    pub duplicate: u64,
    pub rejected: u64,
    pub quarantined: u64,
    /// The time of the last accepted hook or duplicate. After a crash it can be an hour early, or a minute with `expect_every_ms`.
    pub last_accepted_at: Option<u64>,
    /// Null if the source does not set it or is disabled, or if the node lacks the role `edge`.
    pub expect_every_ms: Option<u64>,
    /// The time at which this node began to expect the source's hooks.
    pub expected_since: Option<u64>,
    /// The last request that was rejected or quarantined.
    pub last_rejection: Option<ExplainedRejection>,
    /// The refused hooks that have not come again and are not dismissed. It survives restarts.
    #[serde(rename = "owed")]
    missing_hooks: u64,
    /// The requests that were rejected or quarantined since the last accepted one.
    failed_in_a_row: u64,
    /// The number of latest requests that the state is based on, at most 20.
    recent: u32,
    /// The recent requests that were rejected or quarantined.
    recent_failed: u32,
    /// Null if no sink has a filter.
    pub filters: Option<FilterCounts>,
    /// In the order of the configuration.
    pub secrets: Vec<SecretUse>,
    /// The kinds of its items in the attention list, without those of its sinks.
    attention: Vec<String>,
    #[serde(skip)]
    pub(super) tally: SourceTally,
    #[serde(skip)]
    pub(super) is_off: bool,
    #[serde(skip)]
    pub(super) discards_unmatched: bool,
    /// The reason that its filters cannot work on this node.
    #[serde(skip)]
    pub(super) conflict: Option<String>,
    #[serde(skip)]
    pub(super) missing_destination: Option<UsedDestination>,
    /// The webhook whose deliveries catch-up lists.
    #[serde(skip)]
    pub(super) polled_webhook: Option<String>,
    /// The id of each enabled sink that was not selected for the latest hooks, and their number.
    #[serde(skip)]
    pub(super) unselected: Vec<(String, u64)>,
    /// By the id of each sink that has any.
    #[serde(skip)]
    pub(super) filter_problems: Vec<(String, SinkProblems)>,
    #[serde(skip)]
    pub(super) verification: VerificationFacts,
}

/// Returns the source's `expect_every_ms`, unless this node cannot accept its hooks.
pub(super) fn expect_every_ms(source: &Source, is_edge: bool) -> Option<u64> {
    source.answers.expect_every_ms.filter(|_| is_edge && !source.switches.is_off)
}

/// Returns the id of each enabled sink that was not selected for the latest hooks, and their number.
fn unselected_sinks(source: &Source, tally: &SourceTally) -> Vec<(String, u64)> {
    let mut unselected = Vec::new();
    for (index, &hooks) in source.selector().keepers().iter().zip(&tally.selections.unselected) {
        if hooks > 0
            && !source.switches.sinks_off.contains(index)
            && let Some(sink) = SinkRef::all(source).nth(*index)
        {
            unselected.push((sink.id(), hooks));
        }
    }
    unselected
}

/// Returns the problems of the current filters, by sink id.
fn filter_problems(source: &Source, tally: &SourceTally) -> Vec<(String, SinkProblems)> {
    let mut current = Vec::new();
    // A disabled sink also misses the hooks that its filter does not fit: they become no dead letters.
    for sink in SinkRef::all(source) {
        if let Some(problems) = tally.filter_problems.get(&sink.id())
            && source.selector().sink_fingerprint(sink.index) == Some(problems.fingerprint)
        {
            current.push((sink.id(), problems.clone()));
        }
    }
    current
}

impl SourceHealth {
    pub(super) fn new(source: &Source, mut tally: SourceTally, is_edge: bool) -> Self {
        // The tally may still have the results of earlier filters.
        let selector = source.selector();
        if tally.selections.fingerprint != selector.fingerprint() {
            tally.selections = FilterSelections::default();
        }
        tally.skipped.retain(|sink_id, skipped| {
            let Some(sink) = SinkRef::all(source).find(|sink| sink.id() == *sink_id) else {
                return false;
            };
            skipped.follow_filter(selector.sink_fingerprint(sink.index).unwrap_or(0));
            true
        });

        let secret_use = |id| SecretUse { last_used_at: tally.secrets.get(id).copied() };
        let secrets = source.answers.rotation.ids.iter().map(secret_use).collect();
        let catch_up = if is_edge { source.answers.catch_up.as_ref() } else { None };
        let expect_every_ms = expect_every_ms(source, is_edge);

        let SourceTally { totals, requests, .. } = &tally;
        Self {
            source_id: source.id.clone(),
            tenant_id: source.tenant.clone(),
            accepted: totals.accepted,
            duplicate: totals.duplicate,
            rejected: totals.rejected,
            quarantined: totals.quarantined,
            last_accepted_at: requests.last_accepted_ms,
            expect_every_ms,
            expected_since: expect_every_ms.and(tally.expected_since_ms),
            last_rejection: requests.last_rejection.clone().map(ExplainedRejection::from),
            failed_in_a_row: requests.failed_in_a_row,
            recent: requests.recent,
            recent_failed: requests.recent_failed(),
            filters: selector.has_filters().then_some(FilterCounts {
                unmatched_archived: totals.unmatched_archived,
                unmatched_discarded: totals.unmatched_discarded,
                undecided: totals.undecided,
            }),
            secrets,
            is_off: source.switches.is_off,
            discards_unmatched: selector.discards(),
            conflict: selector.conflict().map(str::to_owned),
            missing_destination: source
                .answers
                .destinations
                .values()
                .find(|used| used.problem.is_some())
                .cloned(),
            polled_webhook: catch_up.map(|catch_up| catch_up.webhook()),
            unselected: unselected_sinks(source, &tally),
            filter_problems: filter_problems(source, &tally),
            verification: VerificationFacts::of(&source.verifier),
            tally,
            ..Self::default()
        }
    }

    /// Returns the latest rejected and quarantined requests, newest first.
    pub fn rejections(&self) -> Vec<RecentRejection> {
        self.tally.totals.rejections.clone().into()
    }

    /// Returns the number of hooks that were selected for a sink, or `None` if the source has no filters.
    pub(crate) fn selected(&self, sink_id: &str) -> Option<u64> {
        self.filters.map(|_| self.tally.totals.selected.get(sink_id).copied().unwrap_or(0))
    }
}

impl Health {
    /// Returns the refused hooks of a source that have not come again, oldest first.
    pub fn owed(&self, source_id: &str, shows_ids: bool) -> Vec<MissingHookRow> {
        let entries = self.missing_hooks.range(SourcePath::all_of(source_id));
        let mut rows: Vec<_> = entries.flat_map(|(key, missing)| missing.list(&key.path)).collect();
        rows.sort_by_key(|row| row.first_at);
        if !shows_ids {
            for row in &mut rows {
                row.event_id = None;
            }
        }
        rows
    }
}

/// Returns the state that a finding gives its source.
fn state_of(kind: Kind) -> SourceState {
    const STATES: [(Kind, SourceState); 5] = [
        (Kind::SourceAcceptingNone, SourceState::AcceptingNone),
        (Kind::SourceRejecting, SourceState::Rejecting),
        (Kind::PathRejecting, SourceState::Rejecting),
        (Kind::SourceSilent, SourceState::Silent),
        (Kind::SourceMatchingNone, SourceState::MatchingNone),
    ];
    let listed = STATES.into_iter().find(|(listed_kind, _)| *listed_kind == kind);
    listed.map_or(SourceState::Impaired, |(_, state)| state)
}

/// Sets the state of each source from its findings. `sources` is in id order.
pub(super) fn set_states(sources: &mut [SourceHealth], findings: &Findings) {
    for source in sources.iter_mut().filter(|source| source.last_accepted_at.is_some()) {
        source.state = SourceState::Ok;
    }

    for finding in findings.open.iter().filter(|finding| !finding.is_of_sink) {
        let found = sources.binary_search_by(|source| source.source_id.cmp(&finding.key.source_id));
        let Ok(index) = found else { continue };
        let source = &mut sources[index];

        source.state = source.state.min(state_of(finding.kind));
        if MISSING_HOOKS_KINDS.contains(&finding.kind.name()) {
            source.missing_hooks += finding.hooks;
        }

        // The findings are in the order of their kinds, so this lists each kind once.
        if source.attention.last().is_none_or(|last| last != finding.kind.name()) {
            source.attention.push(finding.kind.name().to_owned());
        }
    }

    for source in sources.iter_mut().filter(|source| source.is_off) {
        source.state = SourceState::Disabled;
    }
}
