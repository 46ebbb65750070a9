//! The fields of a history value: a version byte, then numbers in LEB128, and byte strings after their length plus one.
//! A length of 0 is an absent string.

const VERSION: u8 = 1;

/// A byte of a number has seven bits of it, lowest first, and a flag that is set if more bytes follow.
const DIGIT_BITS: usize = 7;
const DIGIT_MASK: u8 = 0x7f;
const HAS_MORE: u8 = 0x80;

pub(super) struct FieldWriter(Vec<u8>);

impl FieldWriter {
    pub(super) fn new() -> Self {
        let mut value = Vec::with_capacity(128);
        value.push(VERSION);
        Self(value)
    }

    pub(super) fn number(&mut self, number: impl Into<u64>) -> &mut Self {
        let mut rest = number.into();
        loop {
            let digit = rest.to_le_bytes()[0] & DIGIT_MASK;
            rest >>= DIGIT_BITS;
            if rest == 0 {
                self.0.push(digit);
                return self;
            }
            self.0.push(digit | HAS_MORE);
        }
    }

    pub(super) fn bytes(&mut self, bytes: Option<&[u8]>) -> &mut Self {
        self.number(bytes.map_or(0, |bytes| bytes.len() as u64 + 1));
        self.0.extend_from_slice(bytes.unwrap_or_default());
        self
    }

    pub(super) fn text<'a>(&mut self, text: impl Into<Option<&'a str>>) -> &mut Self {
        self.bytes(text.into().map(str::as_bytes))
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.0
    }
}

/// Every method returns `None` if the input is invalid. Bytes after the last field are ignored.
pub(super) struct FieldReader<'a>(&'a [u8]);

impl<'a> FieldReader<'a> {
    pub(super) fn new(value: &'a [u8]) -> Option<Self> {
        value.strip_prefix(&[VERSION]).map(Self)
    }

    pub(super) fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let mut number = 0_u64;
        for shift in (0..u64::BITS).step_by(DIGIT_BITS) {
            let byte = *self.0.split_off_first()?;
            number |= u64::from(byte & DIGIT_MASK) << shift;
            if byte & HAS_MORE == 0 {
                return T::try_from(number).ok();
            }
        }
        None
    }

    /// Returns `Some(None)` for an absent string.
    pub(super) fn optional_bytes(&mut self) -> Option<Option<&'a [u8]>> {
        match self.number::<usize>()? {
            0 => Some(None),
            len_plus_one => self.0.split_off(..len_plus_one - 1).map(Some),
        }
    }

    /// Returns `Some(None)` for an absent string.
    pub(super) fn optional_text(&mut self) -> Option<Option<&'a str>> {
        self.optional_bytes()?.map(str::from_utf8).transpose().ok()
    }

    /// Reads a string that is written only if it or a later field is present. Release 0.4.0 ignores it.
    pub(super) fn trailing_text(&mut self) -> Option<Option<&'a str>> {
        if self.0.is_empty() { Some(None) } else { self.optional_text() }
    }

    /// Reads a string that must be present.
    pub(super) fn text(&mut self) -> Option<&'a str> {
        self.optional_text()?
    }
}
