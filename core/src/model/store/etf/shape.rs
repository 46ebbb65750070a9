//! Decodes the encoding of each term tag.

use std::borrow::Cow;

use super::reader::Reader;
use super::{EtfError, MAX_ATOM_CHARS, Term, le_u64, tag};

/// A term's header: its tag and the fixed part after it.
pub(super) enum Shape<'a> {
    Leaf(Term<'a>),
    /// A list of small integers; empty for the empty list.
    Bytes(&'a [u8]),
    /// The number of items, which are followed by a tail.
    List(usize),
    Tuple(usize),
    /// The number of pairs.
    Map(usize),
}

impl<'a> Reader<'a> {
    /// Consumes a binary if a complete one is next. This is a fast path: stored values consist mostly of binaries and short
    /// atoms, and building a [`Shape`] costs more than reading them. Errors are left for [`Reader::shape`] to report.
    #[inline]
    pub(super) fn plain_binary(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.rest.strip_prefix(&[tag::BINARY])?.split_first_chunk()?;
        let (bytes, rest) = rest.split_at_checked(u32::from_be_bytes(*length).try_into().ok()?)?;
        self.rest = rest;
        Some(bytes)
    }

    /// The same fast path for a short atom.
    #[inline]
    pub(super) fn plain_atom(&mut self) -> Option<&'a str> {
        let (length, rest) = self.rest.strip_prefix(&[tag::SMALL_ATOM_UTF8])?.split_first()?;
        let (name, rest) = rest.split_at_checked(usize::from(*length))?;
        let name = std::str::from_utf8(name).ok()?;
        self.rest = rest;
        Some(name)
    }

    /// Consumes the next term if it contains no other terms, and otherwise only its header.
    pub(super) fn shape(&mut self) -> Result<Shape<'a>, EtfError> {
        loop {
            let at = self.at();
            let leaf = match self.u8()? {
                // Numbers.
                tag::SMALL_INTEGER => Term::Int(i64::from(self.u8()?)),
                tag::INTEGER => Term::Int(i64::from(i32::from_be_bytes(self.array()?))),
                tag::SMALL_BIG => {
                    let bytes = usize::from(self.u8()?);
                    self.big(bytes)?
                }
                tag::LARGE_BIG => {
                    let bytes = self.length()?;
                    self.big(bytes)?
                }
                tag::NEW_FLOAT => {
                    let value = f64::from_be_bytes(self.array()?);
                    self.finite(value)?
                }
                tag::FLOAT => self.printed_float()?,

                // Atoms and binaries.
                tag::SMALL_ATOM_UTF8 => {
                    let bytes = usize::from(self.u8()?);
                    self.atom_utf8(bytes)?
                }
                tag::ATOM_UTF8 => {
                    let bytes = usize::from(self.u16()?);
                    self.atom_utf8(bytes)?
                }
                tag::SMALL_ATOM => {
                    let bytes = usize::from(self.u8()?);
                    self.atom_latin1(bytes)?
                }
                tag::ATOM => {
                    let bytes = usize::from(self.u16()?);
                    self.atom_latin1(bytes)?
                }
                tag::BINARY => {
                    let bytes = self.length()?;
                    Term::Binary(self.take(bytes)?)
                }
                tag::BIT_BINARY => self.bits()?,

                // Containers.
                tag::NIL => return Ok(Shape::Bytes(&[])),
                tag::STRING => {
                    let bytes = usize::from(self.u16()?);
                    return Ok(Shape::Bytes(self.take(bytes)?));
                }
                tag::LIST => match self.list_count()? {
                    // A list without items equals its tail.
                    0 => continue,
                    items => return Ok(Shape::List(items)),
                },
                tag::SMALL_TUPLE => {
                    let arity = usize::from(self.u8()?);
                    self.check_terms_fit(arity)?;
                    return Ok(Shape::Tuple(arity));
                }
                tag::LARGE_TUPLE => return self.tuple_count().map(Shape::Tuple),
                tag::MAP => return self.map_count().map(Shape::Map),

                foreign => self.opaque(foreign, at)?,
            };
            return Ok(Shape::Leaf(leaf));
        }
    }

    /// Consumes a value that has meaning only in the Erlang VM that created it, parsing only its length.
    fn opaque(&mut self, tag: u8, at: usize) -> Result<Term<'a>, EtfError> {
        // Each of these has an atom, usually the name of its VM, and then this many bytes.
        let bytes_after_atom = match tag {
            tag::PID => 9,
            tag::NEW_PID | tag::V4_PORT => 12,
            tag::PORT | tag::REFERENCE => 5,
            tag::NEW_PORT => 8,
            tag::NEW_REFERENCE => 1 + 4 * usize::from(self.u16()?),
            tag::NEWER_REFERENCE => 4 + 4 * usize::from(self.u16()?),
            tag::EXPORT => {
                self.atom()?;
                // The arity follows the two names, as a small integer.
                2
            }
            tag::NEW_FUN => return self.function(at),
            tag => return Err(EtfError::UnknownTag { tag, at }),
        };

        self.atom()?;
        self.take(bytes_after_atom)?;
        Ok(Term::Opaque(self.consumed_since(at)))
    }

    /// Consumes a function. Its size field includes the field itself.
    fn function(&mut self, at: usize) -> Result<Term<'a>, EtfError> {
        const SIZE_FIELD: usize = 4;
        let size = self.length()?;
        let rest = size.checked_sub(SIZE_FIELD).ok_or_else(|| self.malformed("function"))?;
        self.take(rest)?;
        Ok(Term::Opaque(self.consumed_since(at)))
    }

    /// Returns the bytes consumed since offset `at`.
    pub(super) fn consumed_since(&self, at: usize) -> &'a [u8] {
        self.input.get(at..self.at()).unwrap_or_default()
    }

    fn big(&mut self, bytes: usize) -> Result<Term<'a>, EtfError> {
        let negative = self.u8()? != 0;
        let padded = self.take(bytes)?;
        let used = padded.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let magnitude = padded.get(..used).unwrap_or_default();

        // A number that fits in `i64` is an `Int`, regardless of its encoding.
        if let Some(absolute) = le_u64(magnitude).map(i128::from) {
            let signed = if negative { -absolute } else { absolute };
            if let Ok(value) = i64::try_from(signed) {
                return Ok(Term::Int(value));
            }
        }
        Ok(Term::BigInt { negative, magnitude })
    }

    fn finite(&self, value: f64) -> Result<Term<'a>, EtfError> {
        if value.is_finite() { Ok(Term::Float(value)) } else { Err(self.malformed("float")) }
    }

    /// Reads a float in the oldest encoding: decimal text padded with zero bytes.
    fn printed_float(&mut self) -> Result<Term<'a>, EtfError> {
        const SIZE: usize = 31;
        let field = self.take(SIZE)?;
        let printed = field.split(|byte| *byte == 0).next().unwrap_or_default();
        let text = std::str::from_utf8(printed).map_err(|_| self.malformed("float"))?;
        if !is_printed_float(text) {
            return Err(self.malformed("float"));
        }
        let value = text.replace(',', ".").parse().map_err(|_| self.malformed("float"))?;
        self.finite(value)
    }

    fn atom_utf8(&mut self, bytes: usize) -> Result<Term<'a>, EtfError> {
        let name = std::str::from_utf8(self.take(bytes)?).map_err(|_| self.malformed("atom"))?;
        if name.len() > MAX_ATOM_CHARS && name.chars().count() > MAX_ATOM_CHARS {
            return Err(self.malformed("atom"));
        }
        Ok(Term::Atom(Cow::Borrowed(name)))
    }

    fn atom_latin1(&mut self, bytes: usize) -> Result<Term<'a>, EtfError> {
        let name = self.take(bytes)?;
        if name.len() > MAX_ATOM_CHARS {
            return Err(self.malformed("atom"));
        }
        // ASCII has the same bytes in UTF-8, so it needs no copy.
        let name = match std::str::from_utf8(name) {
            Ok(text) if text.is_ascii() => Cow::Borrowed(text),
            Ok(_) | Err(_) => Cow::Owned(name.iter().map(|byte| char::from(*byte)).collect()),
        };
        Ok(Term::Atom(name))
    }

    fn bits(&mut self) -> Result<Term<'a>, EtfError> {
        let length = self.length()?;
        let bits = self.u8()?;
        let bytes = self.take(length)?;
        match bits {
            0 if bytes.is_empty() => Ok(Term::Binary(bytes)),
            1..=7 if !bytes.is_empty() => Ok(Term::Bits { bytes, bits }),
            8 if !bytes.is_empty() => Ok(Term::Binary(bytes)),
            _other => Err(self.malformed("bitstring")),
        }
    }

    /// Reads the number of items of a list. A tail follows them.
    fn list_count(&mut self) -> Result<usize, EtfError> {
        let items = self.length()?;
        self.check_terms_fit(items.saturating_add(1))?;
        Ok(items)
    }

    fn tuple_count(&mut self) -> Result<usize, EtfError> {
        let arity = self.length()?;
        self.check_terms_fit(arity)?;
        Ok(arity)
    }

    /// Reads the number of pairs of a map. Each is two terms.
    fn map_count(&mut self) -> Result<usize, EtfError> {
        let pairs = self.length()?;
        self.check_terms_fit(pairs.saturating_mul(2))?;
        Ok(pairs)
    }

    /// Rejects a declared number of terms that the remaining input cannot hold. A term has at least one byte.
    fn check_terms_fit(&self, terms: usize) -> Result<(), EtfError> {
        if terms <= self.rest.len() { Ok(()) } else { Err(self.truncated()) }
    }

    fn length(&mut self) -> Result<usize, EtfError> {
        let length = u32::from_be_bytes(self.array()?);
        usize::try_from(length).map_err(|_| self.malformed("length"))
    }

    fn u8(&mut self) -> Result<u8, EtfError> {
        self.array::<1>().map(|[byte]| byte)
    }

    fn u16(&mut self) -> Result<u16, EtfError> {
        self.array().map(u16::from_be_bytes)
    }

    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], EtfError> {
        let (taken, rest) = self.rest.split_first_chunk::<N>().ok_or_else(|| self.truncated())?;
        self.rest = rest;
        Ok(*taken)
    }

    #[inline]
    fn take(&mut self, length: usize) -> Result<&'a [u8], EtfError> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or_else(|| self.truncated())?;
        self.rest = rest;
        Ok(taken)
    }

    pub(super) fn at(&self) -> usize {
        self.input.len() - self.rest.len()
    }

    #[cold]
    fn truncated(&self) -> EtfError {
        EtfError::Truncated { at: self.input.len() }
    }

    fn malformed(&self, what: &'static str) -> EtfError {
        EtfError::Malformed { what, at: self.at() }
    }
}

/// Matches `[+-]digits[.,]digits` with an optional `[eE][+-]digits`. Rust's parser would also accept `inf`, `1.` and `1`.
fn is_printed_float(text: &str) -> bool {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let signed = |text: &str| digits(text.trim_prefix(['+', '-']));
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent)),
        None => (text, None),
    };
    let Some((integer, fraction)) = mantissa.split_once(['.', ',']) else { return false };
    signed(integer) && digits(fraction) && exponent.is_none_or(signed)
}
