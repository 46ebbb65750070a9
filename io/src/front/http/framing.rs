//! Tracks HTTP/1.1 requests on a connection byte by byte, for three facts that the parser does not expose: where a
//! request ends, how it spells its header names, and whether its head is ambiguous, meaning that two parsers could read it
//! differently.
//!
//! A head is ambiguous if it has both Content-Length and Transfer-Encoding (the parser discards the former), a
//! Transfer-Encoding other than a single `chunked`, or a line that ends with a bare LF. A proxy that relayed such a request
//! may have seen a different body or header than this node would, so the request is rejected. The parser itself rejects
//! input that is not HTTP.

use bytes::Bytes;

/// The limit on the recorded header names of one request. Providers need a few hundred bytes.
const MAX_NAMES_BYTES: usize = 2_048;

/// Tracking stops at a head line longer than this, which the parser also rejects.
const MAX_LINE_BYTES: usize = 1 << 20;

/// The position of the next byte within a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// Before the request line. Empty lines are skipped.
    Start,
    Head,
    /// In a body, with this many bytes remaining.
    Body(u64),
    /// In a chunk size, with the value of its digits so far.
    ChunkSize(u64),
    /// After a chunk size, up to the end of its line.
    ChunkExtension(u64),
    /// In a chunk, with this many bytes remaining.
    Chunk(u64),
    /// The line ending after a chunk.
    ChunkEnd,
    Trailer,
    /// Tracking has stopped: the input is not HTTP, is ambiguous, or exceeds a limit.
    Untracked,
}

/// The framing state of one connection.
#[derive(Debug)]
pub(super) struct Http1Framing {
    position: Position,
    /// The partial line, if it arrives in pieces.
    line: Vec<u8>,
    /// Whether the request line of the current head is complete.
    has_request_line: bool,
    /// Whether the current head is ambiguous so far.
    is_ambiguous: bool,
    content_length: Option<u64>,
    is_chunked: bool,
    heads: u64,
    first_ambiguous: Option<u64>,
    spelling: SpellingRecorder,
}

/// Lists, for each head, the header names that have a capital, separated by commas.
#[derive(Debug, Default)]
struct SpellingRecorder {
    /// The list of the current head so far.
    names: Vec<u8>,
    /// The list of the previous head. A client usually repeats it, and then nothing is allocated.
    previous: Bytes,
    /// The lists of the completed heads that have not been taken.
    completed: Vec<Bytes>,
}

impl SpellingRecorder {
    fn record(&mut self, header_line: &[u8]) {
        let name = header_line.split(|byte| *byte == b':').next().unwrap_or_default();
        let has_capital = name.iter().any(u8::is_ascii_uppercase);
        if has_capital && self.names.len() + name.len() < MAX_NAMES_BYTES {
            if !self.names.is_empty() {
                self.names.push(b',');
            }
            self.names.extend_from_slice(name);
        }
    }

    fn end_head(&mut self) {
        if self.previous != self.names {
            self.previous = Bytes::copy_from_slice(&self.names);
        }
        self.completed.push(self.previous.clone());
        self.names.clear();
    }
}

impl Http1Framing {
    pub(super) fn new() -> Self {
        Self {
            position: Position::Start,
            line: Vec::new(),
            has_request_line: false,
            is_ambiguous: false,
            content_length: None,
            is_chunked: false,
            heads: 0,
            first_ambiguous: None,
            spelling: SpellingRecorder::default(),
        }
    }

    /// Returns the zero-based index of the first ambiguous head. Tracking stops there, and the connection must be closed.
    pub(super) fn first_ambiguous(&self) -> Option<u64> {
        self.first_ambiguous
    }

    /// Returns the number of completed heads.
    pub(super) fn heads(&self) -> u64 {
        self.heads
    }

    /// Takes the header names with a capital of each head that has been completed since the last call.
    pub(super) fn take_spelled_names(&mut self) -> impl Iterator<Item = Bytes> {
        self.spelling.completed.drain(..)
    }

    /// Whether a head has begun and not ended.
    pub(super) fn is_in_head(&self) -> bool {
        self.position == Position::Head
    }

    /// Whether a head has begun whose first line has not ended.
    pub(super) fn is_in_request_line(&self) -> bool {
        self.position == Position::Head && !self.has_request_line
    }

    /// Whether every request so far is complete.
    pub(super) fn is_between_requests(&self) -> bool {
        self.position == Position::Start
    }

