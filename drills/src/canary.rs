//! The canaries, which each break one rule deliberately, and the ones that are active in this process.

pub(crate) use ankusa_core::canary::VARIABLE;
use ankusa_core::canary::{NAMES, selected};

/// The canaries that the simulation detects, instead of a drill.
pub const SIMULATED: [&str; 13] = [
    "canary-damage-stops",
    "canary-publishes-corrupt",
    "canary-reply-before-ack",
    "canary-reply-to-other",
    "canary-late-interaction",
    "canary-supersedes-unsynced",
    "canary-selects-again",
    "canary-log-identity",
    "canary-offset-follows-end",
    "canary-skip-back-fill",
    "canary-skips-floor",
    "canary-skips-undelivered",
    "canary-stale-publishes",
];

/// Returns the canaries that `ANKUSA_CANARY` turns on. A normal build has none.
#[must_use]
pub fn carried() -> Vec<&'static str> {
    NAMES.iter().copied().filter(|name| selected() == Some(name)).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::table::DRILLS;

    #[test]
    fn a_drill_or_the_simulation_must_detect_every_canary() {
        let by_drills = DRILLS.iter().flat_map(|drill| drill.canaries);
        let detected: BTreeSet<_> = by_drills.chain(&SIMULATED).collect();
        assert_eq!(detected, NAMES.iter().collect());
    }
}
