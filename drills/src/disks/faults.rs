//! Disk faults below one directory, toggled while the node runs. Uses the recorder library with recording turned off.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use ankusa_drills_replay::control::{PAGE_BYTES, Word};

use crate::harness::drill::{CannotInject, OrCannot};
use crate::harness::recorded::recorder::find_library;

/// The fault switches, stored in a control page that is shared with the node.
#[derive(Debug)]
pub struct Faults {
    library: PathBuf,
    root: PathBuf,
    page: PathBuf,
}

impl Faults {
    /// Creates switches for all files below `root`, whose path must contain no symbolic link. `page` is the path of the
    /// control page.
    ///
    /// # Errors
    /// When the recorder library is missing, or the control page cannot be created.
    pub fn new(root: &Path, page: PathBuf) -> Result<Self, CannotInject> {
        let file = File::create(&page).or_cannot("make the control page")?;
        file.set_len(PAGE_BYTES).or_cannot("make the control page")?;
        Ok(Self { library: find_library()?, root: root.to_owned(), page })
    }

    /// Returns the environment variables that subject a process to these faults.
    #[must_use]
    pub fn environment(&self) -> Vec<(OsString, OsString)> {
        vec![
            ("LD_PRELOAD".into(), self.library.as_os_str().to_owned()),
            ("DRILL_ROOT".into(), self.root.as_os_str().to_owned()),
            ("DRILL_CTL".into(), self.page.as_os_str().to_owned()),
        ]
    }

    /// Sets a switch. The change takes effect in the process immediately.
    ///
    /// # Errors
    /// When the page cannot be written.
    pub fn set(&self, word: Word, value: u64) -> Result<(), CannotInject> {
        let page =
            File::options().write(true).open(&self.page).or_cannot("open the control page")?;
        page.write_all_at(&value.to_le_bytes(), word.offset()).or_cannot("write the control page")
    }

    /// Reads a word of the control page: a switch or a counter.
    ///
    /// # Errors
    /// When the page cannot be read.
    pub fn get(&self, word: Word) -> Result<u64, CannotInject> {
        let page = File::open(&self.page).or_cannot("open the control page")?;
        let mut value = [0; 8];
        page.read_exact_at(&mut value, word.offset()).or_cannot("read the control page")?;
        Ok(u64::from_le_bytes(value))
    }
}
