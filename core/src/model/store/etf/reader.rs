//! Decodes and validates terms.

use std::borrow::Cow;

use super::shape::Shape;
use super::{EtfError, MAX_DEPTH, Term, VERSION, has_duplicates};

/// The maximum initial capacity of a container. Its declared count is untrusted.
const FIRST_CAPACITY: usize = 16;

/// A cursor over one term.
///
/// Each method consumes one complete term or fails. After an error, the position is unspecified.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    pub(super) input: &'a [u8],
    pub(super) rest: &'a [u8],
    depth: usize,
}

impl<'a> Reader<'a> {
    /// Creates a reader over a value that starts with the version byte.
    ///
    /// # Errors
    /// [`EtfError::NoVersion`] if the version byte is missing.
    pub fn versioned(bytes: &'a [u8]) -> Result<Self, EtfError> {
        match bytes.split_first() {
            Some((&VERSION, term)) => Ok(Self::bare(term)),
            Some(_) | None => Err(EtfError::NoVersion),
        }
    }

    /// Creates a reader over a term without the version byte, such as one from [`Reader::raw`].
    pub fn bare(bytes: &'a [u8]) -> Self {
        Self { input: bytes, rest: bytes, depth: 0 }
    }

    /// Checks that all input has been consumed.
    ///
    /// # Errors
    /// [`EtfError::Trailing`] if bytes are left.
    pub fn end(self) -> Result<(), EtfError> {
        match self.rest.len() {
            0 => Ok(()),
            bytes => Err(EtfError::Trailing { bytes }),
        }
    }

