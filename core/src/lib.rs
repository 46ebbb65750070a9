//! The node's data types and pure logic, and the traits of its I/O. `ankusa-actors` re-exports both modules.
//!
//! Items marked `#[doc(hidden)]` are public only for the node's other packages, and can change in any release.

pub mod canary;
pub mod model;
pub mod ports;
