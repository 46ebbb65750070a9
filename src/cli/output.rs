//! Standard output and standard error. Every command writes through this module, which escapes control characters: text
//! from a hook, a worker, a file or an argument must not move the cursor, retitle the window or hide other output.

mod detached;

pub(super) use ankusa_actors::health::shell_word;
use std::borrow::Cow;
use std::fmt::{Display, Write as _};
use std::io::{self, ErrorKind, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Duration;

use console::{Color, style};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use tokio::sync::oneshot;

use detached::DetachedStream;

/// The longest that a detached stream delays a line of standard output, and the exit.
const FLUSH_BRIEFLY: Duration = Duration::from_millis(100);
const FLUSH_AT_EXIT: Duration = Duration::from_secs(2);

/// Set by [`detach`].
static DETACHED: OnceLock<DetachedStreams> = OnceLock::new();

struct DetachedStreams {
    out: DetachedStream,
    error: DetachedStream,
}

/// Moves the writes of [`print()`] and [`print_error`] to threads, so that a stalled reader loses text instead of blocking the
/// command. Call [`flush`] before the exit.
pub(super) fn detach() -> io::Result<()> {
    let streams = DetachedStreams {
        out: DetachedStream::start(io::stdout(), || report_gap("standard output"))?,
        error: DetachedStream::start(io::stderr(), || report_gap("standard error"))?,
    };
    DETACHED.get_or_init(|| streams);
    Ok(())
}

fn report_gap(stream: &str) {
    print_error(format_args!(
        "warning: lines were dropped, because {stream} was blocked or failed"
    ));
}

/// Waits for the text that [`detach`] has queued, unless its reader has stalled.
pub(super) fn flush() {
    if let Some(streams) = DETACHED.get() {
        streams.out.flush(FLUSH_AT_EXIT);
        streams.error.flush(FLUSH_AT_EXIT);
    }
}

/// Returns whether a terminal would interpret `c`: a control character, or one that reorders the text around it.
pub(super) fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes control characters other than line feeds and tabs. The notation is JSON's, so JSON keeps its meaning.
fn escaped(text: &str) -> Cow<'_, str> {
    let needs_escape = |c| is_control(c) && !matches!(c, '\n' | '\t');
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut shown = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) {
            let _ = write!(shown, "\\u{:04x}", u32::from(c));
        } else {
            shown.push(c);
        }
    }
    Cow::Owned(shown)
}

/// Writes `text` to standard output.
pub(super) fn print(text: &str) -> io::Result<()> {
    write_out(&escaped(text))
}

/// Prints the result of a command, which fails if its result cannot be written.
pub(super) fn print_result(text: &str) -> ExitCode {
    exit_code_of(print(text))
}

/// Prints text whose loss changes neither the command's work nor its exit code, such as its progress or the reason for a failure.
pub(super) fn print_remark(text: &str) {
    if let Err(error) = print(text) {
        report_write_error(&error);
    }
}

/// Says why a write to standard output has failed. A closed pipe (`| head`) needs no message.
pub(super) fn report_write_error(error: &io::Error) {
    if error.kind() != ErrorKind::BrokenPipe {
        print_error(format_args!("cannot write to standard output: {error}"));
    }
}

/// Returns the exit code of a command that ends with this write.
pub(super) fn exit_code_of(written: io::Result<()>) -> ExitCode {
    written.inspect_err(report_write_error).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}

/// Like [`print_result`], and on a terminal colours the `labels` that begin a line, unless `NO_COLOR` is set.
pub(super) fn print_coloured(text: &str, labels: &[(&str, Color)]) -> ExitCode {
    let coloured = |line: &str| match labels.iter().find(|(label, _)| line.starts_with(label)) {
        Some((label, colour)) => format!("{}{}", style(label).fg(*colour), &line[label.len()..]),
        None => line.to_owned(),
    };
    exit_code_of(write_out(&escaped(text).split_inclusive('\n').map(coloured).collect::<String>()))
}

fn write_out(text: &str) -> io::Result<()> {
    // The waits keep the order of the two streams, and detect a closed pipe, as long as the readers keep up.
    if let Some(streams) = DETACHED.get() {
        streams.error.flush(FLUSH_BRIEFLY);
        streams.out.push(text);
        streams.out.flush(FLUSH_BRIEFLY);
        return if streams.out.has_failed() { Err(ErrorKind::BrokenPipe.into()) } else { Ok(()) };
    }

    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes())?;
    out.flush()
}

/// Completes when the reader of a pipe or a socket has left, or a terminal has hung up, without a write.
pub(super) async fn output_closed() {
    let (closed, is_closed) = oneshot::channel();
    // The thread may never end, so it is not one of the runtime's, which would delay the exit.
    std::thread::spawn(move || {
        // Without flags, the poll returns only for an error or a hang-up.
        let output = io::stdout();
        if retry_on_intr(|| poll(&mut [PollFd::new(&output, PollFlags::empty())], None)).is_ok() {
            let _ = closed.send(());
        }
    });

    if is_closed.await.is_err() {
        // The next write will detect the end.
        std::future::pending::<()>().await;
    }
}

/// Writes a line to standard error.
pub(super) fn print_error(what: impl Display) {
    prompt(&format!("{what}\n"));
}

/// Writes `text` to standard error without ending the line.
pub(super) fn prompt(text: &str) {
    let text = escaped(text);
    if let Some(streams) = DETACHED.get() {
        streams.error.push(&text);
    } else {
        // A failure to write to standard error cannot be reported anywhere.
        let _ = io::stderr().write_all(text.as_bytes());
    }
}

/// Standard output for arbitrary bytes. A file or a pipe receives them unchanged; a terminal receives them escaped.
pub(super) struct Stdout {
    is_terminal: bool,
    /// The start of a UTF-8 sequence that the next write may complete.
    incomplete: Vec<u8>,
}

impl Stdout {
    pub(super) fn new() -> Self {
        Self { is_terminal: io::stdout().is_terminal(), incomplete: Vec::new() }
    }
}

impl Write for Stdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_terminal {
            self.incomplete.extend_from_slice(bytes);
            io::stdout().write_all(take_text(&mut self.incomplete).as_bytes())?;
        } else {
            io::stdout().write_all(bytes)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stdout().flush()
    }
}

impl Drop for Stdout {
    fn drop(&mut self) {
        if !self.incomplete.is_empty() {
            print_remark(&self.incomplete.escape_ascii().to_string());
        }
    }
}

/// Converts `bytes` to escaped text. Invalid bytes at the end stay in `bytes`, because more may follow.
fn take_text(bytes: &mut Vec<u8>) -> String {
    let mut text = String::new();
    let mut invalid: &[u8] = &[];
    for chunk in bytes.utf8_chunks() {
        // The invalid bytes of the previous chunk were not at the end.
        let _ = write!(text, "{}{}", invalid.escape_ascii(), escaped(chunk.valid()));
        invalid = chunk.invalid();
    }
    *bytes = invalid.to_vec();
    text
}
