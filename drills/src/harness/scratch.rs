//! Temporary directories for drills.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::harness::drill::{CannotInject, DrillOptions, OrCannot, Report, Verdict};
use crate::harness::evidence::EvidenceCollector;

/// The environment variable that overrides the parent of scratch directories.
const VARIABLE: &str = "ANKUSA_DRILLS_SCRATCH";

/// An in-memory file system, used if it has [`MEMORY_FREE_BYTES`].
const MEMORY: &str = "/dev/shm";

/// A container's default is 64 MiB, on which no node starts.
const MEMORY_FREE_BYTES: u64 = 1 << 30;

/// A directory that is removed recursively when dropped. Its path contains no symbolic links, as the recorder requires.
///
/// In a drill, the removal waits for the creation of the next directory or for a pass, so that a failure keeps its files.
pub struct Scratch {
    /// `None` once it is kept.
    directory: Option<TempDir>,
    path: PathBuf,
    collector: Option<EvidenceCollector>,
}

impl Scratch {
    /// Creates a directory on a real disk, for stores that need real fsync latency.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn on_disk() -> Result<Self, CannotInject> {
        Self::below(std::env::var_os(VARIABLE).map_or_else(std::env::temp_dir, PathBuf::from))
    }

    /// Creates a directory in memory if possible, else on disk. Suited to building thousands of images.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn in_memory() -> Result<Self, CannotInject> {
        if std::env::var_os(VARIABLE).is_none()
            && let Ok(space) = rustix::fs::statvfs(MEMORY)
            && space.f_bavail.saturating_mul(space.f_frsize) >= MEMORY_FREE_BYTES
            && let Ok(scratch) = Self::below(PathBuf::from(MEMORY))
        {
            return Ok(scratch);
        }
        Self::on_disk()
    }

    fn below(base: PathBuf) -> Result<Self, CannotInject> {
        let collector = EvidenceCollector::current();
        if let Some(collector) = &collector {
            collector.remove_released();
        }

        let directory = base
            .canonicalize()
            .and_then(|base| tempfile::Builder::new().prefix("drill-").tempdir_in(base))
            .or_cannot(format_args!("make a directory in {}", base.display()))?;
        let path = directory.path().to_owned();
        Ok(Self { directory: Some(directory), path, collector })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates a subdirectory.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn subdirectory(&self, name: &str) -> Result<PathBuf, CannotInject> {
        let path = self.path.join(name);
        std::fs::create_dir_all(&path).or_cannot(format_args!("make {}", path.display()))?;
        Ok(path)
    }

    /// Creates a nested scratch directory, which is removed when the returned value is dropped.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn room(&self) -> Result<Self, CannotInject> {
        Self::below(self.path.clone())
    }

    /// Removes the directory, unless the drill found a violation and evidence was requested. In that case, adds its path
    /// to the report.
    pub fn keep_evidence(mut self, options: &DrillOptions, report: &mut Report) {
        if !options.keeps_evidence || report.verdict == Verdict::Pass {
            return;
        }
        report.count("evidence", self.path.display().to_string());
        self.retain();
        // Without a collector, the directory is still here.
        drop(self.directory.take().map(TempDir::keep));
    }

    /// Makes the directory part of the drill's evidence, also if the drill continues in other directories.
    pub(crate) fn retain(&mut self) {
        if let Some(collector) = &self.collector
            && let Some(directory) = self.directory.take()
        {
            collector.retain(directory);
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Some((collector, directory)) = self.collector.take().zip(self.directory.take()) {
            collector.release(directory);
        }
    }
}