    /// Reads any term as a tree.
    ///
    /// # Errors
    /// The term is invalid.
    #[inline]
    pub fn term(&mut self) -> Result<Term<'a>, EtfError> {
        if let Some(name) = self.plain_atom() {
            return Ok(Term::Atom(Cow::Borrowed(name)));
        }
        let shape = self.shape()?;
        self.build(shape)
    }

    /// Skips any term. Validates it as strictly as [`Reader::term`], but builds no tree.
    ///
    /// # Errors
    /// The term is invalid.
    pub fn skip(&mut self) -> Result<(), EtfError> {
        let shape = self.shape()?;
        self.skip_shape(shape)
    }

    /// Skips any term and returns its bytes, without a version byte.
    ///
    /// # Errors
    /// The term is invalid.
    pub fn raw(&mut self) -> Result<&'a [u8], EtfError> {
        let start = self.at();
        self.skip()?;
        Ok(self.consumed_since(start))
    }

    /// Reads an atom's name.
    ///
    /// # Errors
    /// The term is invalid or has another type.
    pub fn atom(&mut self) -> Result<Cow<'a, str>, EtfError> {
        if let Shape::Leaf(Term::Atom(name)) = self.shape()? {
            Ok(name)
        } else {
            Err(self.unexpected("an atom"))
        }
    }

    /// Reads an atom's name, or `None` for the atom `nil`.
    ///
    /// # Errors
    /// The term is invalid or has another type.
    pub fn optional_atom(&mut self) -> Result<Option<Cow<'a, str>>, EtfError> {
        let name = self.atom()?;
        Ok(if name == "nil" { None } else { Some(name) })
    }

    /// # Errors
    /// The term is invalid or has another type.
    pub fn binary(&mut self) -> Result<&'a [u8], EtfError> {
        self.optional_binary()?.ok_or_else(|| self.unexpected("a binary"))
    }

    /// Reads a binary, or `None` for the atom `nil`.
    ///
    /// # Errors
    /// The term is invalid or has another type.
    #[inline]
    pub fn optional_binary(&mut self) -> Result<Option<&'a [u8]>, EtfError> {
        if let Some(bytes) = self.plain_binary() {
            return Ok(Some(bytes));
        }
        let shape = self.shape()?;
        if let Shape::Leaf(Term::Binary(bytes)) = shape {
            return Ok(Some(bytes));
        }
        let is_nil = matches!(shape, Shape::Leaf(Term::Atom(name)) if name == "nil");
        if is_nil { Ok(None) } else { Err(self.unexpected("a binary")) }
    }

    /// Reads a UTF-8 binary.
    ///
    /// # Errors
    /// The term is invalid or is not a UTF-8 binary.
    pub fn text(&mut self) -> Result<&'a str, EtfError> {
        self.optional_text()?.ok_or_else(|| self.unexpected("a text"))
    }

    /// Reads a UTF-8 binary, or `None` for the atom `nil`.
    ///
    /// # Errors
    /// The term is invalid, or is neither a UTF-8 binary nor `nil`.
    pub fn optional_text(&mut self) -> Result<Option<&'a str>, EtfError> {
        let bytes = self.optional_binary()?;
        let text = bytes.map(std::str::from_utf8).transpose();
        text.map_err(|_| self.unexpected("UTF-8"))
    }

    /// # Errors
    /// The term is invalid or is not a boolean.
    pub fn bool(&mut self) -> Result<bool, EtfError> {
        match self.atom()?.as_ref() {
            "true" => Ok(true),
            "false" => Ok(false),
            _other => Err(self.unexpected("true or false")),
        }
    }

    /// Reads an integer from 0 to 2^64 - 1.
    ///
    /// # Errors
    /// The term is invalid, has another type or is out of range.
    pub fn uint(&mut self) -> Result<u64, EtfError> {
        let value = if let Shape::Leaf(term) = self.shape()? { term.as_u64() } else { None };
        value.ok_or_else(|| self.unexpected("a non-negative integer"))
    }

    /// Reads an integer from 0 to 2^32 - 1.
    ///
    /// # Errors
    /// The term is invalid, has another type or is out of range.
    pub fn uint32(&mut self) -> Result<u32, EtfError> {
        u32::try_from(self.uint()?).map_err(|_| self.unexpected("an integer below 2^32"))
    }

    /// # Errors
    /// The term is invalid, has another type or is out of range.
    pub fn int(&mut self) -> Result<i64, EtfError> {
        if let Shape::Leaf(Term::Int(value)) = self.shape()? {
            Ok(value)
        } else {
            Err(self.unexpected("an integer"))
        }
    }

    /// Enters a tuple: its `arity` elements are the next terms.
    ///
    /// # Errors
    /// The term is invalid or is not a tuple of this arity.
    pub fn tuple(&mut self, arity: usize) -> Result<(), EtfError> {
        if matches!(self.shape()?, Shape::Tuple(found) if found == arity) {
            Ok(())
        } else {
            Err(self.unexpected("a tuple of another size"))
        }
    }

    /// Calls `item` for each item of a proper list; it must consume exactly that item. A list encoded as a string of small
    /// integers is rejected unless it is empty.
    ///
    /// # Errors
    /// The term is invalid or has another type, or `item` fails.
    pub fn list<E: From<EtfError>>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.enter()?;
        // The items are followed by a tail, which is a list again. The empty list is the last tail.
        loop {
            match self.shape()? {
                Shape::List(count) => {
                    for _ in 0..count {
                        item(self)?;
                    }
                }
                Shape::Bytes([]) => break,
                Shape::Bytes(_) | Shape::Leaf(_) | Shape::Tuple(_) | Shape::Map(_) => {
                    return Err(self.unexpected("a list").into());
                }
            }
        }
        self.leave();
        Ok(())
    }

    /// Calls `pair` with each key of a map and the reader positioned at its value; it must consume exactly that value.
    ///
    /// # Errors
    /// The term is invalid or has another type, a key occurs twice, or `pair` fails.
    pub fn map<E: From<EtfError>>(
        &mut self,
        mut pair: impl FnMut(&Term<'a>, &mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        let Shape::Map(count) = self.shape()? else {
            return Err(self.unexpected("a map").into());
        };
        self.enter()?;
        let mut keys = Vec::with_capacity(count.min(FIRST_CAPACITY));
        for _ in 0..count {
            let key = self.term()?;
            pair(&key, self)?;
            keys.push(key);
        }
        self.check_distinct(keys.iter())?;
        self.leave();
        Ok(())
    }

    fn check_distinct<'k>(
        &self,
        keys: impl Iterator<Item = &'k Term<'a>> + Clone,
    ) -> Result<(), EtfError>
    where
        'a: 'k,
    {
        if has_duplicates(keys) { Err(EtfError::DuplicateKey { at: self.at() }) } else { Ok(()) }
    }

    /// Reads the rest of the term whose header is `shape`.
    fn build(&mut self, shape: Shape<'a>) -> Result<Term<'a>, EtfError> {
        match shape {
            Shape::Leaf(term) => Ok(term),
            Shape::Bytes(bytes) => Ok(Term::List(small_integers(bytes).collect())),
            Shape::List(count) => self.build_list(count),
            Shape::Tuple(arity) => self.build_tuple(arity),
            Shape::Map(count) => self.build_map(count),
        }
    }

    fn build_tuple(&mut self, arity: usize) -> Result<Term<'a>, EtfError> {
        let mut elements = Vec::with_capacity(arity.min(FIRST_CAPACITY));
        self.enter()?;
        for _ in 0..arity {
            elements.push(self.term()?);
        }
        self.leave();
        Ok(Term::Tuple(elements))
    }

    fn build_map(&mut self, count: usize) -> Result<Term<'a>, EtfError> {
        let mut pairs = Vec::with_capacity(count.min(FIRST_CAPACITY));
        self.enter()?;
        for _ in 0..count {
            let key = self.term()?;
            let value = self.term()?;
            pairs.push((key, value));
        }
        self.check_distinct(pairs.iter().map(|(key, _)| key))?;
        self.leave();
        Ok(Term::Map(pairs))
    }

    /// Builds a list. A tail that is itself a list is flattened into it.
    fn build_list(&mut self, mut count: usize) -> Result<Term<'a>, EtfError> {
        let mut items = Vec::with_capacity(count.min(FIRST_CAPACITY));
        self.enter()?;
        loop {
            for _ in 0..count {
                items.push(self.term()?);
            }

            // The tail follows the items.
            match self.shape()? {
                Shape::List(more) => count = more,
                Shape::Bytes(bytes) => {
                    items.extend(small_integers(bytes));
                    self.leave();
                    return Ok(Term::List(items));
                }
                shape @ (Shape::Leaf(_) | Shape::Tuple(_) | Shape::Map(_)) => {
                    let tail = self.build(shape)?;
                    self.leave();
                    return Ok(Term::ImproperList(Box::new((items, tail))));
                }
            }
        }
    }

    /// Skips the rest of the term whose header is `shape`.
    fn skip_shape(&mut self, shape: Shape<'a>) -> Result<(), EtfError> {
        match shape {
            Shape::Leaf(_) | Shape::Bytes(_) => return Ok(()),
            Shape::List(count) => {
                self.enter()?;
                self.skip_list(count)?;
            }
            Shape::Tuple(arity) => {
                self.enter()?;
                for _ in 0..arity {
                    self.skip()?;
                }
            }
            Shape::Map(count) => {
                // Only the keys are built, to detect duplicates.
                let mut keys = Vec::with_capacity(count.min(FIRST_CAPACITY));
                self.enter()?;
                for _ in 0..count {
                    keys.push(self.term()?);
                    self.skip()?;
                }
                self.check_distinct(keys.iter())?;
            }
        }
        self.leave();
        Ok(())
    }

    fn skip_list(&mut self, mut count: usize) -> Result<(), EtfError> {
        loop {
            for _ in 0..count {
                self.skip()?;
            }
            match self.shape()? {
                Shape::List(more) => count = more,
                shape @ (Shape::Leaf(_) | Shape::Bytes(_) | Shape::Tuple(_) | Shape::Map(_)) => {
                    return self.skip_shape(shape);
                }
            }
        }
    }

    /// Counts one more level of nesting, until [`Self::leave`]. The limit bounds the recursion.
    fn enter(&mut self) -> Result<(), EtfError> {
        if self.depth == MAX_DEPTH {
            return Err(EtfError::TooDeep { at: self.at() });
        }
        self.depth += 1;
        Ok(())
    }

    fn leave(&mut self) {
        self.depth -= 1;
    }

    /// Returns the error for a well-formed term that the caller did not expect.
    pub(crate) fn unexpected(&self, wanted: &'static str) -> EtfError {
        EtfError::Unexpected { wanted, at: self.at() }
    }
}

fn small_integers<'a>(bytes: &[u8]) -> impl Iterator<Item = Term<'a>> {
    bytes.iter().map(|byte| Term::Int(i64::from(*byte)))
}
