//! Pull queues: deliveries that wait for a consumer, and the leases of those that a consumer has received.
//!
//! A claim *files* a due row of a pull sink: it moves the row's due key into [its queue](crate::model::pull). Only synced
//! rows and lane heads become due, so only they are visible. A *lease* is an attempt that the consumer makes. Its row is
//! claimed, has the end of the lease as its time, and is settled like any other. It holds no body and no slot.
//!
//! The [overflow queues](super::claim) of other sinks are stored in the same way.
//!
//! The store has all of this. Memory is a cache, which is loaded at a start and after any error of the store.

pub(super) mod leases;
pub(super) mod queues;
pub(super) mod requests;
pub(super) mod visible;
