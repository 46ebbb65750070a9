//! Synchronization primitives for state shared between threads: the standard library's, or those of shuttle, a scheduler
//! that explores interleavings. Shuttle cannot see into tokio or ractor, so only a few places use this module: the store's
//! gate, the ledger with its replies and permits, and the slots.

#[cfg(not(feature = "shuttle"))]
pub(crate) use std::sync::{Arc, Mutex, MutexGuard, atomic};

#[cfg(feature = "shuttle")]
pub(crate) use shuttle::sync::{Arc, Mutex, MutexGuard, atomic};

/// Marks a preemption point. A real thread can be preempted anywhere, but shuttle only switches at points it knows.
#[cfg(not(feature = "shuttle"))]
pub(crate) const fn others_may_run() {}

#[cfg(feature = "shuttle")]
pub(crate) use shuttle::thread::yield_now as others_may_run;
