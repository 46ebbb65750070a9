//! Runs the FUSE file system that drops unsynced writes (`ankusa-drills-fs`) in a separate process. This module
//! implements both ends of the pipe to that process.

use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};

use ankusa_drills_fs::mount::Mounted;

use crate::disks::keeper::{Keeper, MOUNTED, Rights};
use crate::harness::drill::{CannotInject, OrCannot};

/// The hidden subcommand that runs this binary as the file system.
pub const COMMAND: &str = "forgetful";

/// Commands of the pipe protocol.
const CUT: &str = "cut";
const ON: &str = "on";

/// Mounts the file system, then executes commands from standard input until EOF.
///
/// # Errors
/// When the mount or I/O on the pipe fails.
pub fn run(at: &Path) -> io::Result<()> {
    let owner = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
    let mounted = Mounted::at(at, owner)?;
    let mut output = io::stdout().lock();
    writeln!(output, "{MOUNTED}")?;
    for line in io::stdin().lock().lines() {
        let line = line?;
        match line.split_once(' ').map(|(word, seed)| (word, seed.parse())) {
            Some((CUT, Ok(seed))) => {
                let cut = mounted.cut(seed);
                writeln!(output, "{} {}", cut.syncs, cut.forgotten)?;
            }
            Some(_) | None if line == ON => {
                mounted.power_on();
                writeln!(output, "{ON}")?;
            }
            Some(_) | None => writeln!(output, "?")?,
        }
    }
    Ok(())
}

/// Statistics of a simulated power cut.
#[derive(Clone, Copy, Debug)]
pub struct Cut {
    /// Fsyncs since the mount.
    pub syncs: u64,
    /// Unsynced writes that were dropped.
    pub forgotten: u64,
}

/// The drill's handle to the file system process.
pub struct Forgetful {
    keeper: Keeper,
    path: PathBuf,
}

impl Forgetful {
    /// Mounts a new file system on the directory `at`.
    ///
    /// # Errors
    /// When `/dev/fuse` is missing, or mounting is not permitted.
    pub fn mount(at: &Path) -> Result<Self, CannotInject> {
        let this = std::env::current_exe().or_cannot("find this program")?;
        let words = [this.into_os_string(), COMMAND.into(), at.into()];
        let keeper = Keeper::start(Rights::Anybodys, &words)?;
        Ok(Self { path: keeper.path(at), keeper })
    }

    /// Returns the path of the mounted file system.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Simulates a power cut: every later call fails, and data that was not fsynced is dropped.
    ///
    /// # Errors
    /// When the file system process has exited.
    pub fn cut(&mut self, seed: u64) -> Result<Cut, CannotInject> {
        let said = self.keeper.ask(&format!("{CUT} {seed}"))?;
        let numbers = said.split_once(' ').and_then(|(syncs, forgotten)| {
            Some(Cut { syncs: syncs.parse().ok()?, forgotten: forgotten.parse().ok()? })
        });
        numbers.ok_or_else(|| CannotInject(format!("cut the power: the file system said {said:?}")))
    }

    /// Restores power after a cut.
    ///
    /// # Errors
    /// When the file system process has exited.
    pub fn power_on(&mut self) -> Result<(), CannotInject> {
        match self.keeper.ask(ON)?.as_str() {
            ON => Ok(()),
            said => Err(CannotInject(format!("turn the power on: the file system said {said:?}"))),
        }
    }
}
