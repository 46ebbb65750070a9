//! Extracts one string or integer from a JSON body without building a tree.

use crate::model::input::json_path;
use crate::model::json_lookup::Lookup;

const LOOKUP: Lookup = Lookup {
    enters_arrays: true,
    first_duplicate_wins: false,
    allows_invalid_names: true,
    allows_trailing_text: false,
};

/// The maximum number of steps in a path. Recursion depth is bounded by the path, regardless of the body.
const MAX_STEPS: usize = 32;

/// The maximum length of a path, in bytes.
const MAX_PATH_BYTES: usize = 256;

/// Describes a valid path, for error messages.
pub(crate) const PATH_EXPECTED: &str =
    "a path such as data.id, /data/id or $.data.id, with at most 32 names and 256 bytes";

/// A path through the objects and arrays of a JSON body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonPath(Vec<String>);

impl JsonPath {
    /// Parses any spelling that [`json_path`] accepts. Other text is split at its dots into literal names, so that stored
    /// sources keep loading. Returns `None` if a name is empty or the path is too long.
    pub fn parse(path: &str) -> Option<Self> {
        if path.len() > MAX_PATH_BYTES {
            return None;
        }
        let steps = json_path(path).unwrap_or_else(|| path.split('.').map(str::to_owned).collect());
        let is_path =
            (1..=MAX_STEPS).contains(&steps.len()) && steps.iter().all(|step| !step.is_empty());
        is_path.then_some(Self(steps))
    }

    pub(super) fn steps(&self) -> &[String] {
        &self.0
    }

    pub(super) fn of<const N: usize>(steps: [&str; N]) -> Self {
        Self(steps.map(str::to_owned).to_vec())
    }

    /// Returns false if the body lacks the path's first name, as it is spelled without escapes. This is many times faster than
    /// [`Self::find`].
    pub(super) fn may_be_in(&self, body: &[u8]) -> bool {
        self.0.first().is_some_and(|name| memchr::memmem::find(body, name.as_bytes()).is_some())
    }

    /// Returns the value at the path: a string unchanged, or an integer of any size in decimal. Returns `None` for an empty
    /// string or any other type.
    ///
    /// The body must be exactly one JSON value. If an object has duplicate names, the last wins, as in most JSON parsers,
    /// even if the rest of the path is not found in it. Safe to call on arbitrary bytes.
    pub fn find(&self, body: &[u8]) -> Option<String> {
        scalar(LOOKUP.raw(body, &self.0)?)
    }
}

/// Converts a string or an integer to text. `raw` must be one JSON value.
fn scalar(raw: &str) -> Option<String> {
    let text = match raw.as_bytes().first()? {
        b'"' => serde_json::from_str(raw).ok()?,
        // A number with a fraction or an exponent is no key.
        b'-' | b'0'..=b'9' if raw.bytes().skip(1).all(|byte| byte.is_ascii_digit()) => {
            // Normalize negative zero.
            if raw == "-0" { "0".to_owned() } else { raw.to_owned() }
        }
        _other => return None,
    };
    (!text.is_empty()).then_some(text)
}
