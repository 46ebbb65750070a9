//! Reports the results of listings: in the log, and to the operator of a run.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::handle::RunOptions;
use super::listing::Listing;
use super::rows::CatchUpRows;
use crate::model::input::format_instant;

/// The number of hooks that the result of a run names.
const HOOKS_SHOWN: usize = 1_000;

/// The missing hooks of a source. Times are Unix milliseconds by GitHub's clock.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CatchUpResult {
    /// The oldest 1,000 missing hooks.
    pub hooks: Vec<CatchUpHook>,
    /// The number of all missing hooks.
    pub total: usize,
    pub dry_run: bool,
    /// A period that this listing could not check.
    pub unchecked: Option<UncheckedPeriod>,
    /// The time at which GitHub's list begins, if `since` is earlier.
    pub retained_since: Option<u64>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CatchUpHook {
    pub guid: String,
    pub event: String,
    pub delivered_at: u64,
    /// The status of the delivery that failed, or whose hook was lost.
    pub status: u16,
    /// The requests for a redelivery so far.
    pub tries: usize,
    pub abandoned: bool,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UncheckedPeriod {
    pub from_at: u64,
    pub to_at: u64,
}

pub(super) fn log_changes(source: &str, before: &CatchUpRows, after: &CatchUpRows) {
    let hooks = after.missing.keys().filter(|guid| !before.missing.contains_key(*guid)).count();
    if hooks > 0 {
        info!(source, hooks, "catch-up found missing hooks");
    }

    for (guid, hook) in &after.missing {
        if hook.abandoned_ms.is_some()
            && before.missing.get(guid).is_none_or(|known| known.abandoned_ms.is_none())
        {
            warn!(source, %guid, status = hook.status, tries = hook.tries, "catch-up abandoned a hook");
        }
    }

    if let Some(gap) = after.progress.gap
        && before.progress.gap != Some(gap)
    {
        let from = format_instant(gap.from_ms);
        let to = format_instant(gap.to_ms);
        warn!(source, %from, %to, "catch-up cannot check a period; its hooks may be lost");
    }
}

/// Returns the result of a run: the missing hooks, oldest first.
pub(super) fn describe(
    rows: &CatchUpRows,
    listing: &Listing,
    options: RunOptions,
) -> CatchUpResult {
    let since_ms = options.since_ms.unwrap_or(0);
    let mut hooks: Vec<_> =
        rows.missing.iter().filter(|(_, hook)| hook.at_ms >= since_ms).collect();
    hooks.sort_by_key(|(_, hook)| (hook.at_ms, hook.delivery_id));
    let shown = hooks.iter().take(HOOKS_SHOWN).map(|(guid, hook)| CatchUpHook {
        guid: guid.to_string(),
        event: hook.event.clone(),
        delivered_at: hook.at_ms,
        status: hook.status,
        tries: hook.tries,
        abandoned: hook.abandoned_ms.is_some(),
    });

    let unchecked = listing.unchecked(rows);
    CatchUpResult {
        hooks: shown.collect(),
        total: hooks.len(),
        dry_run: options.is_dry_run,
        unchecked: unchecked
            .map(|period| UncheckedPeriod { from_at: period.from_ms, to_at: period.to_ms }),
        retained_since: listing.retained_since(),
    }
}
