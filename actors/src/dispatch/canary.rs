//! Canaries: features that deliberately break a rule of dispatch, for a drill to detect. Never enabled in a release.

/// Rows and hooks are deleted before they are sent, and outcomes are not written.
pub(super) const DELETE_BEFORE_SEND: bool = cfg!(feature = "canary-delete-before-send");

/// One tenant or sink may use all capacity, and a slow attempt keeps its slot.
pub(super) const NO_SHARES: bool = cfg!(feature = "canary-no-shares");

/// A lane promotes its next member before its head has finished.
pub(super) const LANE_SKIPS_HEAD: bool = cfg!(feature = "canary-lane-skips-head");

/// A failed read of hooks is treated as if they were missing.
pub(super) const MISS_ON_ERROR: bool = cfg!(feature = "canary-miss-on-error");
