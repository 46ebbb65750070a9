//! Delivery, from a synced hook to its last obligation: on a simulated disk, with sinks that do as they are told, on
//! virtual time. Behind every scenario the whole store is held against the invariants.

mod arrivals;
mod backlogs;
mod breakers;
mod chaos;
mod claims;
mod crashes;
mod damage;
mod deliveries;
mod dlq;
mod dlq_limits;
mod fairness;
mod faults;
mod lane_crashes;
mod lanes;
mod markers;
mod pressure;
mod purge;
mod reclaim;
mod replay;
mod retries;
mod states;
mod workers;
mod world;