    /// Processes the next received bytes.
    pub(super) fn feed(&mut self, mut bytes: &[u8]) {
        // Each arm returns the bytes that it has not consumed.
        while let Some(first) = bytes.first() {
            bytes = match self.position {
                Position::Start if matches!(first, b'\r' | b'\n') => skip(bytes, 1),
                Position::Start => {
                    self.position = Position::Head;
                    bytes
                }
                Position::Head | Position::Trailer => self.feed_line(bytes),
                Position::Body(left) => {
                    let (rest, left) = skip_payload(bytes, left);
                    self.position = if left == 0 { Position::Start } else { Position::Body(left) };
                    rest
                }
                Position::Chunk(left) => {
                    let (rest, left) = skip_payload(bytes, left);
                    self.position =
                        if left == 0 { Position::ChunkEnd } else { Position::Chunk(left) };
                    rest
                }
                Position::ChunkSize(size) => {
                    self.position = after_size_byte(size, *first);
                    skip(bytes, 1)
                }
                Position::ChunkExtension(size) => {
                    if *first == b'\n' {
                        self.position =
                            if size == 0 { Position::Trailer } else { Position::Chunk(size) };
                    }
                    skip(bytes, 1)
                }
                Position::ChunkEnd => {
                    if *first == b'\n' {
                        self.position = Position::ChunkSize(0);
                    }
                    skip(bytes, 1)
                }
                Position::Untracked => return,
            };
        }
    }

    /// Consumes a line of a head or a trailer, or the part of it that has arrived.
    fn feed_line<'a>(&mut self, bytes: &'a [u8]) -> &'a [u8] {
        let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
            self.line.extend_from_slice(bytes);
            if self.line.len() > MAX_LINE_BYTES {
                self.position = Position::Untracked;
            }
            return &[];
        };

        let (line, rest) = bytes.split_at(end);
        if self.line.is_empty() {
            self.end_line(line);
        } else {
            // The line has arrived in pieces. Its buffer is kept for the next one.
            let mut whole = std::mem::take(&mut self.line);
            whole.extend_from_slice(line);
            self.end_line(&whole);
            whole.clear();
            self.line = whole;
        }
        skip(rest, 1)
    }

    /// Processes a complete line, given without its LF.
    fn end_line(&mut self, line: &[u8]) {
        let without_cr = line.strip_suffix(b"\r");
        let has_bare_lf = without_cr.is_none();
        let line = without_cr.unwrap_or(line);

        if self.position == Position::Trailer {
            if line.is_empty() {
                self.position = Position::Start;
            }
            return;
        }

        if self.has_request_line {
            self.spelling.record(line);
        }

        self.is_ambiguous |= has_bare_lf;
        self.has_request_line = !line.is_empty();
        if line.is_empty() {
            self.end_head();
        } else if let Some(value) = header_value(line, b"content-length") {
            self.content_length =
                std::str::from_utf8(value).ok().and_then(|text| text.trim().parse().ok());
        } else if let Some(value) = header_value(line, b"transfer-encoding") {
            let is_repeated = self.is_chunked;
            self.is_ambiguous |=
                is_repeated || !value.trim_ascii().eq_ignore_ascii_case(b"chunked");
            self.is_chunked = true;
        }
    }

    fn end_head(&mut self) {
        let content_length = self.content_length.take();
        let is_chunked = std::mem::take(&mut self.is_chunked);
        let is_ambiguous = std::mem::take(&mut self.is_ambiguous);
        if is_ambiguous || (content_length.is_some() && is_chunked) {
            self.first_ambiguous = Some(self.heads);
            self.position = Position::Untracked;
            return;
        }

        self.heads += 1;
        self.spelling.end_head();
        self.position = match content_length {
            _ if is_chunked => Position::ChunkSize(0),
            Some(bytes) if bytes > 0 => Position::Body(bytes),
            Some(_) | None => Position::Start,
        };
    }
}

/// Skips up to `left` bytes of a body or a chunk. Returns the bytes after them, and the number that are still to come.
fn skip_payload(bytes: &[u8], left: u64) -> (&[u8], u64) {
    let here = usize::try_from(left).unwrap_or(usize::MAX).min(bytes.len());
    // A slice length always fits in 64 bits.
    let left = left.saturating_sub(u64::try_from(here).unwrap_or(u64::MAX));
    (skip(bytes, here), left)
}

/// Returns the position after one more byte of a hexadecimal chunk size, whose earlier digits have the value `size`.
fn after_size_byte(size: u64, byte: u8) -> Position {
    match char::from(byte).to_digit(16) {
        Some(digit) => match size.checked_mul(16) {
            Some(size) => Position::ChunkSize(size | u64::from(digit)),
            None => Position::Untracked,
        },
        None if matches!(byte, b'\r' | b';' | b' ' | b'\t') => Position::ChunkExtension(size),
        None => Position::Untracked,
    }
}

/// Returns the value of a header line if it has the name `name`, which must be lowercase.
fn header_value<'a>(line: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let (given, rest) = line.split_at_checked(name.len())?;
    let value = rest.strip_prefix(b":")?;
    if given.eq_ignore_ascii_case(name) { Some(value) } else { None }
}

