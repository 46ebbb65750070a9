//! An output stream with a thread of its own, for a command whose work must not wait for the reader of its output.

use std::io::{self, ErrorKind, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;

use crate::telemetry::logs::LineBuffer;

/// The size of the text that may wait for the reader. Further text is dropped.
const BUFFER_BYTES: usize = 4 << 20;

pub(super) struct DetachedStream {
    buffer: Arc<LineBuffer>,
    has_failed: Arc<AtomicBool>,
}

impl DetachedStream {
    /// Starts the thread, which runs until the process exits. It calls `report_gap` once the reader has caught up after
    /// text was dropped.
    pub(super) fn start(stream: impl Write + Send + 'static, report_gap: fn()) -> io::Result<Self> {
        let buffer = Arc::new(LineBuffer::new(BUFFER_BYTES, Counter::default()));
        let has_failed = Arc::new(AtomicBool::new(false));

        let mut stream = CheckedStream { stream, has_failed: Arc::clone(&has_failed) };
        let waiting = Arc::clone(&buffer);
        thread::Builder::new().name("ankusa-output".to_owned()).spawn(move || {
            loop {
                waiting.write_next(&mut stream, |_dropped| report_gap());
            }
        })?;
        Ok(Self { buffer, has_failed })
    }

    /// Queues `text` or drops it. Never waits for the reader.
    pub(super) fn push(&self, text: &str) {
        if !text.is_empty() {
            self.buffer.push(text.as_bytes());
        }
    }

    /// Waits for the reader for at most `limit`, and not at all if it has been stalled for that long.
    pub(super) fn flush(&self, limit: Duration) {
        self.buffer.flush(limit);
    }

    /// Whether a write has failed, as it does once the reader has exited.
    pub(super) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }
}

/// Records the failure of a write.
struct CheckedStream<W> {
    stream: W,
    has_failed: Arc<AtomicBool>,
}

impl<W: Write> Write for CheckedStream<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stream.write(bytes).inspect_err(|error| {
            // The buffer repeats the write after these errors.
            if !matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) {
                self.has_failed.store(true, Ordering::Relaxed);
            }
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
