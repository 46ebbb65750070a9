//! Builds the states that a disk could have after a power cut, from a log of a process's file operations.
//!
//! The recorder (`ankusa-drills-shim`) writes every create, write, truncate, fsync, rename, link and unlink of a process
//! into one totally ordered operation log. This package reads the log ([`oplog`]), replays it into a file system model
//! that separates *applied* from *durable* state ([`disk`]), and materialises the directory as a crash at any given
//! operation could have left it ([`image`]). It has no knowledge of the node: the checker opens the images.
//!
//! The formats that the recorder and the drills share, the log and the [`control`] page, are defined only here.

pub mod control;
pub mod disk;
pub mod image;
pub mod oplog;
mod rng;

pub use disk::{Disk, NameRule};
pub use image::{Image, Mirror, Policy};
pub use oplog::{Op, OpLogError, decode};
pub use rng::Rng;
