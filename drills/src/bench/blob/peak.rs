//! Peak resident memory.

use std::fmt::Display;
use std::fs;

/// Resets this process's peak. Returns its current resident memory, in KiB.
pub(in crate::bench) fn reset() -> Option<f64> {
    // Writing 5 resets the peak to the current value.
    fs::write("/proc/self/clear_refs", "5").ok()?;
    current("self")
}

/// Returns the resident memory of a process, in KiB.
pub(in crate::bench) fn current(pid: impl Display) -> Option<f64> {
    field(pid, "VmRSS:")
}

/// Returns the peak since [`reset`], in KiB.
pub(in crate::bench) fn since() -> Option<f64> {
    of("self")
}

/// Returns the peak resident memory of a process, in KiB.
pub(in crate::bench) fn of(pid: impl Display) -> Option<f64> {
    field(pid, "VmHWM:")
}

fn field(pid: impl Display, name: &str) -> Option<f64> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}
