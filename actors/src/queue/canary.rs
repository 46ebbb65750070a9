//! The canaries of the commit path.

use ankusa_core::canary::Canary;

/// The Writer replies to a group's callers before it applies the group.
pub(super) const ACK_BEFORE_APPLY: Canary = Canary::new("canary-ack-before-apply");

/// The Syncer replies before its fsync.
pub(super) const ACK_BEFORE_SYNC: Canary = Canary::new("canary-ack-before-sync");

/// The Writer applies a group's hooks and their obligations in separate batches.
pub(super) const SPLIT_BATCH: Canary = Canary::new("canary-split-batch");

/// A failed write or fsync counts as a success.
pub(super) const IGNORE_ERROR: Canary = Canary::new("canary-ignore-error");

/// The Writer trusts a batcher's dedupe lookup and ignores later changes to the key.
pub(super) const DEDUPE_UNCHECKED: Canary = Canary::new("canary-dedupe-unchecked");

/// The callers of a failed group are rejected before the group is deleted.
pub(super) const REFUSE_BEFORE_FENCE: Canary = Canary::new("canary-refuse-before-fence");

/// A fence deletes nothing.
pub(super) const NO_FENCE: Canary = Canary::new("canary-no-fence");

/// A fence skips its fsync.
pub(super) const FENCE_UNSYNCED: Canary = Canary::new("canary-fence-unsynced");
