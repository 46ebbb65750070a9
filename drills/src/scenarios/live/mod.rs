//! Drills that inject a fault into a running node under load.

pub mod clock;
pub mod crash_tree;
pub mod cut_ext4;
pub mod cut_fuse;
pub mod dead_disk;
pub mod drain;
pub mod full_disk;
pub mod hostile;
pub mod kill9;
pub mod kill9_direct;
pub mod kill9_replay;
pub mod noisy_neighbour;
pub mod pause;
pub mod sink_down;
pub mod slow_disk;
pub mod soak;
pub mod starve;
