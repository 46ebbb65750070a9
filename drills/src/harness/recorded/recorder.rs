//! The drill's interface to the recorder: its log, its control page and the preloaded library.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ankusa_drills_replay::control::{FILTER_OFFSET, PAGE_BYTES, Word};

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::scratch::Scratch;

/// The library's file name, as built by Cargo.
const LIBRARY: &str = "libankusa_drills_shim.so";

/// The environment variable that overrides the library's path.
const VARIABLE: &str = "ANKUSA_DRILLS_SHIM";

/// The environment variable that gives the library the path of the operation log.
pub(crate) const LOG_VARIABLE: &str = "DRILL_LOG";

/// One recording: an empty root, a log, a mark file and a control page.
#[derive(Debug)]
pub struct Recorder {
    library: PathBuf,
    root: PathBuf,
    log: PathBuf,
    mark: PathBuf,
    page: PathBuf,
}

impl Recorder {
    /// Prepares a recording in a scratch directory.
    ///
    /// # Errors
    /// The library is missing, or the files cannot be created.
    pub fn new(scratch: &Scratch) -> Result<Self, CannotInject> {
        let root = scratch.subdirectory("root")?;
        let [log, mark, page] = ["oplog", "mark", "page"].map(|name| scratch.path().join(name));
        let file = File::create(&page).or_cannot("make the control page")?;
        file.set_len(PAGE_BYTES).or_cannot("make the control page")?;
        Ok(Self { library: find_library()?, root, log, mark, page })
    }

    /// The directory that is recorded.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// The operation log.
    #[must_use]
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// The file whose writes become marks.
    #[must_use]
    pub fn mark(&self) -> &Path {
        &self.mark
    }

    /// Returns the environment that records a process. Its fsyncs are logged but not executed: the cut is simulated
    /// anyway, and a busy disk then does not slow the drill.
    #[must_use]
    pub fn environment(&self) -> Vec<(OsString, OsString)> {
        let path = |path: &Path| path.as_os_str().to_owned();
        vec![
            ("LD_PRELOAD".into(), path(&self.library)),
            ("DRILL_ROOT".into(), path(&self.root)),
            (LOG_VARIABLE.into(), path(&self.log)),
            ("DRILL_MARK".into(), path(&self.mark)),
            ("DRILL_CTL".into(), path(&self.page)),
            ("DRILL_NOFSYNC".into(), "1".into()),
        ]
    }

    /// Sets a word of the control page. The recorded process sees it immediately.
    ///
    /// # Errors
    /// The page cannot be written.
    pub fn set(&self, word: Word, value: u64) -> Result<(), CannotInject> {
        let page =
            File::options().write(true).open(&self.page).or_cannot("open the control page")?;
        page.write_all_at(&value.to_le_bytes(), word.offset()).or_cannot("write the control page")
    }

    /// Sets the filter's bytes.
    pub(super) fn set_filter(&self, filter: &[u8]) -> Result<(), CannotInject> {
        let page =
            File::options().write(true).open(&self.page).or_cannot("open the control page")?;
        page.write_all_at(filter, FILTER_OFFSET).or_cannot("write the control page")
    }

    /// Reads a word of the control page: a fault setting or a counter.
    ///
    /// # Errors
    /// The page cannot be read.
    pub fn get(&self, word: Word) -> Result<u64, CannotInject> {
        let page = File::open(&self.page).or_cannot("open the control page")?;
        let mut value = [0; 8];
        page.read_exact_at(&mut value, word.offset()).or_cannot("read the control page")?;
        Ok(u64::from_le_bytes(value))
    }

    /// Returns the environment that injects faults into a process without recording it.
    #[must_use]
    pub fn environment_of_faults(&self) -> Vec<(OsString, OsString)> {
        let mut environment = self.environment();
        environment.retain(|(name, _)| name != LOG_VARIABLE && name != "DRILL_MARK");
        environment
    }

    /// Reads the operation log.
    ///
    /// # Errors
    /// The log cannot be read.
    pub fn read_log(&self) -> Result<Vec<u8>, CannotInject> {
        std::fs::read(&self.log).or_cannot("read the operation log")
    }
}

/// Finds the library: at the path in [`VARIABLE`], or next to this executable.
pub(crate) fn find_library() -> Result<PathBuf, CannotInject> {
    if let Some(path) = std::env::var_os(VARIABLE) {
        return PathBuf::from(path)
            .canonicalize()
            .or_cannot(format_args!("find the recorder that {VARIABLE} names"));
    }
    let this = std::env::current_exe().or_cannot("find this program")?;
    let library = this.with_file_name(LIBRARY);
    library.exists().then_some(library).ok_or_else(|| {
        CannotInject(format!("cannot find {LIBRARY} beside {}: build it with `cargo build -p ankusa-drills-shim`, or set {VARIABLE}", this.display()))
    })
}
