//! Limits the memory that the process's two allocators hold beyond what is in use. Failures are ignored: the node then only
//! uses more memory.
#![allow(unsafe_code, reason = "calls the C library")]

/// Blocks of at least this size get a mapping of their own. This is glibc's initial value.
#[cfg(target_env = "gnu")]
const MMAP_THRESHOLD_BYTES: libc::c_int = 128 << 10;

/// mimalloc requests huge pages, each of which makes 2 MiB resident for one touched byte. They would more than double the
/// allocated memory of an idle node. Pages that are already huge stay so.
pub(crate) fn avoid_huge_pages() {
    let on: libc::c_ulong = 1;
    let unused: libc::c_ulong = 0;
    // SAFETY: this operation takes only integers.
    unsafe {
        libc::prctl(libc::PR_SET_THP_DISABLE, on, unused, unused, unused);
    }
}

/// Makes the C library's allocator, which RocksDB uses, return large blocks at some cost in CPU. Unless its threshold is set,
/// it rises to the largest block that was freed, and the threads' arenas keep hundreds of MiB after a burst of large bodies.
pub(super) fn return_large_blocks() {
    #[cfg(target_env = "gnu")]
    // SAFETY: the call takes only integers, and locks the allocator.
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, MMAP_THRESHOLD_BYTES);
    }
}

/// Makes mimalloc return free pages immediately, at some cost in CPU. By default it keeps them for a second, in which a burst of
/// large bodies allocates as many again.
pub(super) fn return_free_pages() {
    mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, 0);
}
