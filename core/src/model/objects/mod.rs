//! The formats of data outside the store: archive segments, backups, claim packs, intake records and statuses.

pub mod archive;
pub mod backup;
pub mod claim;
pub mod fleet;
pub mod intake;
