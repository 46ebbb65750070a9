//! Tests of the Azure adapter.

mod answers;
mod faults;
mod objects;
mod tokens;
