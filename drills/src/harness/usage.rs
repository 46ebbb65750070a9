//! The memory of a node and the disk space of a directory.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::node::Node;

/// The fields of `/proc/<pid>/status` with the resident set size and its maximum since the process started.
pub const RSS: &str = "VmRSS:";
pub const PEAK_RSS: &str = "VmHWM:";

/// Returns one of those fields.
///
/// # Errors
/// The node has exited.
pub fn memory_bytes(node: &Node, field: &str) -> Result<u64, CannotInject> {
    let path = format!("/proc/{}/status", node.pid()?.as_raw_nonzero());
    let status = std::fs::read_to_string(path).or_cannot("read the node's memory use")?;
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    let kib = line.and_then(|line| line.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kib.map(|kib| kib * 1_024).ok_or_else(|| CannotInject(format!("the node has no {field}")))
}

/// Returns the space that the files below a directory occupy, except for a store's reserve file.
#[must_use]
pub fn disk_bytes(directory: &Path) -> u64 {
    total(directory, |file| file.blocks() * 512)
}

/// Like [`disk_bytes`], but sums the lengths of the files, which leaves out preallocated space.
#[must_use]
pub fn file_bytes(directory: &Path) -> u64 {
    total(directory, Metadata::len)
}

fn total(directory: &Path, size: fn(&Metadata) -> u64) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let sizes = entries.filter(|entry| entry.file_name() != "reserve").filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        Some(if metadata.is_dir() { total(&entry.path(), size) } else { size(&metadata) })
    });
    sizes.sum()
}
