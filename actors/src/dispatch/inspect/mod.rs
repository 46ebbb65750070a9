//! Reads unfinished deliveries for operators. It runs in the caller's task, without the Dispatch actor.

pub(crate) mod backlog;
pub(crate) mod delayed;
pub(crate) mod deliveries;
pub(crate) mod failures;
mod hidden;
mod interactions;
pub(crate) mod quarantined;
mod row_waits;
pub(crate) mod waits;
