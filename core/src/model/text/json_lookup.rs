//! Finds values in a JSON body without building a tree. Recursion depth is bounded by the path, regardless of the body.

mod paths;

use memchr::memmem;
use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

pub(in crate::model) use self::paths::{Found, Paths};

/// The rules of a lookup. Dedupe keys and lanes are stored, so a caller's rules must not change between releases.
#[derive(Clone, Copy, Debug)]
pub(in crate::model) struct Lookup {
    /// Whether a step can be an array index: digits without a leading zero.
    pub(in crate::model) enters_arrays: bool,
    /// Whether the first of several members with one name is used. Otherwise the last is, as in most JSON parsers. The
    /// member is chosen even if it does not contain the rest of the path.
    pub(in crate::model) first_duplicate_wins: bool,
    /// Whether an object on the path may have member names that are not valid Unicode.
    pub(in crate::model) allows_invalid_names: bool,
    /// Whether text may follow the body's first JSON value.
    pub(in crate::model) allows_trailing_text: bool,
}

impl Lookup {
    /// Returns the JSON text at `path`, or `None` if there is none or the body is not JSON. Safe on arbitrary bytes.
    pub(in crate::model) fn raw<'b>(
        self,
        body: &'b [u8],
        path: &[impl AsRef<str>],
    ) -> Option<&'b str> {
        // Many paths name an optional member, and a search for its name is many times faster than a parse.
        if path.iter().any(|step| lacks_member(body, step.as_ref())) {
            return None;
        }

        let mut json = serde_json::Deserializer::from_slice(body);
        let Ok(Some(found)) = (PathWalk { lookup: self, path }).deserialize(&mut json) else {
            return None;
        };
        if !self.allows_trailing_text && json.end().is_err() {
            return None;
        }
        Some(found.get())
    }

    /// Returns the string, number or boolean at `path`.
    pub(in crate::model) fn scalar(self, body: &[u8], path: &[impl AsRef<str>]) -> Option<Value> {
        let raw = self.raw(body, path)?;
        // An object, an array or `null`.
        if raw.starts_with(['{', '[', 'n']) {
            return None;
        }
        serde_json::from_str(raw).ok()
    }
}

/// Returns true only if `body` has no member called `name` at any depth.
fn lacks_member(body: &[u8], name: &str) -> bool {
    // A word is no array index, and only `\u00` can escape one of its characters.
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphabetic() || byte == b'_');
    is_word && [name.as_bytes(), br"\u00"].iter().all(|text| memmem::find(body, text).is_none())
}

/// Finds the value at the remaining steps of a path.
struct PathWalk<'p, S> {
    lookup: Lookup,
    path: &'p [S],
}

impl<'de, S: AsRef<str>> DeserializeSeed<'de> for PathWalk<'_, S> {
    type Value = Option<&'de RawValue>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        if self.path.is_empty() {
            return <&RawValue>::deserialize(json).map(Some);
        }
        json.deserialize_any(self)
    }
}

impl<'de, S: AsRef<str>> Visitor<'de> for PathWalk<'_, S> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("JSON")
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let Self { lookup, path } = self;
        let Some((step, path)) = path.split_first() else { return Ok(None) };

        // Read every member, also after a match: the parser rejects an object that was not read to its end.
        let mut found = None;
        let mut has_matched = false;
        while let Some(is_match) = map.next_key_seed(NameEquals { lookup, name: step.as_ref() })? {
            let is_settled = has_matched && lookup.first_duplicate_wins;
            if is_match && !is_settled {
                found = map.next_value_seed(PathWalk { lookup, path })?;
                has_matched = true;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let Self { lookup, path } = self;
        let Some((step, path)) = path.split_first() else { return Ok(None) };

        let mut found = None;
        if lookup.enters_arrays
            && let Some(index) = array_index(step.as_ref())
        {
            for _ in 0..index {
                if seq.next_element::<IgnoredAny>()?.is_none() {
                    return Ok(None);
                }
            }
            found = seq.next_element_seed(PathWalk { lookup, path })?.flatten();
        }

        // The parser rejects an array that was not read to its end.
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(found)
    }
}

/// Parses a step as an index, which has no sign and no leading zero.
fn array_index(step: &str) -> Option<usize> {
    if step != "0" && step.starts_with(['0', '+']) {
        return None;
    }
    step.parse().ok()
}

/// Compares a member's name with `name` without copying it.
struct NameEquals<'p> {
    lookup: Lookup,
    name: &'p str,
}

impl<'de> DeserializeSeed<'de> for NameEquals<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        if self.lookup.allows_invalid_names {
            json.deserialize_bytes(self)
        } else {
            json.deserialize_str(self)
        }
    }
}

impl Visitor<'_> for NameEquals<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a name")
    }

    fn visit_bytes<E: Error>(self, name: &[u8]) -> Result<bool, E> {
        Ok(name == self.name.as_bytes())
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<bool, E> {
        Ok(name == self.name)
    }
}