fn skip(bytes: &[u8], count: usize) -> &[u8] {
    bytes.get(count..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first ambiguous head and whether all requests are complete. Asserts that single bytes give the same
    /// result.
    fn followed(bytes: &str) -> (Option<u64>, bool) {
        let mut whole = Http1Framing::new();
        whole.feed(bytes.as_bytes());
        let mut pieces = Http1Framing::new();
        bytes.as_bytes().chunks(1).for_each(|byte| pieces.feed(byte));
        let observe =
            |framing: &Http1Framing| (framing.first_ambiguous(), framing.is_between_requests());
        assert_eq!(observe(&whole), observe(&pieces), "{bytes:?}");
        observe(&whole)
    }

    const PLAIN: &str = "POST /a HTTP/1.1\r\nhost: x\r\ncontent-length: 5\r\n\r\nhe\r\no";
    const CHUNKED: &str = "POST /a HTTP/1.1\r\nTransfer-Encoding: Chunked \r\n\r\n5;x=\"y\"\r\nhe\r\no\r\n1A \r\nabcdefghijklmnopqrstuvwxyz\r\n0\r\nx: 1\r\n\r\n";
    const NONE: &str = "GET /a HTTP/1.1\r\nhost: x\r\n\r\n";
    const BOTH: &str =
        "POST /a HTTP/1.1\r\nContent-LENGTH: 5\r\nTRANSFER-encoding: chunked\r\n\r\n0\r\n\r\n";
    const BARE: &str = "POST /a HTTP/1.1\r\nhost: x\ncontent-length: 5\r\n\r\nhello";

    #[test]
    fn each_head_has_its_names_with_capitals_up_to_a_limit() {
        let long = "N".repeat(MAX_NAMES_BYTES);
        let spelled = format!("GET /A HTTP/1.1\r\nHost: x\r\nb: B\r\n{long}: 1\r\nX-gH:\r\n\r\n");
        let requests = format!("{spelled}{PLAIN}{CHUNKED}{spelled}");
        for piece_bytes in [1, requests.len()] {
            let mut framing = Http1Framing::new();
            requests.as_bytes().chunks(piece_bytes).for_each(|piece| framing.feed(piece));
            let names: Vec<_> = framing.take_spelled_names().collect();
            assert_eq!(names, ["Host,X-gH", "", "Transfer-Encoding", "Host,X-gH"]);
        }
    }

    #[test]
    fn requests_are_followed_to_their_ends() {
        for text in [PLAIN, CHUNKED, NONE] {
            assert_eq!(followed(text), (None, true), "{text:?}");
            let cut = text.len() - 1;
            assert_eq!(followed(&text[..cut]), (None, false), "{text:?}");
        }
        assert_eq!(followed(""), (None, true));
        assert_eq!(followed(&format!("\r\n{NONE}\n{PLAIN}{CHUNKED}{NONE}{PLAIN}")), (None, true));
    }

    #[test]
    fn an_ambiguous_head_is_told_by_its_number() {
        for bad in [BOTH, BARE, &BARE.replace('\r', ""), &NONE.replace("\r\n\r\n", "\r\n\n")] {
            assert_eq!(followed(bad), (Some(0), false), "{bad:?}");
            let behind = format!("{NONE}{CHUNKED}{PLAIN}{bad}{NONE}");
            assert_eq!(followed(&behind), (Some(3), false), "{bad:?}");
        }
        for headers in [
            "transfer-encoding: chunked\r\ncontent-length: 0",
            "transfer-encoding: chunked, chunked",
            "transfer-encoding: gzip, chunked",
            "transfer-encoding: identity",
            "transfer-encoding: chunked\r\ntransfer-encoding: chunked",
        ] {
            let text = format!("POST /a HTTP/1.1\r\n{headers}\r\n\r\n");
            assert_eq!(followed(&text), (Some(0), false), "{headers}");
        }
    }

    #[test]
    fn a_request_line_is_under_way_until_its_end() {
        let observe = |text: &str| {
            let mut framing = Http1Framing::new();
            framing.feed(text.as_bytes());
            framing.is_in_request_line()
        };
        for partial in ["P", "\r\nP", "POST /a HTTP/1.1\r", &format!("{PLAIN}{CHUNKED}G")] {
            assert!(observe(partial), "{partial:?}");
        }
        for past in ["", "POST /a HTTP/1.1\r\n", "POST /a HTTP/1.1\r\nhost", PLAIN, NONE] {
            assert!(!observe(past), "{past:?}");
        }
    }

    #[test]
    fn a_body_that_looks_like_a_head_is_none() {
        let body = format!("POST /a HTTP/1.1\r\ncontent-length: {}\r\n\r\n{BOTH}", BOTH.len());
        assert_eq!(followed(&body), (None, true));
        let chunk = format!(
            "POST /a HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n{:X}\r\n{BOTH}\r\n0\r\n\r\n",
            BOTH.len()
        );
        assert_eq!(followed(&chunk), (None, true));
    }

    #[test]
    fn what_is_no_http_is_not_followed() {
        for lost in [
            "POST /a HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\nxyz\r\n",
            "POST /a HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\nfffffffffffffffff\r\n",
        ] {
            assert_eq!(followed(&format!("{lost}{BOTH}")), (None, false), "{lost:?}");
        }
    }
}
