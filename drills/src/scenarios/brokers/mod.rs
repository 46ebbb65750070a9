//! Drills with real brokers: as sinks, and as the intake log.

pub mod broker_faults;
mod dual;
pub mod fleet;
pub mod lose_host;
pub mod takeover;
