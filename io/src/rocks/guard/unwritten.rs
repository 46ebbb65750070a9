//! Makes a WAL or manifest readable again after a failed write on ext4.
//!
//! When the device rejects an append, as a full thin volume does, ext4 leaves the new blocks unwritten on disk, but can keep
//! them as a delayed allocation in memory. Once their pages are evicted, every read of these blocks fails with EIO until the
//! volume is unmounted. After the next mount they read as zeros. Punching a hole gives the same zeros without an unmount,
//! and the guard then judges them like any other torn write.
//!
//! The hole removes no synced byte: ext4 overwrites in place, so a block with a delayed allocation has never been on the
//! disk. A file system that copies on write gives no such guarantee. A block that is unreadable for any other reason has a
//! location, and is left unchanged.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{FallocateFlags, FsWord, fallocate, fstatfs};
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use tracing::warn;

use super::{manifest, wal};

/// From `linux/magic.h`, `linux/fs.h` and `linux/fiemap.h`.
const EXT4_SUPER_MAGIC: FsWord = 0xef53;
const FS_IOC_FIEMAP: Opcode = opcode::read_write::<FiemapHeader>(b'f', 11);
const FIEMAP_FLAG_SYNC: u32 = 0x1;
const FIEMAP_EXTENT_DELALLOC: u32 = 0x4;

/// The kernel's `struct fiemap`.
#[repr(C)]
#[derive(Default)]
struct FiemapHeader {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
}

/// The kernel's `struct fiemap_extent`.
#[repr(C)]
#[derive(Default)]
struct FiemapExtent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved64: [u64; 2],
    flags: u32,
    reserved: [u32; 3],
}

/// A request with space for one extent.
#[repr(C)]
struct FiemapRequest {
    header: FiemapHeader,
    extent: FiemapExtent,
}

/// Turns the blocks of the manifest and the WAL that never reached the disk into holes. Returns whether there were any.
pub(super) fn discard_blocks(store: &Path) -> io::Result<bool> {
    let mut has_discarded = false;
    if let Some(name) = manifest::current(store)? {
        has_discarded |= discard_in_file(&store.join(name))?;
    }
    for log in wal::files(store)? {
        has_discarded |= discard_in_file(&log.path)?;
    }
    Ok(has_discarded)
}

fn discard_in_file(path: &Path) -> io::Result<bool> {
    let file = File::options().write(true).open(path)?;
    if fstatfs(&file)?.f_type != EXT4_SUPER_MAGIC {
        return Ok(false);
    }
    // The error of the failed write may still be pending, and would fail the first request for an extent.
    let _ = file.sync_data();

    let mut has_discarded = false;
    let mut offset = 0;
    while let Some(FiemapExtent { logical, length, flags, .. }) = next_extent(&file, offset)? {
        if flags & FIEMAP_EXTENT_DELALLOC != 0 {
            fallocate(
                &file,
                FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
                logical,
                length,
            )?;
            warn!(path = %path.display(), at = logical, bytes = length, "discarded blocks that a failed write never stored");
            has_discarded = true;
        }
        offset = logical + length;
    }
    Ok(has_discarded)
}

/// Returns the first extent from `offset` on. The kernel writes dirty pages first, so no delayed allocation is merely recent.
#[allow(unsafe_code, reason = "rustix has no wrapper for this ioctl")]
fn next_extent(file: &File, offset: u64) -> io::Result<Option<FiemapExtent>> {
    let header = FiemapHeader {
        start: offset,
        length: u64::MAX - offset,
        flags: FIEMAP_FLAG_SYNC,
        extent_count: 1,
        ..FiemapHeader::default()
    };
    let mut request = FiemapRequest { header, extent: FiemapExtent::default() };
    // SAFETY: the request has the kernel's layout, and space for the `extent_count` extents that the kernel may write.
    unsafe { ioctl(file, Updater::<FS_IOC_FIEMAP, _>::new(&mut request)) }?;
    Ok((request.header.mapped_extents > 0).then_some(request.extent))
}
