//! Child processes of a benchmark: this executable under another subcommand or another server, and their CPU time.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::drill::{CannotInject, OrCannot};

/// Ticks per second in `/proc`. This is fixed by the kernel ABI, regardless of the kernel's own tick rate.
const TICKS_PER_SECOND: u64 = 100;

/// A child process. It is killed when dropped; a floor also exits when the benchmark does.
pub(super) struct Process {
    what: String,
    child: Child,
    said: Option<BufReader<ChildStdout>>,
    /// The signal that ends the process when this is dropped.
    pub(super) stop_signal: Signal,
}

impl Process {
    /// Starts this executable with `arguments` and an empty environment, so that no outside setting affects it. Its
    /// standard error goes to `log`, and [`Process::line`] reads its standard output.
    ///
    /// # Errors
    /// The process cannot be started.
    pub(super) fn start(
        what: &str,
        arguments: impl IntoIterator<Item = String>,
        log: &Path,
    ) -> Result<Self, CannotInject> {
        let this = std::env::current_exe().or_cannot("find this program")?;
        let mut command = Command::new(this);
        // Standard input stays open until this is dropped: a floor exits when it closes.
        command.args(arguments).env_clear().stdin(Stdio::piped()).stdout(Stdio::piped());
        Self::spawn(what, command.stderr(open_log(what, log)?))
    }

    /// Starts another program, whose output goes to `log`.
    ///
    /// # Errors
    /// The process cannot be started.
    pub(super) fn of(what: &str, command: &mut Command, log: &Path) -> Result<Self, CannotInject> {
        command.stdin(Stdio::null()).stdout(open_log(what, log)?).stderr(open_log(what, log)?);
        Self::spawn(what, command)
    }

    fn spawn(what: &str, command: &mut Command) -> Result<Self, CannotInject> {
        let mut child = command.spawn().or_cannot(format_args!("start {what}"))?;
        let said = child.stdout.take().map(BufReader::new);
        Ok(Self { what: what.to_owned(), child, said, stop_signal: Signal::KILL })
    }

    pub(super) fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Restricts all threads of the process, and those that it starts later, to one core.
    ///
    /// # Errors
    /// `taskset` is not installed, or fails.
    pub(super) fn pin(&self, core: u32) -> Result<(), CannotInject> {
        let what = format!("pin {} with taskset", self.what);
        let mut command = Command::new("taskset");
        command.args(["-a", "-p", "-c"]).arg(core.to_string()).arg(self.pid().to_string());
        let output = command.output().or_cannot(&what)?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).trim()).or_cannot(&what);
        }
        Ok(())
    }

    /// Sends a signal, unless the process has exited.
    pub(super) fn signal(&mut self, signal: Signal) {
        // After the exit, the id may belong to another process.
        if self.is_alive() {
            let _ = kill_process(Pid::from_child(&self.child), signal);
        }
    }

    /// Reads the next line of output, without a timeout.
    ///
    /// # Errors
    /// The process exits without printing a line.
    pub(super) fn line(&mut self) -> Result<String, CannotInject> {
        let mut line = String::new();
        if let Some(said) = &mut self.said {
            said.read_line(&mut line).or_cannot(format_args!("hear from {}", self.what))?;
        }
        if line.is_empty() {
            return Err(CannotInject(format!("cannot hear from {}: it has ended", self.what)));
        }
        Ok(line.trim().to_owned())
    }

    /// Sends a newline to resume a process that is waiting for one.
    ///
    /// # Errors
    /// The process has exited.
    pub(super) fn go_on(&mut self) -> Result<(), CannotInject> {
        let told = self.child.stdin.as_mut().map_or(Ok(()), |stdin| writeln!(stdin));
        told.or_cannot(format_args!("tell {} to go on", self.what))
    }

    /// Returns whether the process is still running.
    pub(super) fn is_alive(&mut self) -> bool {
        matches!(self.child.try_wait(), Ok(None))
    }

    /// See [`cpu_of`].
    ///
    /// # Errors
    /// The process has exited.
    pub(super) fn cpu(&self) -> Result<Duration, CannotInject> {
        cpu_of(&self.child.id().to_string())
            .ok_or_else(|| CannotInject(format!("cannot read the CPU time of {}", self.what)))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(self.stop_signal);
        let _ = self.child.wait();
    }
}

fn open_log(what: &str, log: &Path) -> Result<File, CannotInject> {
    let log = File::options().create(true).append(true).open(log);
    log.or_cannot(format_args!("write the log of {what}"))
}

/// CPU time of a process so far, all threads, user and system, to 10 ms. `pid` may be `self`.
pub(super) fn cpu_of(pid: &str) -> Option<Duration> {
    ticks(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
        .map(|ticks| Duration::from_millis(ticks.saturating_mul(1_000 / TICKS_PER_SECOND)))
}

/// CPU time of this process so far; see [`cpu_of`].
///
/// # Errors
/// The CPU time cannot be read.
pub(super) fn our_cpu() -> Result<Duration, CannotInject> {
    cpu_of("self").ok_or_else(|| CannotInject("cannot read the CPU time".to_owned()))
}

/// Sums `utime` and `stime`, fields 14 and 15. Field 2 is a name in parentheses that may contain any character.
fn ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut fields = fields.split(' ').skip(11);
    let (user, system) = (fields.next()?.parse::<u64>().ok()?, fields.next()?.parse::<u64>().ok()?);
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ticks_are_found_behind_any_name() {
        let stat = "7 (a) b (c) d) S 1 7 7 0 -1 4194304 190 0 0 0 31 11 0 0 20 0 1 0 9 1 2";
        assert_eq!(ticks(stat), Some(42));
        assert_eq!(ticks("7 (a) S 1"), None);
    }

    #[test]
    fn the_time_of_a_busy_process_passes() {
        // Terminates however slow the machine is, unless the CPU time fails to advance.
        let before = cpu_of("self").unwrap();
        while cpu_of("self").unwrap() <= before {}
    }
}
