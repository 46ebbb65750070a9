//! Tracks HTTP/2 frames to enforce limits that the parser lacks. Detects an incomplete non-DATA frame or multi-frame header
//! block, and counts the streams that the client has reset.

/// Size of a frame header: length, type, flags and stream id.
const FRAME_HEAD_BYTES: usize = 9;

/// Frame types.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const CONTINUATION: u8 = 9;

/// The flag of HEADERS and CONTINUATION that ends a header block.
const END_HEADERS: u8 = 0x4;

/// The frame state of one connection.
#[derive(Debug)]
pub(super) struct Http2Framing {
    /// Remaining bytes of the preface.
    preface: usize,
    head: [u8; FRAME_HEAD_BYTES],
    /// Bytes of the frame header received so far.
    head_bytes: usize,
    /// Remaining bytes of the frame's payload.
    payload: usize,
    /// Whether a header block continues in the next frame.
    is_in_header_block: bool,
    heads: u64,
    resets: u64,
}

impl Http2Framing {
    /// Creates the state for a connection that starts with a preface of `preface` bytes.
    pub(super) fn after(preface: usize) -> Self {
        Self {
            preface,
            head: [0; FRAME_HEAD_BYTES],
            head_bytes: 0,
            payload: 0,
            is_in_header_block: false,
            heads: 0,
            resets: 0,
        }
    }

    /// Returns the number of completed frames, counting a header block as one.
    pub(super) fn heads(&self) -> u64 {
        self.heads
    }

    /// Returns the number of streams that the client has reset.
    pub(super) fn resets(&self) -> u64 {
        self.resets
    }

    /// Whether a frame header, non-DATA frame or header block is incomplete, and so subject to the header timeout.
    pub(super) fn is_in_head(&self) -> bool {
        let in_frame_head = (1..FRAME_HEAD_BYTES).contains(&self.head_bytes);
        let in_payload = self.payload > 0 && self.kind() != DATA;
        in_frame_head || in_payload || self.is_in_header_block
    }

    fn kind(&self) -> u8 {
        let [_, _, _, kind, ..] = self.head;
        kind
    }

    /// Processes the next received bytes.
    pub(super) fn feed(&mut self, mut bytes: &[u8]) {
        bytes = skip_up_to(bytes, &mut self.preface);
        while let Some((&first, rest)) = bytes.split_first() {
            if self.payload > 0 {
                bytes = skip_up_to(bytes, &mut self.payload);
                if self.payload == 0 {
                    self.end_frame();
                }
            } else {
                self.feed_head_byte(first);
                bytes = rest;
            }
        }
    }

    /// Adds a byte to the frame header. The last one begins the payload.
    fn feed_head_byte(&mut self, byte: u8) {
        if let Some(slot) = self.head.get_mut(self.head_bytes) {
            *slot = byte;
        }
        self.head_bytes += 1;
        if self.head_bytes != FRAME_HEAD_BYTES {
            return;
        }

        // The header starts with the payload's length, in 24 bits.
        let [high, middle, low, ..] = self.head;
        self.payload = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        if self.payload == 0 {
            self.end_frame();
        }
    }

    fn end_frame(&mut self) {
        self.head_bytes = 0;
        let [_, _, _, kind, flags, ..] = self.head;
        if matches!(kind, HEADERS | CONTINUATION) {
            self.is_in_header_block = flags & END_HEADERS == 0;
        }
        if kind == RST_STREAM {
            self.resets = self.resets.saturating_add(1);
        }
        if !self.is_in_header_block {
            self.heads += 1;
        }
    }
}

/// Skips up to `count` bytes, subtracts them from `count`, and returns the rest.
fn skip_up_to<'a>(bytes: &'a [u8], count: &mut usize) -> &'a [u8] {
    let here = (*count).min(bytes.len());
    *count -= here;
    bytes.get(here..).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags, 0, 0, 0, 1], payload].concat()
    }

    /// Returns `is_in_head` after each piece, and asserts that feeding single bytes gives the same result.
    fn observe(pieces: &[&[u8]]) -> Vec<bool> {
        let (mut whole, mut bytes) = (Http2Framing::after(3), Http2Framing::after(3));
        let feed = |piece: &&[u8]| {
            whole.feed(piece);
            piece.chunks(1).for_each(|byte| bytes.feed(byte));
            assert_eq!((whole.heads(), whole.is_in_head()), (bytes.heads(), bytes.is_in_head()));
            whole.is_in_head()
        };
        pieces.iter().map(feed).collect()
    }

    #[test]
    fn what_has_begun_has_to_end_and_a_body_has_not() {
        let data = frame(DATA, 0, b"body");
        let settings = frame(4, 0, b"123456");
        let empty = frame(4, 1, b"");
        let pieces: [&[u8]; 9] = [
            b"pre",
            &settings[..1],
            &settings[1..14],
            &settings[14..],
            &empty,
            &data[..8],
            &data[8..10],
            &data[10..12],
            &data[12..],
        ];
        let expected = [false, true, true, false, false, true, false, false, false];
        assert_eq!(observe(&pieces), expected);
    }

    #[test]
    fn what_is_taken_back_is_counted() {
        let mut frames = Http2Framing::after(0);
        for kind in [RST_STREAM, DATA, RST_STREAM, HEADERS] {
            frames.feed(&frame(kind, END_HEADERS, b"1234"));
        }
        assert_eq!(frames.resets(), 2);
    }

    #[test]
    fn a_head_ends_with_the_frame_that_says_so() {
        let begun = frame(HEADERS, 1, b"h");
        let more = frame(CONTINUATION, 0, b"");
        let last = frame(CONTINUATION, END_HEADERS, b"h");
        let whole = frame(HEADERS, END_HEADERS, b"h");
        let pieces: [&[u8]; 5] = [b"pre", &begun, &more, &last, &whole];
        assert_eq!(observe(&pieces), [false, true, true, false, false]);
    }
}
