//! An in-memory file system for live power cuts. A cut discards data that was not fsynced.
//!
//! The recorder in `drills/shim` sees calls through libc; this file system sees everything that reaches the kernel, from
//! any program. The two cross-check each other. It needs `/dev/fuse`, and root or a user namespace, but no system
//! library.
//!
//! | module | |
//! |---|---|
//! | [`tree`] | files and names, their durable state, and the power cut |
//! | [`mount`] | the tree as a FUSE file system |

pub mod mount;
pub mod tree;
