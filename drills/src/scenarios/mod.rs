//! The drills. Each group matches a section of `drills/README.md`, which describes every drill.

pub mod at_rest;
pub mod brokers;
pub mod live;
pub mod nth;
pub mod object_stores;
pub mod recorded;
