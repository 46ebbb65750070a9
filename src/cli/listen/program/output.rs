//! Reads the output of one run of a program: passes it on in complete lines, and keeps its end for the node.

use ankusa_actors::model::ids::HookId;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;

/// The bytes of output that are read at a time, and that are kept. A longer line is split.
const OUTPUT_BYTES: usize = 16 << 10;

pub(super) struct ProgramOutput {
    pipe: pipe::Receiver,
    lines: LabelledLines,
    /// Receives the lines. It must not wait for their reader.
    pass_on: fn(&str),
    /// The last [`OUTPUT_BYTES`].
    tail: Vec<u8>,
}

impl ProgramOutput {
    pub(super) fn new(pipe: pipe::Receiver, hook: HookId, pass_on: fn(&str)) -> Self {
        Self {
            pipe,
            lines: LabelledLines { hook, unfinished: Vec::new() },
            pass_on,
            tail: Vec::new(),
        }
    }

    /// Reads until every process has closed the pipe. Cancel safe.
    pub(super) async fn read_to_end(&mut self) {
        let mut chunk = vec![0; OUTPUT_BYTES];
        while let Ok(bytes @ 1..) = self.pipe.read(&mut chunk).await {
            (self.pass_on)(&self.lines.add(&chunk[..bytes]));
            self.tail.extend_from_slice(&chunk[..bytes]);
            self.tail.drain(..self.tail.len().saturating_sub(OUTPUT_BYTES));
        }
        (self.pass_on)(&self.lines.take_unfinished());
    }

    /// Passes on a last line that has no line feed, and returns the end of the output so far.
    pub(super) fn end_run(&mut self) -> Vec<u8> {
        (self.pass_on)(&self.lines.take_unfinished());
        std::mem::take(&mut self.tail)
    }
}

/// Begins each line with the hook's id, because the lines of concurrent runs are mixed.
struct LabelledLines {
    hook: HookId,
    unfinished: Vec<u8>,
}

impl LabelledLines {
    /// Returns the lines that `bytes` completes. A progress bar ends its lines with only a carriage return.
    fn add(&mut self, bytes: &[u8]) -> String {
        self.unfinished.extend_from_slice(bytes);
        match self.unfinished.iter().rposition(|byte| matches!(byte, b'\n' | b'\r')) {
            Some(end) => self.take(end + 1),
            None if self.unfinished.len() >= OUTPUT_BYTES => self.take_unfinished(),
            None => String::new(),
        }
    }

    fn take_unfinished(&mut self) -> String {
        self.take(self.unfinished.len())
    }

    /// Removes the first `length` bytes, and returns their lines except the empty ones.
    fn take(&mut self, length: usize) -> String {
        let bytes = self.unfinished.drain(..length);
        let text = String::from_utf8_lossy(bytes.as_slice());
        let lines = text.split(['\n', '\r']).filter(|line| !line.is_empty());
        lines.flat_map(|line| [self.hook.as_str(), ": ", line, "\n"]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_lines_are_passed_on_and_their_length_is_bounded() {
        let hook = HookId::v7(1, 2);
        let mut lines = LabelledLines { hook, unfinished: Vec::new() };
        assert_eq!(lines.add(b"1%\r2%\r\nZo\xc3"), format!("{hook}: 1%\n{hook}: 2%\n"));
        assert_eq!(lines.add(b"\xab"), "");
        assert_eq!(lines.take_unfinished(), format!("{hook}: Zoë\n"));

        let long = "x".repeat(OUTPUT_BYTES);
        assert_eq!(lines.add(long.as_bytes()), format!("{hook}: {long}\n"));
    }
}
