//! Delivery, from a synced hook to its last obligation, on a simulated disk with scripted sinks and virtual time. After
//! each scenario the entire store is checked against the invariants.

mod arrivals;
mod backlogs;
mod breakers;
mod chaos;
mod check_ins;
mod claims;
mod crashes;
mod damage;
mod delays;
mod deliveries;
mod destinations;
mod dlq;
mod dlq_limits;
mod fairness;
mod faults;
mod handlers;
mod lane_crashes;
mod lanes;
mod lost_writes;
mod markers;
mod overflow;
mod overload;
mod pacing;
mod pressure;
mod purge;
mod reclaim;
mod replay;
mod retries;
mod sinks;
mod states;
mod time_limit;
mod waits;
mod workers;
mod world;
