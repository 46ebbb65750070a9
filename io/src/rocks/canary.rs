//! The canaries of the RocksDB adapter.

use ankusa_core::canary::Canary;

/// An open ignores the seal and a corrupt `MANIFEST`.
pub(super) const NO_SEAL: Canary = Canary::new("canary-no-seal");

/// An open has no deadline.
pub(super) const NO_OPEN_DEADLINE: Canary = Canary::new("canary-no-open-deadline");

/// Directories are not synced.
pub(super) const NO_DIR_FSYNC: Canary = Canary::new("canary-no-dir-fsync");

/// A restore publishes `CURRENT` before the other files.
pub(super) const CURRENT_FIRST: Canary = Canary::new("canary-current-first");
