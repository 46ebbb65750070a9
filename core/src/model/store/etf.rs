//! A codec for the Erlang external term format (ETF), the encoding of stored values.
//!
//! The codec is custom for two reasons. Encoding must be deterministic, with map keys in a fixed order. And corrupt input
//! must return an error: lengths are checked against the remaining input before any allocation, nesting is bounded, and
//! duplicate map keys and trailing bytes are rejected.
//!
//! * [`Reader`] reads a term of a known shape without building a tree, and can return the raw bytes of a skipped term.
//! * [`Term`] is a tree for a term of any shape, such as a verification's reason.
//! * [`TermWriter`] appends terms to a buffer, in one pass.
//!
//! Compressed terms, atom cache references, local terms and functions from before Erlang R8 are not supported, because no
//! stored value contains them.

mod reader;
mod shape;
mod text;
mod writer;

use std::borrow::Cow;
use std::collections::BTreeSet;

pub use self::reader::Reader;
pub use self::writer::{MapWriter, TermWriter};

/// The first byte of a top-level term.
pub const VERSION: u8 = 131;

/// The maximum nesting depth of containers.
pub const MAX_DEPTH: usize = 64;

/// The maximum number of characters in an atom.
pub(crate) const MAX_ATOM_CHARS: usize = 255;

mod tag {
    pub(super) const NEW_FLOAT: u8 = 70;
    pub(super) const BIT_BINARY: u8 = 77;
    pub(super) const NEW_PID: u8 = 88;
    pub(super) const NEW_PORT: u8 = 89;
    pub(super) const NEWER_REFERENCE: u8 = 90;
    pub(super) const SMALL_INTEGER: u8 = 97;
    pub(super) const INTEGER: u8 = 98;
    pub(super) const FLOAT: u8 = 99;
    pub(super) const ATOM: u8 = 100;
    pub(super) const REFERENCE: u8 = 101;
    pub(super) const PORT: u8 = 102;
    pub(super) const PID: u8 = 103;
    pub(super) const SMALL_TUPLE: u8 = 104;
    pub(super) const LARGE_TUPLE: u8 = 105;
    pub(super) const NIL: u8 = 106;
    pub(super) const STRING: u8 = 107;
    pub(super) const LIST: u8 = 108;
    pub(super) const BINARY: u8 = 109;
    pub(super) const SMALL_BIG: u8 = 110;
    pub(super) const LARGE_BIG: u8 = 111;
    pub(super) const NEW_FUN: u8 = 112;
    pub(super) const EXPORT: u8 = 113;
    pub(super) const NEW_REFERENCE: u8 = 114;
    pub(super) const SMALL_ATOM: u8 = 115;
    pub(super) const MAP: u8 = 116;
    pub(super) const ATOM_UTF8: u8 = 118;
    pub(super) const SMALL_ATOM_UTF8: u8 = 119;
    pub(super) const V4_PORT: u8 = 120;
}

