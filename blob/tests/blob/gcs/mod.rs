//! Tests of the GCS adapter.

mod contract;
mod creates;
mod crosscheck;
mod digests;
mod faults;
mod listings;
mod oracle;
mod parts;
mod refusals;
mod specs;
mod tokens;
