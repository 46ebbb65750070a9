//! Extracts one string or integer from a JSON body without building a tree.

use serde::de::{DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// The maximum number of steps in a path. Recursion depth is bounded by the path, regardless of the body.
const MAX_STEPS: usize = 32;

/// The maximum length of a path, in bytes.
const MAX_PATH_BYTES: usize = 256;

/// Describes a valid path, for error messages.
pub const PATH_EXPECTED: &str =
    "a dot-separated path such as data.object.id, with at most 32 names and 256 bytes";

/// A path through the objects of a JSON body. It cannot express a name that contains a dot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonPath(Vec<String>);

impl JsonPath {
    /// Parses `a.b.c`. Returns `None` if a name is empty or the path is too long.
    pub fn parse(path: &str) -> Option<Self> {
        if path.len() > MAX_PATH_BYTES {
            return None;
        }
        let steps: Vec<String> = path.split('.').map(str::to_owned).collect();
        let is_path = steps.len() <= MAX_STEPS && steps.iter().all(|step| !step.is_empty());
        is_path.then_some(Self(steps))
    }

    pub(super) fn of<const N: usize>(steps: [&str; N]) -> Self {
        Self(steps.map(str::to_owned).to_vec())
    }

    /// Returns the value at the path: a string unchanged, or an integer of any size in decimal. Returns `None` for an empty
    /// string or any other type.
    ///
    /// The body must be exactly one JSON value. If an object has duplicate names, the last wins, as in most JSON parsers,
    /// even if the rest of the path is not found in it. Arrays are not entered. Safe to call on arbitrary bytes.
    pub fn find(&self, body: &[u8]) -> Option<String> {
        let mut json = serde_json::Deserializer::from_slice(body);
        let found = Walk(&self.0).deserialize(&mut json).ok()?;
        json.end().ok()?;
        scalar(found?.get())
    }
}

/// Converts a string or an integer to text. `raw` must be one JSON value.
fn scalar(raw: &str) -> Option<String> {
    let text = match raw.as_bytes().first()? {
        b'"' => serde_json::from_str(raw).ok()?,
        b'-' | b'0'..=b'9' if raw.bytes().skip(1).all(|byte| byte.is_ascii_digit()) => {
            // Normalize negative zero.
            if raw == "-0" { "0".to_owned() } else { raw.to_owned() }
        }
        _other => return None,
    };
    (!text.is_empty()).then_some(text)
}

/// Finds the value at the remaining steps of a path.
struct Walk<'p>(&'p [String]);

impl<'de> DeserializeSeed<'de> for Walk<'_> {
    type Value = Option<&'de RawValue>;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<Self::Value, D::Error> {
        if self.0.is_empty() {
            return <&RawValue>::deserialize(json).map(Some);
        }
        json.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Walk<'_> {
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

    fn visit_str<E: Error>(self, _: &str) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        let Some((wanted, rest)) = self.0.split_first() else { return Ok(None) };
        while let Some(is_wanted) = map.next_key_seed(Name(wanted))? {
            if is_wanted {
                found = map.next_value_seed(Walk(rest))?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        while seq.next_element::<IgnoredAny>()?.is_some() {}
        Ok(None)
    }
}

/// Compares a member's name with this one. It compares bytes, so a name with invalid UTF-8 is not an error.
struct Name<'p>(&'p str);

impl<'de> DeserializeSeed<'de> for Name<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_bytes(self)
    }
}

impl Visitor<'_> for Name<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a name")
    }

    fn visit_bytes<E: Error>(self, name: &[u8]) -> Result<bool, E> {
        Ok(name == self.0.as_bytes())
    }

    fn visit_str<E: Error>(self, name: &str) -> Result<bool, E> {
        Ok(name == self.0)
    }
}
