//! Crash drills and benchmarks.
//!
//! A drill starts real node processes, puts them under load and injects a fault. An independent checker
//! (`ankusa-drills-check`) then compares the clients' responses, the sink's requests and every row of the store. The binary
//! is also the node (`ankusa-drills node ...`), so a drill never tests a stale build.
//!
//! [`table`] lists the drills, which are in [`scenarios`]. [`ci`] runs all of them in their short form.

pub mod bench;
pub mod canary;
pub mod ci;
pub mod disks;
pub mod harness;
pub mod scenarios;
pub mod table;

// Released paths.
pub use disks::{faults, forgetful, keeper, snapshots, tiny_disk};
pub use harness::{
    archive, backup, control, drill, http, journal, load, node, ports, reader, recorded, repeats,
    scratch, seaweedfs, series, stage, timings, watch, worker,
};
pub use scenarios::at_rest::{flip_objects, flip_store};
pub use scenarios::live::{
    clock, crash_tree, cut_ext4, cut_fuse, dead_disk, drain, full_disk, hostile, kill9,
    noisy_neighbour, pause, slow_disk, starve,
};
pub use scenarios::nth;
pub use scenarios::object_stores::{
    archive_crash, backup_hostile, backup_restore, bucket_faults, list_faults, restore_crash,
};
pub use scenarios::recorded::{crash_loop, cut_every_op, cut_reorder, kill9_every_op};
