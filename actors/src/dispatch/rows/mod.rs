//! Types and store reads that claim, attempt and settle all use.

pub(crate) mod delay;
pub(crate) mod due;
pub(super) mod failure;
pub(super) mod indexed;
pub(super) mod inflight;
pub(super) mod inherited;
pub(super) mod job;
pub(super) mod lane_index;
pub(super) mod outcome;
pub(super) mod pauses;
pub(crate) mod series;
pub(crate) mod sink_ref;
pub(crate) mod stored;
pub(super) mod targets;
pub(crate) mod timing;
pub(super) mod undecided;
