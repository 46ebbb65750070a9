//! Disks and file systems that fail, fill up or lose unsynced data on demand.

pub mod faults;
pub mod forgetful;
pub mod keeper;
pub mod snapshots;
pub mod tiny_disk;
