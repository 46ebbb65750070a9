//! The canaries, which each break one rule deliberately, and the ones that are active in this process.

pub(crate) use ankusa_core::canary::VARIABLE;
use ankusa_core::canary::{NAMES, selected};

/// The canaries that have a Cargo feature of their own, and whether it is enabled in this build.
pub const ALL: [(&str, bool); 24] = [
    ("canary-ack-before-apply", cfg!(feature = "canary-ack-before-apply")),
    ("canary-ack-before-log", cfg!(feature = "canary-ack-before-log")),
    ("canary-ack-before-sync", cfg!(feature = "canary-ack-before-sync")),
    ("canary-clear-before-put", cfg!(feature = "canary-clear-before-put")),
    ("canary-current-first", cfg!(feature = "canary-current-first")),
    ("canary-dedupe-unchecked", cfg!(feature = "canary-dedupe-unchecked")),
    ("canary-delete-before-send", cfg!(feature = "canary-delete-before-send")),
    ("canary-fence-unsynced", cfg!(feature = "canary-fence-unsynced")),
    ("canary-held-unsynced", cfg!(feature = "canary-held-unsynced")),
    ("canary-ignore-error", cfg!(feature = "canary-ignore-error")),
    ("canary-lane-skips-head", cfg!(feature = "canary-lane-skips-head")),
    ("canary-miss-on-error", cfg!(feature = "canary-miss-on-error")),
    ("canary-no-dir-fsync", cfg!(feature = "canary-no-dir-fsync")),
    ("canary-no-fence", cfg!(feature = "canary-no-fence")),
    ("canary-no-open-deadline", cfg!(feature = "canary-no-open-deadline")),
    ("canary-no-reopen-after-eio", cfg!(feature = "canary-no-reopen-after-eio")),
    ("canary-no-seal", cfg!(feature = "canary-no-seal")),
    ("canary-no-shares", cfg!(feature = "canary-no-shares")),
    ("canary-refuse-before-fence", cfg!(feature = "canary-refuse-before-fence")),
    ("canary-seq-reuse", cfg!(feature = "canary-seq-reuse")),
    ("canary-skip-sha", cfg!(feature = "canary-skip-sha")),
    ("canary-split-batch", cfg!(feature = "canary-split-batch")),
    ("canary-stamp-first", cfg!(feature = "canary-stamp-first")),
    ("canary-trust-manifest", cfg!(feature = "canary-trust-manifest")),
];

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

/// Returns the canaries that a feature or `ANKUSA_CANARY` turns on. A normal build has none.
#[must_use]
pub fn carried() -> Vec<&'static str> {
    let is_on = |name: &&str| ALL.contains(&(name, true)) || selected() == Some(name);
    NAMES.iter().copied().filter(is_on).collect()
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
