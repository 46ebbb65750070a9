//! Servers and fault injection that the tests of several adapters share.

pub mod fault_table;
pub mod relay;
pub mod s3_servers;
pub mod scripted_store;
