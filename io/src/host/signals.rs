//! The process's signal handlers.
//!
//! Tokio installs a handler before it registers the receiver, and drops a signal that arrives in between. So this module
//! blocks the signal meanwhile. That covers only the calling thread: install handlers before the process starts another.

use std::io;
use std::mem::MaybeUninit;

use rustix::process::{getpid, kill_process};
use tokio::runtime::Builder;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The handlers of SIGTERM and SIGINT.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
        })
    }

    pub async fn received(&mut self) {
        tokio::select! {
            biased;
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// The kernel discards the unhandled signals of process 1, as in a container. Keeps those that stop it pending instead, until
/// [`StopSignals::listen`]. Any other process ends at such a signal.
pub fn defer_stop_of_process_1() {
    if std::process::id() == 1 {
        set_blocked(SignalKind::terminate(), true);
        set_blocked(SignalKind::interrupt(), true);
    }
}

/// Installs a handler for the rest of the process's life. Needs no runtime.
pub fn listen(kind: SignalKind) -> io::Result<Signal> {
    // Tokio's handlers are global: any later runtime delivers the signal.
    let runtime = Builder::new_current_thread().enable_io().build()?;

    set_blocked(kind, true);
    let receiver = {
        let _entered = runtime.enter();
        signal(kind)
    };
    set_blocked(kind, false);

    // A plain drop panics if the caller is inside another runtime.
    runtime.shutdown_background();
    receiver
}

/// Ends this process as SIGKILL does, without running its exit handlers.
#[allow(unsafe_code, reason = "rustix lacks a safe `_exit`")]
pub fn kill_self() -> ! {
    let _ = kill_process(getpid(), rustix::process::Signal::KILL);

    // Process 1 cannot kill itself, so it exits with the code that a shell reports for SIGKILL.
    // SAFETY: the call takes an integer, and accesses no memory of this process.
    unsafe { libc::_exit(128 + libc::SIGKILL) }
}

/// While this thread blocks a signal, the kernel keeps it pending.
#[allow(unsafe_code, reason = "rustix lacks a safe form of these calls")]
fn set_blocked(kind: SignalKind, is_blocked: bool) {
    let change = if is_blocked { libc::SIG_BLOCK } else { libc::SIG_UNBLOCK };
    let mut set = MaybeUninit::zeroed();
    // SAFETY: the first call initializes `set`, and no call keeps the pointer. They fail only for invalid constants.
    unsafe {
        libc::sigemptyset(set.as_mut_ptr());
        libc::sigaddset(set.as_mut_ptr(), kind.as_raw_value());
        libc::pthread_sigmask(change, set.as_ptr(), std::ptr::null_mut());
    }
}
