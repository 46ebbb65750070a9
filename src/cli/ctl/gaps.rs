//! Reports the gaps of a search, an export or a replay: the ranges whose hooks the node no longer has, or never kept.

use ankusa_actors::api::history::{ScanReport, WithoutHistory};
use ankusa_actors::history::Unreadable;
use ankusa_actors::model::input::format_instant;

use super::super::print_error;
use super::confirm::counted;
use super::render::{field, printable};

/// Whether an element of `missing` ends before the configured retention begins.
pub(super) const fn is_expired(gap: &Unreadable) -> bool {
    gap.retained_since.is_some()
}

/// Prints the elements of `missing`, each after the prefix that names its node.
pub(super) fn report<'a>(gaps: impl Iterator<Item = (String, &'a Unreadable)>) {
    let mut lines: Vec<_> = gaps.map(|(prefix, gap)| prefix + &describe(gap)).collect();
    lines.dedup();
    lines.into_iter().for_each(print_error);
}

fn describe(gap: &Unreadable) -> String {
    let reason = printable(&gap.reason);
    if let Some(since) = gap.retained_since.map(format_instant) {
        let (data, advice) = match gap.hooks_remain {
            None => ("data", ""),
            Some(false) => ("history", ""),
            Some(true) => ("history", "; the node may still have them: see `ankusa ctl export`"),
        };
        return format!(
            "note: the retained {data} begins at {since}; older hooks are left out: {reason}{advice}"
        );
    }

    let [from, to] = [gap.from, gap.to].map(|ms| field("at", &ms.into()));
    let from = if gap.from == 0 { String::new() } else { format!("from {from} ") };
    format!("incomplete: hooks received {from}until {to} may be missing: {reason}")
}

/// Describes an element of `unreadable`.
pub(super) fn describe_unreadable(range: &Unreadable) -> String {
    let [from, to] = [range.from, range.to].map(|ms| field("at", &ms.into()));
    let reason = printable(&range.reason);
    format!("the result is incomplete: cannot read the hooks from {from} to {to}: {reason}")
}

/// The hooks that a scan left out because it could not test them.
#[derive(Default)]
pub(super) struct UndecidedHooks {
    pub(super) all: u64,
    /// Those whose type or outcome is unknown, although they are not expired.
    pub(super) missing: u64,
    /// Those whose type or outcome is past the retention of history, and the latest start of that retention.
    expired: u64,
    since_ms: Option<u64>,
}

impl UndecidedHooks {
    pub(super) fn add(&mut self, page: &ScanReport) {
        let WithoutHistory { missing, expired, retained_since } = page.without_history;
        self.all += page.undecided;
        self.missing += missing;
        if expired > 0 {
            self.expired += expired;
            self.since_ms = self.since_ms.max(retained_since);
        }
    }

    pub(super) fn report(&self) {
        report_undecided(self.all.saturating_sub(self.expired));
        if let Some(since) = self.since_ms.map(format_instant) {
            print_error(format_args!(
                "note: the retained history begins at {since}; left out {} whose type or outcome is no longer known",
                counted(self.expired, "older hook")
            ));
        }
    }
}

/// Reports the hooks that a filter left out because it is undecided for them.
pub(super) fn report_undecided(hooks: u64) {
    if hooks > 0 {
        print_error(format_args!(
            "left out {}: the body cannot be parsed for the filter or does not fit its path, no source defines the event type, or the outcome is unknown",
            counted(hooks, "hook")
        ));
    }
}

/// Prints a response's `discarding_sources`.
pub(super) fn report_discarding(prefix: &str, sources: &[String]) {
    if !sources.is_empty() {
        print_error(format_args!(
            "{prefix}warning: the hooks that these sources discard are not included (unmatched: discard): {}",
            printable(&sources.join(","))
        ));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_note_for_an_expired_gap_has_its_reason() {
        let gap = json!({"from": 0, "to": 6, "retained_since": 7, "reason": "why"});
        assert!(describe(&serde_json::from_value(gap).unwrap()).ends_with(": why"));
    }
}
