//! A helper process that holds mounts in its own mount namespace.
//!
//! Its mounts are accessed through `/proc/<pid>/root`, so no other process has to enter the namespace or sees them in its
//! mount table. The process exits with the drill, which removes all of its mounts.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

use crate::harness::drill::{CannotInject, OrCannot};

/// The privileges that the process needs for its mounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rights {
    /// A user namespace, falling back to root where user namespaces are unavailable.
    Anybodys,
    /// Root, which is required to mount block devices.
    Roots,
}

/// The line that the process prints once it has mounted.
pub const MOUNTED: &str = "mounted";

/// The helper process. It is killed on drop.
pub struct Keeper {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl Keeper {
    /// Runs a program that prints [`MOUNTED`] after mounting and exits when its standard input is closed.
    ///
    /// # Errors
    /// When the privileges are missing or the mount fails.
    pub fn start(rights: Rights, words: &[OsString]) -> Result<Self, CannotInject> {
        let is_root = rustix::process::geteuid().is_root();
        match rights {
            Rights::Roots => Self::start_in(&["-m"], words),
            Rights::Anybodys => Self::start_in(&["-U", "-r", "-m"], words)
                .or_else(|error| if is_root { Self::start_in(&["-m"], words) } else { Err(error) }),
        }
    }

    fn start_in(namespaces: &[&str], words: &[OsString]) -> Result<Self, CannotInject> {
        let mut child = Command::new("unshare")
            .args(namespaces)
            .arg("--")
            .args(words)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .or_cannot("run unshare")?;
        let (Some(input), Some(output)) = (child.stdin.take(), child.stdout.take()) else {
            return Err(CannotInject("talk to unshare".to_owned()));
        };
        let mut keeper = Self { child, input, output: BufReader::new(output) };
        if keeper.hear()? == MOUNTED {
            return Ok(keeper);
        }
        let mut why = String::new();
        if let Some(mut errors) = keeper.child.stderr.take() {
            // Best effort: stderr only adds detail to the error.
            let _ = std::io::Read::read_to_string(&mut errors, &mut why);
        }
        Err(CannotInject(format!("mount in a namespace of its own: {}", why.trim())))
    }

    /// Translates a path inside the namespace to one that other processes can use.
    #[must_use]
    pub fn path(&self, inside: &Path) -> PathBuf {
        let root = PathBuf::from(format!("/proc/{}/root", self.child.id()));
        root.join(inside.strip_prefix("/").unwrap_or(inside))
    }

    /// Sends a line to the process and returns its one-line reply.
    ///
    /// # Errors
    /// When the process has exited.
    pub fn ask(&mut self, line: &str) -> Result<String, CannotInject> {
        writeln!(self.input, "{line}").or_cannot("tell the keeper of the mounts something")?;
        self.hear()
    }

    fn hear(&mut self) -> Result<String, CannotInject> {
        let mut said = String::new();
        self.output.read_line(&mut said).or_cannot("hear the keeper of the mounts")?;
        Ok(said.trim().to_owned())
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
