//! Canaries: builds that deliberately break one rule of the commit path, for a drill to detect. Each is a Cargo feature
//! that is never enabled in a release, so every constant here is false in production.

/// The Writer replies to a group's callers before it applies the group.
pub(super) const ACK_BEFORE_APPLY: bool = cfg!(feature = "canary-ack-before-apply");

/// The Syncer replies before its fsync.
pub(super) const ACK_BEFORE_SYNC: bool = cfg!(feature = "canary-ack-before-sync");

/// The Writer applies a group's hooks and their obligations in separate batches.
pub(super) const SPLIT_BATCH: bool = cfg!(feature = "canary-split-batch");

/// A failed write or fsync counts as a success.
pub(super) const IGNORE_ERROR: bool = cfg!(feature = "canary-ignore-error");

/// The Writer trusts a batcher's dedupe lookup and ignores later changes to the key.
pub(super) const DEDUPE_UNCHECKED: bool = cfg!(feature = "canary-dedupe-unchecked");

/// The callers of a failed group are rejected before the group is deleted.
pub(super) const REFUSE_BEFORE_FENCE: bool = cfg!(feature = "canary-refuse-before-fence");

/// A fence does not wait for the store to be reopened.
pub(super) const NO_REOPEN_AFTER_EIO: bool = cfg!(feature = "canary-no-reopen-after-eio");

/// A fence deletes nothing.
pub(super) const NO_FENCE: bool = cfg!(feature = "canary-no-fence");

/// A fence skips its fsync.
pub(super) const FENCE_UNSYNCED: bool = cfg!(feature = "canary-fence-unsynced");
