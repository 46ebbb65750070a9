//! The adapter for the local store: one RocksDB database. No other module refers to RocksDB.
//!
//! This module alone decides where blocking work runs. The commit path has two dedicated threads, one that applies and one
//! that syncs, so group N+1 is applied while group N is synced. Point reads run on the caller's thread. Everything else
//! that may touch the disk runs on the blocking pool.

mod blob_codec;
mod canary;
mod checkpoint;
mod checkpoint_in_place;
mod compression;
mod disk_space;
mod error;
mod garbage;
mod guard;
mod info_log;
mod ingest;
mod kv;
mod merge;
mod open;
mod options;
mod probe;
mod read_only;
mod reclaim;
mod restore_directory;
mod salvage;
mod scrub;
mod sizing;
mod small_files;
mod stats;
mod threads;
mod tombstones;

pub use checkpoint::remove_checkpoint;
pub use ingest::ingest;
pub use open::RocksEngine;
pub use options::MEMTABLES_MAX_BYTES;
pub use options::{Compaction, RocksOptions, WriteBuffers};
pub use probe::create_synced;
pub use read_only::read_unlocked;
pub use read_only::{Admit, read_only};
pub use restore_directory::{Contents, RESTORE_MARKER, RestoreDirectory, RestoreMarker};
pub use salvage::{FileDamage, HookState, SalvageReport, SeqRanges, StoreReader, fuzz_store_files};
