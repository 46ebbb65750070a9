//! Logging: one line per event on standard error, as text or JSON.

mod last_error;
mod output;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Write as _;
use std::io::{self, Write};
use std::panic::{self, AssertUnwindSafe, PanicHookInfo};
use std::sync::OnceLock;
use std::thread;
use std::time::Duration;

use ankusa_actors::secret_ids;
use opentelemetry::trace::get_active_span;
use tracing::error;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Layered, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

use super::metrics::logs::{DROPPED, PANICS};
use crate::config::{LogConfig, LogFormat, LogLevel};
pub(crate) use last_error::{LastError, LastErrorReport};
pub(crate) use output::LineBuffer;

/// The size of the lines that may wait for the reader of standard error: about 20,000 lines.
const BUFFER_BYTES: usize = 4 << 20;

/// The longest that the buffered lines delay an exit.
const FLUSH_AT_EXIT: Duration = Duration::from_secs(2);

/// The same for a panic or a second signal, which must not wait long.
const FLUSH_BRIEFLY: Duration = Duration::from_millis(100);

/// The targets whose `info` lines [`omit_routine_lines`] omits. None of them logs progress, or the end of a fault.
const ROUTINE_TARGETS: [&str; 6] = [
    "ankusa::sink",
    "ankusa_actors::audit::trail",
    "ankusa_node::node::boot::keys",
    "ankusa_node::node::limits",
    "ankusa_node::node::sockets",
    "ankusa_io::rocks::guard",
];

type FilterHandle = reload::Handle<Targets, Registry>;

type OutputLayer = Box<dyn Layer<Registry> + Send + Sync>;

/// A layer on top of the log.
pub(super) type SpanLayer = Box<dyn Layer<Layered<OutputLayer, Registry>> + Send + Sync>;

/// The filter of the global subscriber, if [`start`] installed it.
static FILTER: OnceLock<FilterHandle> = OnceLock::new();

/// Set by [`detach`]. `None` if its thread could not start.
static BUFFER: OnceLock<Option<&'static LineBuffer>> = OnceLock::new();

/// Set by [`omit_routine_lines`].
static OMITS_ROUTINE_LINES: OnceLock<()> = OnceLock::new();

/// Shortens the log at the level `info`, for a node that prints a summary and its hooks. Call it before [`start`].
pub(crate) fn omit_routine_lines() {
    OMITS_ROUTINE_LINES.get_or_init(|| ());
}

/// Installs the global subscriber. Later calls have no effect.
pub fn start(config: &LogConfig) {
    start_with(config, None);
}

/// Like [`start`], with a layer that receives spans.
pub(super) fn start_with(config: &LogConfig, spans: Option<SpanLayer>) {
    let (layer, filter) = layer(config, || Stderr);
    let log = Registry::default().with(layer.and_then(last_error::layer()).boxed());
    let installed = match spans {
        Some(spans) => log.with(spans).try_init(),
        None => log.try_init(),
    };
    // A test, or a drill, that already has a subscriber keeps it.
    if installed.is_ok() {
        FILTER.get_or_init(|| filter);
    }
}

/// Moves the writes to standard error to a thread of their own, so that neither a log line nor a panic waits for the reader.
/// Other commands write synchronously, which keeps their log in order with their output. Call [`flush`] before the exit.
pub(crate) fn detach() {
    BUFFER.get_or_init(|| {
        let buffer: &'static LineBuffer =
            Box::leak(Box::new(LineBuffer::new(BUFFER_BYTES, DROPPED.clone())));

        // Tests find the thread by this name, to wait for the buffered lines.
        let writer = thread::Builder::new().name("ankusa-log".to_owned());
        writer.spawn(move || write_lines(buffer)).ok()?;

        install_panic_hook();
        Some(buffer)
    });
}

/// Writes the buffered lines until the process exits. A panic does not end the thread, because nothing would restart it.
fn write_lines(buffer: &LineBuffer) {
    let report =
        |lines: u64| error!(lines, "log lines were dropped: standard error was blocked or failed");
    loop {
        let next = AssertUnwindSafe(|| buffer.write_next(&mut io::stderr(), report));
        let _ = panic::catch_unwind(next);
    }
}