/// A decoding error: an invalid or unexpected term. Offsets start at the byte after the version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EtfError {
    #[error("not an external term: it does not start with 131")]
    NoVersion,
    #[error("cut short at byte {at}")]
    Truncated { at: usize },
    #[error("unknown tag {tag} at byte {at}")]
    UnknownTag { tag: u8, at: usize },
    /// The tag is known, but its content is invalid.
    #[error("malformed {what} before byte {at}")]
    Malformed { what: &'static str, at: usize },
    #[error("nested deeper than {MAX_DEPTH} at byte {at}")]
    TooDeep { at: usize },
    #[error("a map before byte {at} has the same key twice")]
    DuplicateKey { at: usize },
    #[error("{bytes} bytes after the term")]
    Trailing { bytes: usize },
    /// A well-formed term of another shape.
    #[error("expected {wanted} before byte {at}")]
    Unexpected { wanted: &'static str, at: usize },
    #[error("key {0} is missing")]
    MissingKey(&'static str),
}

/// A term as a tree that borrows its bytes.
///
/// A tree can use the size of this enum per input byte, so use [`Reader`] for large values of a known shape. `==` depends
/// on the order of map keys; [`Term::canonical`] does not.
#[derive(Clone, Debug, PartialEq)]
pub enum Term<'a> {
    /// Any integer that fits in `i64`, regardless of its encoding.
    Int(i64),
    /// An integer outside `i64`. The magnitude is little-endian, without trailing zero bytes.
    BigInt {
        negative: bool,
        magnitude: &'a [u8],
    },
    /// Always finite.
    Float(f64),
    Atom(Cow<'a, str>),
    Binary(&'a [u8]),
    /// A bitstring. Only the `bits` (1 to 7) high bits of the last byte are used.
    Bits {
        bytes: &'a [u8],
        bits: u8,
    },
    List(Vec<Term<'a>>),
    /// The items, and a tail that is not a list.
    ImproperList(Box<(Vec<Term<'a>>, Term<'a>)>),
    Tuple(Vec<Term<'a>>),
    /// Pairs in the order they were stored.
    Map(Vec<(Term<'a>, Term<'a>)>),
    /// The raw bytes of a pid, port, reference or function. Only its length is parsed.
    Opaque(&'a [u8]),
}

impl<'a> Term<'a> {
    /// Decodes a complete value: the version byte and exactly one term.
    ///
    /// # Errors
    /// The input is not exactly one valid, versioned term.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, EtfError> {
        let mut reader = Reader::versioned(bytes)?;
        let term = reader.term()?;
        reader.end()?;
        Ok(term)
    }

    pub fn as_atom(&self) -> Option<&str> {
        if let Self::Atom(name) = self { Some(name) } else { None }
    }

    pub fn as_binary(&self) -> Option<&'a [u8]> {
        if let Self::Binary(bytes) = self { Some(bytes) } else { None }
    }

    /// Returns the value of an integer from 0 to 2^64 - 1.
    pub fn as_u64(&self) -> Option<u64> {
        if let Self::BigInt { negative: false, magnitude } = self {
            return le_u64(magnitude);
        }
        if let Self::Int(value) = self { u64::try_from(*value).ok() } else { None }
    }

    /// Returns the value of an atom key, if this is a map that contains it.
    pub fn get(&self, key: &str) -> Option<&Term<'a>> {
        let Self::Map(pairs) = self else { return None };
        pairs.iter().find(|(name, _)| name.as_atom() == Some(key)).map(|(_, value)| value)
    }

    /// Returns bytes that are equal exactly when two terms have the same value. Each number, atom and list has one
    /// encoding, and map keys are sorted by their canonical bytes (which differs from the order in stored values).
    pub fn canonical(&self) -> Vec<u8> {
        let mut out = Vec::new();
        writer::write_canonical(self, &mut out);
        out
    }
}

/// Decodes up to eight little-endian bytes.
fn le_u64(bytes: &[u8]) -> Option<u64> {
    let mut wide = [0; 8];
    wide.get_mut(..bytes.len())?.copy_from_slice(bytes);
    Some(u64::from_le_bytes(wide))
}

/// Whether two of `keys` are equal. Never quadratic, because the keys are untrusted. Ascending keys, as this codec writes
/// them, need one pass.
fn has_duplicates<'k, 'a: 'k>(keys: impl Iterator<Item = &'k Term<'a>> + Clone) -> bool {
    if is_ascending(keys.clone().map(KeyName::of)) {
        return false;
    }

    // Atoms and binaries in another order can be sorted without encoding them.
    if let Some(mut names) = keys.clone().map(KeyName::of).collect::<Option<Vec<_>>>() {
        names.sort_unstable();
        return !is_ascending(names.into_iter().map(Some));
    }

    let mut seen = BTreeSet::new();
    keys.map(Term::canonical).any(|key| !seen.insert(key))
}

/// A map key that is an atom or a binary, in stored order: atoms precede binaries, and a stored hook has both.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum KeyName<'k> {
    Atom(&'k str),
    Binary(&'k [u8]),
}

impl<'k> KeyName<'k> {
    fn of(key: &'k Term<'_>) -> Option<Self> {
        match key.as_atom() {
            Some(name) => Some(Self::Atom(name)),
            None => key.as_binary().map(Self::Binary),
        }
    }
}

/// Whether all names are `Some` and strictly ascending. Always true for a single item.
fn is_ascending<T: Ord>(names: impl Iterator<Item = Option<T>>) -> bool {
    names.is_sorted_by(|one, next| one.is_some() && one < next)
}
