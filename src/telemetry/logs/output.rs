//! Standard error behind a bounded buffer, so that a reader that stops reading blocks only the thread that writes to it.
//!
//! A line that does not fit is dropped and counted, and the count is logged once the reader has caught up. Lines keep
//! their order, and each has its own `write`, so that lines of processes that share a pipe do not interleave.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use prometheus_client::metrics::counter::Counter;

use ankusa_actors::ports::lock;

/// The interval at which a flush polls, and at which a full non-blocking pipe is retried.
const POLL: Duration = Duration::from_millis(2);

/// The lines that wait for the reader.
pub(crate) struct LineBuffer {
    state: Mutex<BufferState>,
    has_lines: Condvar,
    max_bytes: usize,
    dropped: Counter,
}

#[derive(Default)]
struct BufferState {
    lines: VecDeque<Box<[u8]>>,
    /// The size of `lines`.
    bytes: usize,
    /// The start of the write that is in progress.
    writing_since: Option<Instant>,
    /// Dropped lines that the log does not mention yet.
    unreported: u64,
}

impl LineBuffer {
    pub(crate) fn new(max_bytes: usize, dropped: Counter) -> Self {
        Self { state: Mutex::default(), has_lines: Condvar::new(), max_bytes, dropped }
    }

    /// Queues a line or drops it. Never waits for the reader.
    pub(crate) fn push(&self, line: &[u8]) {
        let line = Box::<[u8]>::from(line);
        let mut state = lock(&self.state);
        if state.bytes + line.len() > self.max_bytes {
            self.count_dropped(&mut state);
            return;
        }

        state.bytes += line.len();
        state.lines.push_back(line);
        let is_writer_idle = state.writing_since.is_none();
        drop(state);
        if is_writer_idle {
            self.has_lines.notify_one();
        }
    }

    /// Waits until every line is written, for at most `limit`. The time for which the current write has already been
    /// blocked counts, so a stalled reader does not delay one caller after another.
    pub(crate) fn flush(&self, limit: Duration) {
        let since = lock(&self.state).writing_since.unwrap_or_else(Instant::now);
        let is_pending =
            |state: &BufferState| state.writing_since.is_some() || !state.lines.is_empty();
        while is_pending(&lock(&self.state)) && since.elapsed() < limit {
            thread::sleep(POLL);
        }
    }

    /// Waits for a line and writes it. Passes the number of dropped lines to `report` once there is space for that.
    pub(crate) fn write_next(&self, output: &mut impl Write, report: impl FnOnce(u64)) {
        let waited = self.has_lines.wait_while(lock(&self.state), |state| state.lines.is_empty());
        let mut state = waited.unwrap_or_else(PoisonError::into_inner);
        let Some(line) = state.lines.pop_front() else { return };
        state.bytes -= line.len();
        state.writing_since = Some(Instant::now());
        drop(state);

        // The write can block indefinitely, so it runs without the lock.
        let written = write_line(output, &line);

        let mut state = lock(&self.state);
        if written.is_err() {
            self.count_dropped(&mut state);
        } else if state.unreported > 0 && state.bytes <= self.max_bytes / 2 {
            let lines = std::mem::take(&mut state.unreported);
            // The report is a log line, and `push` takes the lock.
            drop(state);
            report(lines);
            state = lock(&self.state);
        }
        state.writing_since = None;
    }

    fn count_dropped(&self, state: &mut BufferState) {
        state.unreported += 1;
        self.dropped.inc();
    }
}

/// Like `write_all`, but also waits for a pipe that the parent process has made non-blocking.
fn write_line(output: &mut impl Write, mut line: &[u8]) -> io::Result<()> {
    while !line.is_empty() {
        match output.write(line) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(count) => line = line.get(count..).unwrap_or_default(),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => thread::sleep(POLL),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_over_the_bound_are_counted_and_reported_once_half_of_the_buffer_is_free() {
        let buffer = LineBuffer::new(8, Counter::default());
        for line in ["a\n", "b\n", "c\n", "d\n", "e\n", "f\n"] {
            buffer.push(line.as_bytes());
        }
        let mut output = Vec::new();
        for _ in 0..5 {
            buffer.write_next(&mut output, |lines| buffer.push(format!("-{lines}\n").as_bytes()));
        }
        assert_eq!((output.as_slice(), buffer.dropped.get()), (&b"a\nb\nc\nd\n-2\n"[..], 2));
    }

    #[test]
    fn a_line_whose_write_fails_is_reported_after_the_next_success() {
        let (buffer, mut reported) = (LineBuffer::new(8, Counter::default()), Vec::new());
        buffer.push(b"a\n");
        buffer.push(b"b\n");
        for space in [&mut [][..], &mut [0; 2][..]] {
            buffer.write_next(&mut &mut *space, |lines| reported.push(lines));
        }
        assert_eq!((reported, buffer.dropped.get()), (vec![1], 1));
    }
}