/// Sends panics to the log, once [`start`] has installed the subscriber.
fn install_panic_hook() {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(move |panic| match FILTER.get() {
        Some(_) => log_panic(panic),
        None => previous(panic),
    }));
}

/// Waits for the buffered lines before an exit, unless the reader has stalled.
pub(crate) fn flush() {
    if let Some(buffer) = buffer() {
        buffer.flush(FLUSH_AT_EXIT);
    }
}

/// Like [`flush`], with a deadline that a thread of a runtime can afford.
pub(crate) fn flush_briefly() {
    if let Some(buffer) = buffer() {
        buffer.flush(FLUSH_BRIEFLY);
    }
}

fn buffer() -> Option<&'static LineBuffer> {
    *BUFFER.get()?
}

/// Flushes, because the panic may end the process.
fn log_panic(panic: &PanicHookInfo<'_>) {
    PANICS.inc();
    let backtrace = Backtrace::capture();
    let is_captured = backtrace.status() == BacktraceStatus::Captured;
    error!(
        thread = thread::current().name(),
        location = panic.location().map(tracing::field::display),
        backtrace = is_captured.then(|| tracing::field::display(&backtrace)),
        "a thread panicked: {}",
        panic.payload_as_str().unwrap_or("no message")
    );
    flush_briefly();
}

/// Standard error, or its buffer. Each `write` is one line.
struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match buffer() {
            Some(buffer) => buffer.push(line),
            None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Changes the level of the subscriber that [`start`] installed.
pub(crate) fn set_level(level: LogLevel) {
    if let Some(filter) = FILTER.get() {
        // This fails only if the subscriber has been dropped, which never happens to the global one.
        let _ = filter.reload(targets(level));
    }
}

/// Ankusa's crates log at `level`; libraries log only warnings and errors.
fn targets(level: LogLevel) -> Targets {
    let level = match level {
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Warning => LevelFilter::WARN,
        LogLevel::Error => LevelFilter::ERROR,
    };

    // The sinks report these clients' errors themselves, and lapin would log the body of each unroutable message.
    let silenced = ["async_nats", "lapin"].map(|client| (client, LevelFilter::OFF));
    let omits_routine = level == LevelFilter::INFO && OMITS_ROUTINE_LINES.get().is_some();
    let routine = ROUTINE_TARGETS.into_iter().filter(|_| omits_routine);
    Targets::new()
        .with_default(level.min(LevelFilter::WARN))
        .with_target("ankusa", level)
        .with_targets(silenced)
        .with_targets(routine.map(|target| (target, LevelFilter::WARN)))
}

/// Builds the output layer, and the handle to its filter.
fn layer<W>(config: &LogConfig, writer: W) -> (OutputLayer, FilterHandle)
where
    W: for<'w> MakeWriter<'w> + Send + Sync + 'static,
{
    let (filter, handle) = reload::Layer::<Targets, Registry>::new(targets(config.level));
    let lines =
        fmt::layer().with_writer(OneLine { inner: writer, format: config.format }).with_ansi(false);
    let layer = match config.format {
        LogFormat::Text => lines.with_filter(filter).boxed(),
        LogFormat::Json => lines.json().flatten_event(true).with_filter(filter).boxed(),
    };
    (layer, handle)
}

/// Escapes control characters, so that an event that quotes external text stays on one line and cannot send commands to a
/// terminal. The escapes are also valid in a JSON string. Adds the ids of the active span to a JSON line, and hides
/// the secret ids of sources.
struct OneLine<W> {
    inner: W,
    format: LogFormat,
}

impl<'w, W: MakeWriter<'w>> MakeWriter<'w> for OneLine<W> {
    type Writer = OneLineWriter<W::Writer>;

    fn make_writer(&'w self) -> Self::Writer {
        OneLineWriter { inner: self.inner.make_writer(), format: self.format }
    }
}

/// Relies on the subscriber passing one complete event, including its newline, to each `write`.
struct OneLineWriter<W> {
    inner: W,
    format: LogFormat,
}

impl<W: Write> Write for OneLineWriter<W> {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let traced = match self.format {
            LogFormat::Json => with_trace(event),
            LogFormat::Text => None,
        };
        let line = traced.as_deref().unwrap_or(event);

