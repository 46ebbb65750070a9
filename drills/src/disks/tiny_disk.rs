//! A small tmpfs that a drill can fill. Requires user namespaces or root.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::disks::keeper::{Keeper, Rights};
use crate::harness::drill::{CannotInject, OrCannot};

/// The keeper's script: mounts the tmpfs, prints `mounted`, and runs until its standard input is closed.
const MOUNT: &str =
    r#"mount -t tmpfs -o "size=$1,mode=0700" tmpfs "$0" && echo mounted && exec cat"#;

/// Interval between attempts to fill space that has become free.
const TOP_UP_EVERY: Duration = Duration::from_millis(5);

/// A mounted tmpfs of a fixed size.
pub struct TinyDisk {
    path: PathBuf,
    _keeper: Keeper,
}

impl TinyDisk {
    /// Mounts a tmpfs of `mib` MiB on the directory `at`.
    ///
    /// # Errors
    /// When the mount fails both in a user namespace and as root.
    pub fn mount(at: &Path, mib: u64) -> Result<Self, CannotInject> {
        let size = format!("{mib}m");
        let words = ["sh".into(), "-c".into(), MOUNT.into(), at.into(), size.into()];
        let keeper = Keeper::start(Rights::Anybodys, &words)?;
        Ok(Self { path: keeper.path(at), _keeper: keeper })
    }

    /// Returns the path of the mounted file system.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fills the disk and keeps it full.
    ///
    /// # Errors
    /// When the filler file cannot be created.
    pub fn fill(&self) -> Result<Filler, CannotInject> {
        let path = self.path.join("filler");
        let file = File::create(&path).or_cannot("fill the disk")?;
        let filling = Arc::new(AtomicBool::new(true));
        let full = Arc::new(AtomicBool::new(false));
        let (goes_on, was_full) = (Arc::clone(&filling), Arc::clone(&full));
        let thread = std::thread::spawn(move || fill(file, &goes_on, &was_full));
        Ok(Filler { path, filling, full, thread: Some(thread) })
    }
}

fn fill(mut file: File, goes_on: &AtomicBool, was_full: &AtomicBool) {
    let zeros = vec![0_u8; 1 << 20];
    while goes_on.load(Ordering::SeqCst) {
        for piece in [1 << 20, 1 << 16, 1 << 12] {
            while goes_on.load(Ordering::SeqCst)
                && file.write_all(zeros.get(..piece).unwrap_or_default()).is_ok()
            {}
        }
        was_full.store(true, Ordering::SeqCst);
        std::thread::sleep(TOP_UP_EVERY);
    }
}

/// The file and the thread that keep the disk full. Dropping this frees the space.
pub struct Filler {
    path: PathBuf,
    filling: Arc<AtomicBool>,
    full: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Filler {
    /// Returns whether the disk has been full at least once.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::SeqCst)
    }

    /// Frees the space.
    ///
    /// # Errors
    /// When the filler file cannot be removed.
    pub fn free(mut self) -> Result<(), CannotInject> {
        self.stop();
        std::fs::remove_file(&self.path).or_cannot("free the disk")
    }

    fn stop(&mut self) {
        self.filling.store(false, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            // The thread does not panic.
            let _ = thread.join();
        }
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        self.stop();
        let _ = std::fs::remove_file(&self.path);
    }
}
