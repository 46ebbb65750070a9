//! The rows of a count. Hooks are added in the order of time, so only the groups of one period need histograms at once.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::RangeInclusive;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::MAX_ROWS;
use super::figures::{CountedPart, FigureSums, TrafficFigures};
use super::grouping::{TrafficField, TrafficGrouping};
use crate::history::HistoryQuery;
use crate::history::part::HookPart;

/// The most groups of one period that get a row of their own.
const MAX_GROUPS: usize = 1_000;

/// One group in one period. Its `since`, `until` and group, added to the request's selection, make the search for its hooks.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct TrafficRow {
    /// By `hour` or `day`: the period's first millisecond within the selected range.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// The same for its last millisecond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    #[serde(flatten)]
    pub group: TrafficGroup,
    /// The row sums up the groups after the first 1,000 that occurred in its period. Absent if false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rest: bool,
    #[serde(flatten)]
    pub figures: TrafficFigures,
}

#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct TrafficGroup {
    /// Only by `source`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    /// Only by `type`, and absent for the hooks without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub event_type: Option<String>,
    /// Only by `tenant`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_id: Option<String>,
    /// Only by `sink`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sink: Option<String>,
    /// Only by `status`, and absent for the attempts without an HTTP response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub status: Option<u16>,
}

pub(super) struct TrafficRows {
    pub(super) grouping: TrafficGrouping,
    selected_times: RangeInclusive<u64>,
    selected_statuses: Option<RangeInclusive<u16>>,
    /// The rows of the earlier periods.
    finished: Vec<TrafficRow>,
    /// `None` before the first hook.
    period: Option<OpenPeriod>,
}

struct OpenPeriod {
    /// `None` if the count has no periods.
    times: Option<RangeInclusive<u64>>,
    groups: BTreeMap<TrafficGroup, FigureSums>,
    rest: Option<FigureSums>,
}

impl TrafficRows {
    pub(super) fn new(grouping: TrafficGrouping, query: &HistoryQuery) -> Self {
        Self {
            grouping,
            selected_times: query.times(),
            selected_statuses: query.statuses.clone(),
            finished: Vec::new(),
            period: None,
        }
    }

    pub(super) const fn are_too_many(&self) -> bool {
        self.finished.len() > MAX_ROWS
    }

    /// Counts `part` once, or by `status` each of its attempts.
    pub(super) fn add(&mut self, part: HookPart<'_>, counted: &CountedPart) {
        if !self.grouping.has(TrafficField::Status) {
            self.sums_of(part, None).add(counted.progress, &counted.attempts);
            return;
        }

        for attempt in &counted.attempts {
            let is_selected = self.selected_statuses.as_ref().is_none_or(|statuses| {
                attempt.status.is_some_and(|status| statuses.contains(&status))
            });
            if is_selected {
                self.sums_of(part, attempt.status).add(counted.progress, &[*attempt]);
            }
        }
    }

    /// Returns the sums of the row that has `part`, or its attempt with this status.
    fn sums_of(&mut self, part: HookPart<'_>, status: Option<u16>) -> &mut FigureSums {
        let HookPart { hook, sink } = part;
        let if_grouped = |field, value: Option<&str>| {
            value.filter(|_| self.grouping.has(field)).map(str::to_owned)
        };
        let group = TrafficGroup {
            source_id: if_grouped(TrafficField::Source, Some(&hook.source_id)),
            event_type: if_grouped(TrafficField::Type, hook.event_type.as_deref()),
            tenant_id: if_grouped(TrafficField::Tenant, Some(&hook.tenant_id)),
            sink: if_grouped(TrafficField::Sink, sink),
            status,
        };

        let period = self.period_at(hook.received_at);
        let is_full = period.groups.len() >= MAX_GROUPS;
        match period.groups.entry(group) {
            Entry::Vacant(_) if is_full => period.rest.get_or_insert_default(),
            entry @ (Entry::Vacant(_) | Entry::Occupied(_)) => entry.or_default(),
        }
    }

    /// Returns `None` if the rows are too many.
    pub(super) fn finish(mut self) -> Option<Vec<TrafficRow>> {
        self.finished.extend(self.period.take().into_iter().flat_map(OpenPeriod::into_rows));
        (!self.are_too_many()).then_some(self.finished)
    }

    /// Finishes the open period, if it ends before `at_ms`.
    fn period_at(&mut self, at_ms: u64) -> &mut OpenPeriod {
        let has_ended =
            |open: &mut OpenPeriod| open.times.as_ref().is_some_and(|times| *times.end() < at_ms);
        if let Some(ended) = self.period.take_if(has_ended) {
            self.finished.extend(ended.into_rows());
        }

        self.period.get_or_insert_with(|| {
            let (since_ms, until_ms) = self.selected_times.clone().into_inner();
            let whole = self.grouping.period_of(at_ms);
            let times =
                whole.map(|whole| since_ms.max(*whole.start())..=until_ms.min(*whole.end()));
            OpenPeriod { times, groups: BTreeMap::new(), rest: None }
        })
    }
}

impl OpenPeriod {
    /// The largest group comes first, and the rest last.
    fn into_rows(self) -> Vec<TrafficRow> {
        let (since, until) = self.times.map(RangeInclusive::into_inner).unzip();
        let row = |(group, sums): (TrafficGroup, FigureSums)| TrafficRow {
            since,
            until,
            group,
            is_rest: false,
            figures: sums.figures(),
        };

        let mut rows: Vec<_> = self.groups.into_iter().map(row).collect();
        rows.sort_by(|a, b| {
            (Reverse(a.figures.count), &a.group).cmp(&(Reverse(b.figures.count), &b.group))
        });
        let rest = self.rest.map(|sums| row((TrafficGroup::default(), sums)));
        rows.extend(rest.map(|row| TrafficRow { is_rest: true, ..row }));
        rows
    }
}