        let line = String::from_utf8_lossy(line);
        let line = secret_ids::hide(&line);

        let text = line.trim_suffix('\n');
        if text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
            self.inner.write_all(line.as_bytes())?;
        } else {
            self.inner.write_all(escaped_line(text).as_bytes())?;
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

/// Returns a JSON line with `trace_id` and `span_id`, if a span is active on this thread.
fn with_trace(line: &[u8]) -> Option<Vec<u8>> {
    let members = line.strip_suffix(b"}\n")?;
    let ids = get_active_span(|span| {
        let context = span.span_context();
        if !context.is_valid() {
            return None;
        }
        let trace_id = context.trace_id();
        let span_id = context.span_id();
        Some(format!(",\"trace_id\":\"{trace_id}\",\"span_id\":\"{span_id}\"}}\n"))
    })?;
    Some([members, ids.as_bytes()].concat())
}

fn escaped_line(text: &str) -> String {
    let mut line = String::with_capacity(text.len() + 16);
    for character in text.chars() {
        match character {
            '\n' => line.push_str("\\n"),
            '\r' => line.push_str("\\r"),
            '\t' => line.push_str("\\t"),
            // C0 and C1 controls, line separators, and the controls that reorder text on screen.
            '\0'..='\x1f'
            | '\x7f'..='\u{9f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' => {
                // Writing to a string does not fail.
                let _ = write!(line, "\\u{:04x}", u32::from(character));
            }
            other => line.push(other),
        }
    }
    line + "\n"
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use serde_json::Value;
    use tracing::{debug, info, warn};

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns the lines that `log` writes.
    fn written(level: LogLevel, format: LogFormat, log: impl FnOnce()) -> Vec<String> {
        let lines = Lines::default();
        let writer = lines.clone();
        let (layer, _) = layer(&LogConfig { level, format }, move || writer.clone());
        tracing::subscriber::with_default(Registry::default().with(layer), log);
        let bytes = lines.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap().lines().map(str::to_owned).collect()
    }

    /// Strips the timestamp from a text line.
    fn after_the_time(line: &str) -> &str {
        line.split_once(' ').unwrap().1
    }

    #[test]
    fn an_event_is_one_line_whatever_it_repeats() {
        let lines = written(LogLevel::Info, LogFormat::Text, || {
            warn!(source_id = "a", error = %"first\nsecond\r\nthird", "cannot deliver");
            info!("next");
        });
        let lines: Vec<&str> = lines.iter().map(|line| after_the_time(line)).collect();
        assert_eq!(
            lines,
            [
                " WARN ankusa_node::telemetry::logs::tests: cannot deliver source_id=\"a\" \
                 error=first\\nsecond\\r\\nthird",
                " INFO ankusa_node::telemetry::logs::tests: next",
            ]
        );
    }

    #[test]
    fn json_is_one_object_an_event() {
        let lines = written(LogLevel::Info, LogFormat::Json, || {
            info!(hooks = 3, text = "a\nb", "committed");
        });
        let [line] = lines.as_slice() else { panic!("{lines:?}") };
        let mut line: Value = serde_json::from_str(line).unwrap();
        line.as_object_mut().unwrap().remove("timestamp").unwrap();
        let expected = serde_json::json!({"level": "INFO", "message": "committed", "hooks": 3, "text": "a\nb",
            "target": "ankusa_node::telemetry::logs::tests"});
        assert_eq!(line, expected);
    }

    #[test]
    fn the_level_is_ours_and_libraries_only_warn() {
        let say_all = || {
            debug!("ours");
            info!("ours");
            warn!("ours");
            info!(target: "hyper", "theirs");
            warn!(target: "hyper", "theirs");
            tracing::error!(target: "hyper", "theirs");
        };
        let count = |level| written(level, LogFormat::Text, say_all).len();
        assert_eq!(count(LogLevel::Debug), 5);
        assert_eq!(count(LogLevel::Info), 4);
        assert_eq!(count(LogLevel::Warning), 3);
        assert_eq!(count(LogLevel::Error), 1);
    }
}
