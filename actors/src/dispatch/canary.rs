//! The canaries of dispatch.

use ankusa_core::canary::Canary;

/// Rows and hooks are deleted before they are sent, and outcomes are not written.
pub(super) const DELETE_BEFORE_SEND: Canary = Canary::new("canary-delete-before-send");

/// One tenant or sink may use all capacity, and a slow attempt keeps its slot.
pub(super) const NO_SHARES: Canary = Canary::new("canary-no-shares");

/// A lane promotes its next member before its head has finished.
pub(super) const LANE_SKIPS_HEAD: Canary = Canary::new("canary-lane-skips-head");

/// A failed read of hooks is treated as if they were missing.
pub(super) const MISS_ON_ERROR: Canary = Canary::new("canary-miss-on-error");

/// A reply goes to the oldest waiting request of its source.
pub(super) const REPLY_TO_OTHER: Canary = Canary::new("canary-reply-to-other");

/// An interactive hook starts although its provider is no longer waiting.
pub(super) const LATE_INTERACTION: Canary = Canary::new("canary-late-interaction");

/// A hook supersedes older ones before its fsync.
pub(super) const SUPERSEDES_UNSYNCED: Canary = Canary::new("canary-supersedes-unsynced");
