//! Drills that corrupt the files of a stopped node or the objects in its bucket.

pub mod flip_objects;
pub mod flip_store;
