//! Tests of the OCI adapter.

mod adapter;
mod faults;
